//! The matrix in the README, for people who see it for the first time: how many times as fast as the fastest rival,
//! and by how many cells. A second flavour is folded up, with its score in sight.
//!
//! Invariants: what is outside the markers stays as it is; a loss is never folded away without being counted.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use clap::ValueEnum as _;

use super::origins;
use crate::results::Results;
use crate::verdict::{CellVerdict, Verdict, rival_title};
use crate::workload::{Flavour, name};

const BEGIN: &str = "<!-- matrix:begin -->";
const END: &str = "<!-- matrix:end -->";

/// The text with new tables between its markers.
pub(super) fn with_tables(text: &str, results: &Results, verdict: &Verdict) -> Result<String> {
    let (before, rest) =
        text.split_once(BEGIN).with_context(|| format!("there is no line `{BEGIN}`"))?;
    let (_, after) = rest
        .split_once(END)
        .with_context(|| format!("there is no line `{END}` after `{BEGIN}`"))?;
    Ok(format!("{before}{BEGIN}\n\n{}\n{END}{after}", tables(results, verdict)))
}

/// A table for each flavour that was measured.
fn tables(results: &Results, verdict: &Verdict) -> String {
    let mut text = String::new();
    for &flavour in Flavour::value_variants() {
        let Some(threads) = threads(verdict, &name(flavour)) else { continue };
        let keys = match flavour {
            Flavour::Seed => "keys loaded in order",
            Flavour::Field => "keys loaded in random order",
        };
        let score = score(verdict, &name(flavour), threads);
        let table = verdict.markdown(&name(flavour), threads);
        let part = if text.is_empty() {
            format!(
                "vmemkv against {} in the same run: 2.0x is twice as many operations per second. {threads} threads, \
                 {keys}, every write on the disk before it is acknowledged. **Faster in {score}.**\n\n{table}",
                rivals(results)
            )
        } else {
            format!(
                "\n<details>\n<summary>The same with {keys}, {threads} threads: faster in {score}</summary>\n\n\
                 {table}\n</details>\n"
            )
        };
        text += &part;
    }
    match origins::sentences(results) {
        Some(source) if !text.is_empty() => format!("{text}\n{source}\n"),
        _ => "not measured\n".into(),
    }
}

/// Of the numbers of threads that a flavour was measured with, the one with most cells; of several, the largest.
fn threads(verdict: &Verdict, flavour: &str) -> Option<usize> {
    let of_flavour = verdict.cells.iter().filter(|cell| cell.flavour == flavour);
    let all: Vec<usize> = of_flavour.map(|cell| cell.threads).collect();
    let cells = |threads: usize| all.iter().filter(|&&one| one == threads).count();
    all.iter().copied().max_by_key(|&threads| (cells(threads), threads))
}

/// In how many cells ours is faster, and how the others went.
fn score(verdict: &Verdict, flavour: &str, threads: usize) -> String {
    let of_table = |cell: &&CellVerdict| cell.flavour == flavour && cell.threads == threads;
    let badges: Vec<_> = verdict.cells.iter().filter(of_table).map(|cell| cell.badge).collect();
    let won = badges.iter().filter(|badge| badge.is_win()).count();
    let lost = badges.iter().filter(|badge| badge.is_loss()).count();
    let failed = badges.iter().filter(|badge| badge.is_failure()).count();
    let mut text = format!("{won} of {} cells, slower in {lost}", badges.len());
    if failed > 0 {
        text += &format!(", failed in {failed}");
    }
    text
}

