//! Where, when and of which commit cells were measured, in markdown.
//!
//! Invariant: each cell is counted once, and the oldest origin comes first.

use std::collections::BTreeMap;

use crate::results::{MeasuredCell, Origin, Results};

/// More origins than this are folded up: they would bury the table that they belong to.
const MAX_IN_SIGHT: usize = 3;

/// A sentence for each origin, which counts its cells. `None` without cells.
pub(super) fn sentences(results: &Results) -> Option<String> {
    let of_all = results.cells.len();
    let groups = grouped(results);
    let sentences = groups.iter().map(|(text, cells)| match cells.len() == of_all {
        true => format!("{text}."),
        false => format!("{} of {of_all} cells: {text}.", cells.len()),
    });
    if groups.len() <= MAX_IN_SIGHT {
        return sentences.reduce(|before, next| format!("{before}\n{next}"));
    }
    let items: Vec<_> = sentences.map(|sentence| format!("- {sentence}")).collect();
    let summary = "The cells are not of one run: machines, days and commits";
    Some(format!("<details>\n<summary>{summary}</summary>\n\n{}\n\n</details>", items.join("\n")))
}

/// A list with an item for each origin, which names its cells.
pub(super) fn list(results: &Results) -> String {
    let mut text = String::new();
    for (origin, cells) in grouped(results) {
        let mut workloads = BTreeMap::<_, Vec<_>>::new();
        for cell in cells {
            let (flavour, scenario, workload, threads) = cell.key();
            workloads.entry((flavour, scenario, threads)).or_default().push(workload);
        }
        text += &format!("- {origin}\n");
        for ((flavour, scenario, threads), names) in workloads {
            text +=
                &format!("  - `{flavour} {scenario}`, {threads} threads: {}\n", names.join(", "));
        }
    }
    text
}

fn grouped(results: &Results) -> Vec<(String, Vec<&MeasuredCell>)> {
    let mut cells: Vec<_> = results.cells.iter().collect();
    cells.sort_by_key(|cell| &cell.origin.measured_at);
    let mut groups: Vec<(String, Vec<_>)> = Vec::new();
    for cell in cells {
        let text = origin_text(&cell.origin, results);
        match groups.iter_mut().find(|(known, _)| *known == text) {
            Some((_, cells)) => cells.push(cell),
            None => groups.push((text, vec![cell])),
        }
    }
    groups
}

fn origin_text(origin: &Origin, results: &Results) -> String {
    let machine = results.environments.get(origin.environment).cloned().unwrap_or_default();
    let day = origin.measured_at.split('T').next().unwrap_or_default();
    format!(
        "{}, {} CPUs, {} GiB of memory, {}; {day}, commit {}",
        machine.cpu,
        machine.cpus,
        machine.memory_bytes.div_ceil(1 << 30),
        machine.file_system,
        origin.commit
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_two_commits() -> Results {
        let mut results = Results::empty();
        for (workload, commit, measured_at) in [
            ("insert", "new", "2026-01-02T00:00:01Z"),
            ("delete", "old", "2026-01-01T00:00:02Z"),
            ("ycsb-e", "new", "2026-01-02T00:00:03Z"),
        ] {
            let (commit, measured_at) = (commit.into(), measured_at.into());
            results.put(MeasuredCell {
                flavour: "seed".into(),
                scenario: "8b-mem".into(),
                workload: workload.into(),
                threads: 2,
                origin: Origin { commit, measured_at, ..Origin::default() },
                ..MeasuredCell::default()
            });
        }
        results
    }

    #[test]
    fn sentences_count_the_cells_of_each_commit() {
        let text = sentences(&of_two_commits()).expect("cells");
        let [old, new] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
        assert!(old.starts_with("1 of 3 cells: ") && old.ends_with("01, commit old."), "{text}");
        assert!(new.starts_with("2 of 3 cells: ") && new.ends_with("02, commit new."), "{text}");
    }

    #[test]
    fn many_origins_are_folded_up_and_none_is_lost() {
        let mut results = of_two_commits();
        for threads in [4, 16] {
            let mut cell = results.cells[0].clone();
            cell.threads = threads;
            cell.origin.commit = format!("other{threads}");
            results.put(cell);
            let text = sentences(&results).expect("cells");
            assert_eq!(text.starts_with("<details>"), threads == 16, "{text}");
        }
        let text = sentences(&results).expect("cells");
        assert_eq!(text.lines().filter(|line| line.starts_with("- ")).count(), 4, "{text}");
    }

    #[test]
    fn the_list_names_the_cells_of_each_commit() {
        let text = list(&of_two_commits());
        assert!(text.contains("old\n  - `seed 8b-mem`, 2 threads: delete\n- "), "{text}");
        assert!(text.ends_with("new\n  - `seed 8b-mem`, 2 threads: insert, ycsb-e\n"), "{text}");
    }
}
