//! The judgement for people: the end of `matrix`, and the table of the README.
//!
//! Invariant: a loss, a failure and a gap are as easy to see as a win.

use clap::ValueEnum as _;

use super::badge::Badge;
use super::{CellVerdict, Verdict};
use crate::workload::{Scenario, Workload, name};

impl Verdict {
    /// How many cells went how, and a line for each loss.
    pub(crate) fn summary(&self) -> String {
        let count = |is_wanted: fn(Badge) -> bool| {
            self.cells.iter().filter(|cell| is_wanted(cell.badge)).count()
        };
        let mut text = format!(
            "{} cells: {} won, {} even, {} lost, {} without a rival, {} failed",
            self.cells.len(),
            count(Badge::is_win),
            count(|badge| badge == Badge::Even),
            count(Badge::is_loss),
            count(|badge| badge == Badge::NoRival),
            count(|badge| badge == Badge::Failed),
        );
        for cell in self.losses() {
            text.push('\n');
            text += &cell.line();
        }
        text
    }

    /// A table in markdown of one flavour and number of threads: a row for each workload, a column
    /// for each scenario.
    pub(crate) fn markdown(&self, flavour: &str, threads: usize) -> String {
        self.markdown_of(flavour, threads, CellVerdict::brief)
    }

    /// The same with what `entry` makes of each cell.
    pub(crate) fn markdown_of(
        &self,
        flavour: &str,
        threads: usize,
        entry: impl Fn(&CellVerdict) -> String,
    ) -> String {
        let scenarios = Scenario::value_variants();
        let row = |entries: Vec<String>| format!("| {} |\n", entries.join(" | "));
        let titles = scenarios.iter().map(|&scenario| scenario_title(scenario).to_owned());
        let mut text = row(std::iter::once("Workload".to_owned()).chain(titles).collect());
        text += &format!("|{}\n", "---|".repeat(scenarios.len() + 1));
        for &workload in Workload::value_variants() {
            let entries = scenarios.iter().map(|&scenario| {
                let place = (flavour, name(scenario), name(workload), threads);
                self.find(&place).map_or_else(|| "not measured".into(), &entry)
            });
            let title = workload_title(workload).to_owned();
            text += &row(std::iter::once(title).chain(entries).collect());
        }
        text
    }

    fn find(&self, place: &(&str, String, String, usize)) -> Option<&CellVerdict> {
        let (flavour, scenario, workload, threads) = place;
        self.cells.iter().find(|cell| {
            cell.flavour == *flavour
                && cell.scenario == *scenario
                && cell.workload == *workload
                && cell.threads == *threads
        })
    }
}

impl CellVerdict {
    /// The ratio and the rival, for people who see it for the first time.
    fn brief(&self) -> String {
        let mark = self.badge.mark();
        match (self.ratio, &self.rival) {
            (Some(ratio), Some(rival)) => {
                let places = if ratio < 2.0 { 2 } else { 1 };
                let failed = if self.problems.is_empty() { "" } else { " (a store failed)" };
                format!("{mark} **{ratio:.places$}x** {}{failed}", rival_title(rival))
            }
            _ => mark.to_owned(),
        }
    }

    /// Badge, ratio and rival.
    fn entry(&self) -> String {
        let badge = self.badge.text();
        match (self.ratio, &self.rival, &self.rival_config) {
            (Some(ratio), Some(rival), Some(config)) => {
                format!("{badge} {ratio:.2}x vs {rival}:{config}")
            }
            _ => badge.to_owned(),
        }
    }

    /// The cell by name, how it went, and what is wrong with its stores.
    fn line(&self) -> String {
        let Self { flavour, scenario, workload, threads, .. } = self;
        let entry = self.entry();
        let mut text = format!("{flavour} {scenario} {workload}, {threads} threads: {entry}");
        for problem in &self.problems {
            text += "; ";
            text += problem;
        }
        text
    }
}

/// The name of a store as its makers write it.
pub(crate) fn rival_title(store: &str) -> &str {
    match store {
        "rocksdb" => "RocksDB",
        "rocksdb-blobdb" => "BlobDB",
        "lmdb" => "LMDB",
        other => other,
    }
}