/// Whom ours was measured beside.
fn rivals(results: &Results) -> String {
    let stores = results.cells.iter().flat_map(|cell| &cell.stores);
    let rivals = stores.filter(|store| !store.is_ours()).map(|store| rival_title(&store.store));
    let rivals: Vec<_> = rivals.collect::<BTreeSet<_>>().into_iter().collect();
    match rivals.as_slice() {
        [] => "nobody".into(),
        [one] => (*one).to_owned(),
        [first @ .., last] => format!("the fastest of {} and {last}", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Environment, MeasuredCell, MeasuredStore, Origin};

    const README: &str = "# Title\n\n<!-- matrix:begin -->\nold\n<!-- matrix:end -->\n\nThe end.\n";

    /// Of cells by flavour, workload, threads, and rates of ours and of a rival.
    fn readme(cells: &[(&str, &str, usize, f64, f64)], text: &str) -> Result<String> {
        let mut results = Results::empty();
        let cpu = "Example".into();
        let environment =
            results.position_of(Environment { cpu, cpus: 2, ..Environment::default() });
        for &(flavour, workload, threads, ours, rival) in cells {
            let stores = [("vmemkv", "inline", ours), ("lmdb", "tuned", rival)];
            let stores = stores.map(|(store, config, rate)| MeasuredStore {
                store: store.into(),
                config: config.into(),
                ops_per_s: Some(rate),
                rounds: vec![rate; 3],
                verified: true,
                ..MeasuredStore::default()
            });
            let (measured_at, commit) = ("2026-01-02T03:04:05Z".into(), "0123abc".into());
            results.put(MeasuredCell {
                scenario: "1kb-mem".into(),
                workload: workload.into(),
                flavour: flavour.into(),
                threads,
                stores: stores.to_vec(),
                origin: Origin { commit, measured_at, command: String::new(), environment },
                ..MeasuredCell::default()
            });
        }
        with_tables(text, &results, &Verdict::of(&results))
    }

    #[test]
    fn a_loss_is_in_the_readme_and_the_rest_stays() {
        let cells = [("seed", "insert", 32, 50.0, 100.0), ("seed", "delete", 32, 210.0, 100.0)];
        let text = readme(&cells, README).expect("replace");
        let start = "# Title\n\n<!-- matrix:begin -->\n\nvmemkv against LMDB in the same run: 2.0x is twice";
        assert!(text.starts_with(start), "{text}");
        let end = "Example, 2 CPUs, 0 GiB of memory, ; 2026-01-02, commit 0123abc.\n\n<!-- matrix:end -->\n\n\
                   The end.\n";
        assert!(text.ends_with(end), "{text}");
        assert!(text.contains("**Faster in 1 of 2 cells, slower in 1.**\n\n| "), "{text}");
        assert!(text.contains("LOSE **0.50x** LMDB") && text.contains("**2.1x** LMDB"), "{text}");
        assert!(!text.contains("old") && !text.contains("<details>"), "{text}");
        assert_eq!(readme(&cells, &text).expect("again"), text);
    }

    #[test]
    fn the_second_flavour_is_folded_up_with_its_score_in_sight() {
        let cells = [("field", "insert", 4, 50.0, 100.0), ("seed", "insert", 2, 300.0, 100.0)];
        let text = readme(&cells, README).expect("replace");
        let (open, folded) = text.split_once("<details>").expect("folded");
        assert!(
            open.contains("2 threads, keys loaded in order") && open.contains("**3.0x**"),
            "{text}"
        );
        let score = "random order, 4 threads: faster in 0 of 1 cells, slower in 1</summary>\n\n| ";
        assert!(folded.contains(score) && folded.contains("\n\n</details>\n"), "{text}");
    }

    #[test]
    fn the_number_of_threads_is_the_one_with_most_cells() {
        let cells = [("insert", 2), ("delete", 2), ("insert", 16), ("delete", 16), ("insert", 32)];
        let cells = cells.map(|(workload, threads)| ("seed", workload, threads, 2.0, 1.0));
        let text = readme(&cells, README).expect("replace");
        assert!(text.contains(" 16 threads") && text.contains("2 of 2 cells"), "{text}");
    }

    #[test]
    fn missing_markers_are_named() {
        let swapped = format!("{END}{BEGIN}");
        for (text, missing) in [("", BEGIN), (END, BEGIN), (BEGIN, END), (swapped.as_str(), END)] {
            let error = readme(&[], text).expect_err("refused");
            assert!(error.to_string().contains(&format!("no line `{missing}`")), "{error}");
        }
    }
}
