//! The page of goals: each cell beside the ratio that it is to reach, and the counters of those that fall short.
//!
//! Invariant: a cell that misses its goal, or that a tuned rival wins, has a row of its own.

use std::collections::BTreeSet;

use super::origins;
use crate::output::CellResult;
use crate::results::{MeasuredCell, Results};
use crate::verdict::{CellVerdict, Standing, Verdict, rival_title};
use crate::workload::{After, name};

const INTRODUCTION: &str = "\
# The engine beside its goals

Made by `vmemkv-bench report --goals` from a results file, which has the sizes and rounds of each cell. The goals are
the project's own: a little above the best that the reports of the C++ engine show, and 1 for keys in random order (flavour `field`).

A cell has vmemkv's rate over that of the fastest `seed` rival, the goal for it in
brackets, and the rate over that of the fastest `tuned` rival (`docs/benchmarks/rivals.md` has the two configurations). **Bold** falls short.
\"At the limit\": ours and the rival both reach 85 % of what the disk does without a store, which stands in for the goal.
";

const COUNTERS: &str = "
## Counters of the cells that fall short

Ours first, then the rival's. The disk's limit is one sync for a write of each thread, or random reads by as many threads.

| cell | rival | ratio | processors busy | processor time of an operation, us | device reads of an operation | share of the disk's limit | commit |
|---|---|---|---|---|---|---|---|
";

/// All of it, in markdown.
pub(super) fn page(results: &Results, verdict: &Verdict) -> String {
    let is_defragmented = results.after == Some(name(After::Defragment));
    let goals = verdict.cells.iter().zip(&results.cells).filter_map(|(judged, cell)| {
        let goal = judged.goal(is_defragmented)?;
        Some(Goal { judged, cell, goal, standing: judged.standing(goal, cell) })
    });
    let goals: Vec<_> = goals.collect();
    let mut text = INTRODUCTION.to_owned();
    let tables: BTreeSet<_> = goals.iter().map(Goal::table).collect();
    for table @ (flavour, threads) in tables.into_iter().rev() {
        let goals: Vec<_> = goals.iter().filter(|goal| goal.table() == table).collect();
        let met = goals.iter().filter(|goal| goal.standing != Standing::Missed).count();
        let entry = |judged: &CellVerdict| {
            let goal = goals.iter().find(|goal| std::ptr::eq(goal.judged, judged));
            goal.map_or_else(String::new, |goal| goal.entry())
        };
        text += &format!(
            "\n## Flavour `{flavour}`, {threads} threads: {met} of {} met\n\n",
            goals.len()
        );
        text += &verdict.markdown_of(flavour, threads, entry);
    }
    let rows: String = goals.iter().flat_map(Goal::rows).collect();
    if !rows.is_empty() {
        text = text + COUNTERS + &rows;
    }
    text + "\n## Where and when they were measured\n\n" + &origins::list(results)
}

/// A cell that has a goal.
struct Goal<'a> {
    judged: &'a CellVerdict,
    cell: &'a MeasuredCell,
    goal: f64,
    standing: Standing,
}

impl Goal<'_> {
    fn table(&self) -> (&str, usize) {
        (&self.cell.flavour, self.cell.threads)
    }

    fn is_lost_to_tuned(&self) -> bool {
        self.judged.tuned_ratio.is_some_and(|ratio| ratio < 1.0)
    }

    fn entry(&self) -> String {
        let shown = |ratio: Option<f64>, falls_short: bool| {
            let text = ratio.map_or("none".into(), |ratio| format!("{ratio:.2}"));
            if falls_short { format!("**{text}**") } else { text }
        };
        let seed = shown(self.judged.seed_ratio, self.standing == Standing::Missed);
        let limit = if self.standing == Standing::AtTheLimit { ", at the limit" } else { "" };
        let tuned = shown(self.judged.tuned_ratio, self.is_lost_to_tuned());
        format!("{seed} ({}{limit}) / {tuned}", self.goal)
    }

    /// One for each configuration of rivals against which it falls short.
    fn rows(&self) -> impl Iterator<Item = String> {
        let short =
            [("seed", self.standing == Standing::Missed), ("tuned", self.is_lost_to_tuned())];
        short.into_iter().filter(|(_, is)| *is).filter_map(|(config, _)| self.row(config))
    }

    fn row(&self, config: &str) -> Option<String> {
        let pair @ [ours, rival] = self.judged.pair(self.cell, config)?;
        let both = |figure: fn(&CellResult) -> f64| {
            let rounds = pair.map(|one| one.store.median_round.as_ref());
            rounds
                .map(|round| round.map_or("?".into(), |round| format!("{:.2}", figure(round))))
                .join(", ")
        };
        let (flavour, scenario, workload, threads) = self.cell.key();
        Some(format!(
            "| `{flavour} {scenario} {workload}`, {threads} | {}, {config} | {:.2} | {} | {} | {} | {} | {} |\n",
            rival_title(&rival.store.store),
            ours.rate / rival.rate,
            both(|round| round.cpu_s / round.seconds),
            both(|round| 1e6 * round.cpu_s / round.operations as f64),
            both(|round| round.device_reads as f64 / round.operations as f64),
            self.judged
                .shares(self.cell, config)
                .map_or_else(String::new, |shares| shares.percents().join(", ")),
            self.cell.origin.commit,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::test_cells::steady;

    #[test]
    fn what_falls_short_is_bold_and_has_a_row() {
        let cell = |place, seed, tuned| {
            steady(
                place,
                &[("vmemkv:inline", 120.0), ("lmdb:seed", seed), ("rocksdb:tuned", tuned)],
            )
        };
        let cells = vec![
            cell("8b-mem insert", 60.0, 100.0),
            cell("1kb-mem insert", 100.0, 100.0),
            cell("1kb-ltm insert", 60.0, 150.0),
        ];
        let results = Results { cells, ..Results::empty() };
        let page = page(&results, &Verdict::of(&results));
        assert!(page.contains("`seed`, 2 threads: 2 of 3 met"), "{page}");
        let row = "| Insert | 2.00 (1.3) / 1.20 | **1.20** (1.3) / 1.20 | 2.00 (1.3) / **0.80** | not measured |";
        assert!(page.contains(row), "{page}");
        assert!(page.contains("  - `seed 1kb-ltm`, 2 threads: insert\n"), "{page}");
        let rows: Vec<_> = page.lines().filter(|line| line.starts_with("| `")).collect();
        assert_eq!(rows.len(), 2, "{page}");
        assert!(rows[0].starts_with("| `seed 1kb-mem insert`, 2 | LMDB, seed | 1.20 |"), "{page}");
        assert!(
            rows[1].starts_with("| `seed 1kb-ltm insert`, 2 | RocksDB, tuned | 0.80 |"),
            "{page}"
        );
    }
}