fn scenario_title(scenario: Scenario) -> &'static str {
    match scenario {
        Scenario::Mem8B => "8 B values, in memory",
        Scenario::Mem1Kb => "1 KiB values, in memory",
        Scenario::Ltm1Kb => "1 KiB values, larger than memory",
        Scenario::Ltm64Kb => "64 KiB values, larger than memory",
    }
}

fn workload_title(workload: Workload) -> &'static str {
    match workload {
        Workload::Insert => "Insert",
        Workload::UpdateZipf => "Update (Zipf)",
        Workload::Delete => "Delete",
        Workload::GetMiss => "Get (miss)",
        Workload::GetHitZipf => "Get (hit, Zipf)",
        Workload::GetHitUniform => "Get (hit, uniform)",
        Workload::ScanZipf => "Scan (Zipf)",
        Workload::ScanUniform => "Scan (uniform)",
        Workload::YcsbE => "Scans and inserts (YCSB-E)",
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_cells::steady;
    use super::*;
    use crate::results::Results;

    /// A win, a loss, an even cell, one without a rival, and a win with a variant that failed.
    fn example() -> Verdict {
        let ours = ("vmemkv:inline", 100.0);
        let mut results = Results::empty();
        results.put(steady("8b-mem insert", &[ours, ("lmdb:seed", 50.0)]));
        results.put(steady("1kb-ltm scan-zipf", &[ours, ("rocksdb:tuned", 125.0)]));
        results.put(steady("1kb-mem delete", &[ours, ("lmdb:seed", 100.0)]));
        results.put(steady("64kb-ltm delete", &[ours]));
        let mut cell = steady("8b-mem delete", &[ours, ("vmemkv:bf", 9.0), ("lmdb:seed", 50.0)]);
        cell.stores[1].failure = Some("killed".into());
        results.put(cell);
        Verdict::of(&results)
    }

    #[test]
    fn losses_are_named() {
        let verdict = example();
        let names = verdict.losses();
        let names: Vec<_> = names.iter().map(|cell| cell.workload.as_str()).collect();
        assert_eq!(names, ["scan-zipf", "delete"]);
        let summary = verdict.summary();
        let lines: Vec<_> = summary.lines().collect();
        assert_eq!(
            lines,
            [
                "5 cells: 2 won, 1 even, 1 lost, 1 without a rival, 0 failed",
                "seed 1kb-ltm scan-zipf, 2 threads: \u{274c} LOSE 0.80x vs rocksdb:tuned",
                "seed 8b-mem delete, 2 threads: \u{2705} WIN 2.00x vs lmdb:seed; vmemkv:bf: killed",
            ]
        );
    }

    #[test]
    fn a_win_over_those_who_are_left_says_who_failed() {
        let stores = [("vmemkv:inline", 100.0), ("rocksdb:seed", 200.0), ("lmdb:seed", 50.0)];
        let mut cell = steady("8b-mem insert", &stores);
        cell.stores[1].failure = Some("killed".into());
        let verdict = Verdict::of(&Results { cells: vec![cell], ..Results::empty() });
        assert!(verdict.summary().ends_with("2.00x vs lmdb:seed; rocksdb:seed: killed"));
        assert!(verdict.markdown("seed", 2).contains("LMDB (a store failed) |"));
    }

    #[test]
    fn the_table_has_wins_losses_and_gaps() {
        let table = example().markdown("seed", 2);
        let lines: Vec<_> = table.lines().collect();
        assert_eq!(lines.len(), 2 + 9);
        assert!(lines.iter().all(|line| line.matches('|').count() == 6), "{table}");
        let win = "| Insert | \u{2705} **2.0x** LMDB | not measured | ";
        assert!(lines[2].starts_with(win), "{table}");
        assert!(lines[4].ends_with(" | not measured | no rival |"), "{table}");
        let loss = " | \u{274c} LOSE **0.80x** RocksDB | not measured |";
        assert!(lines[8].starts_with("| Scan (Zipf) | ") && lines[8].ends_with(loss), "{table}");
        let other = example().markdown("field", 2);
        assert!(!other.contains("x**") && !other.contains("LOSE"), "{other}");
    }
}
