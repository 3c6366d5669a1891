//! `apexstore`: our figures beside those of the ApexStore analysis, as a document.
//!
//! Invariants: the seed's figures are from another machine: they are shown, and no ratio is made of
//! them; what was not measured is named, in the document and on standard error.

mod recommendations;
mod rows;
mod units;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;

use recommendations::{PAGES, RECOMMENDATIONS, benches};
use rows::{LATENCY, Row, SECTIONS, Section};

/// The document up to the first table.
const INTRODUCTION: &str = include_str!("introduction.md");
const NOT_MEASURED: &str = "not measured";
/// How far the cost of a late page may be from that of the first.
const PAGE_TOLERANCE: f64 = 0.2;

/// Our figures beside all rows of the ApexStore analysis, as a document.
///
/// First run `cargo bench -p vmemkv-bench`: this command reads what criterion has kept. The status is 1
/// when a figure is missing, or when a late page costs more or less than the first by over 20 %.
#[derive(Args, Debug)]
pub(crate) struct ApexstoreArguments {
    /// Where criterion keeps its results
    #[arg(long, value_name = "DIR", default_value = "target/criterion")]
    criterion: PathBuf,
    /// The document
    #[arg(long, value_name = "FILE", default_value = "docs/benchmarks/apexstore.md")]
    out: PathBuf,
    /// The commit that was measured [default: the one that is checked out]
    #[arg(long)]
    commit: Option<String>,
}

/// Medians in nanoseconds, by the names of the benches.
struct Figures(BTreeMap<&'static str, f64>);

/// Runs the subcommand; false if something is missing or a page costs too much.
pub(crate) fn run(arguments: &ApexstoreArguments) -> Result<bool> {
    let commit = match &arguments.commit {
        Some(commit) => commit.clone(),
        None => checked_out()?,
    };
    let figures = Figures::read(&arguments.criterion)?;
    let out = &arguments.out;
    fs::write(out, document(&figures, &commit))
        .with_context(|| format!("write {}", out.display()))?;
    let missing = figures.missing();
    for name in &missing {
        eprintln!("vmemkv-bench: {NOT_MEASURED}: {name}");
    }
    let pages_are_even = figures.pages().is_none_or(|(_, ratio)| is_even(ratio));
    if !pages_are_even {
        eprintln!("vmemkv-bench: a late page does not cost what the first one does");
    }
    Ok(missing.is_empty() && pages_are_even)
}

fn checked_out() -> Result<String> {
    let context = "ask git for the commit; or name it with --commit";
    let output =
        Command::new("git").args(["rev-parse", "--short", "HEAD"]).output().context(context)?;
    ensure!(output.status.success(), "git does not know the commit: name it with --commit");
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Figures {
    /// What criterion has kept; a bench that did not run is left out.
    fn read(criterion: &Path) -> Result<Self> {
        let mut figures = BTreeMap::new();
        for name in benches() {
            // Names hold nothing that criterion would replace in a path.
            let path = criterion.join(name).join("new/estimates.json");
            if path.exists() {
                let median = median(&path).with_context(|| format!("read {}", path.display()))?;
                figures.insert(name, median);
            }
        }
        Ok(Self(figures))
    }

    fn missing(&self) -> Vec<&'static str> {
        benches().into_iter().filter(|name| !self.0.contains_key(name)).collect()
    }

    fn time(&self, name: &str) -> String {
        self.0.get(name).map_or_else(|| NOT_MEASURED.to_owned(), |ns| units::time(*ns))
    }

    fn rate(&self, row: &Row) -> String {
        let rate = self.0.get(row.name).and_then(|ns| units::rate(row.work, *ns));
        rate.unwrap_or_else(|| "-".to_owned())
    }

    /// The time of the first page, and how many times as long the late one takes.
    fn pages(&self) -> Option<(f64, f64)> {
        let [first, late] = PAGES.map(|name| self.0.get(name).copied());
        Some((first?, late? / 1e3))
    }
}

/// Of a file that criterion has written.
fn median(path: &Path) -> Result<f64> {
    let estimates: Value = serde_json::from_slice(&fs::read(path)?)?;
    estimates["median"]["point_estimate"].as_f64().context("there is no median in it")
}

fn is_even(ratio: f64) -> bool {
    (ratio - 1.0).abs() <= PAGE_TOLERANCE
}

fn document(figures: &Figures, commit: &str) -> String {
    let mut text = INTRODUCTION.replace("COMMIT", commit);
    for section in SECTIONS.iter().chain([&LATENCY]) {
        text += &table(section, figures);
    }
    text += "\n## Its recommendations\n\n";
    text += "| it recommends | our answer | shown by |\n|---|---|---|\n";
    for one in &RECOMMENDATIONS {
        let shown = one.benches.iter().map(|name| format!("`{name}`: {}", figures.time(name)));
        let shown = shown.collect::<Vec<_>>().join("; ");
        text += &format!("| {} | {} | {shown} |\n", one.recommended, one.answer);
    }
    text + "\n## Pages\n\n" + &pages(figures)
}

fn table(section: &'static Section, figures: &Figures) -> String {
    let mut text = format!("\n## {}\n\n", section.title);
    text += "| row | vmemkv | rate | ApexStore, elsewhere | its rate |\n|---|---|---|---|---|\n";
    for row in section.rows() {
        let Row { name, median, throughput, .. } = row;
        let (time, rate) = (figures.time(name), figures.rate(row));
        text += &format!("| `{name}` | {time} | {rate} | {median} | {throughput} |\n");
    }
    text += "\nOne iteration is:\n\n";
    for kind in section.kinds {
        text += &format!("- `{}`: {}\n", kind.name, kind.note);
    }
    text
}

fn pages(figures: &Figures) -> String {
    let goal = "A page of 100 entries is to cost the same wherever it lies, within 20 %. Of \
                100,000 records,";
    let Some((first, ratio)) = figures.pages() else {
        return format!("{goal} page 1 and page 900: {NOT_MEASURED}.\n");
    };
    let verdict = if is_even(ratio) { "within" } else { "**not within**" };
    let first = units::time(first);
    let verdict = format!("{ratio:.2} times as long: {verdict} 20 %");
    format!("{goal} page 1 takes {first} and page 900, timed in turns with it, {verdict}.\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_measured_is_named() {
        let dir = tempfile::tempdir().expect("dir");
        let kept = dir.path().join("write_single/10/new");
        fs::create_dir_all(&kept).expect("make the directory");
        let estimates = r#"{"mean": 7, "median": {"point_estimate": 872000.0}}"#;
        fs::write(kept.join("estimates.json"), estimates).expect("write");
        let out = dir.path().join("apexstore.md");
        let commit = Some("abc1234".to_owned());
        let arguments =
            ApexstoreArguments { criterion: dir.path().into(), out: out.clone(), commit };
        assert!(!run(&arguments).expect("run"));
        let text = fs::read_to_string(out).expect("read");
        assert!(text.contains("| `write_single/10` | 872 us | 11.2 KiB/s | 872 us | 11 KiB/s |\n"));
        assert!(text.contains("| `write_single/100` | not measured | - | 894 us | 107 KiB/s |\n"));
        assert!(text.contains("commit abc1234"));
        let missing = Figures::read(dir.path()).expect("figures").missing();
        assert_eq!(missing.len(), benches().len() - 1);
        assert!(!missing.contains(&"write_single/10") && missing.contains(&"write_single/100"));
    }

    #[test]
    fn pages_may_differ_by_a_fifth() {
        let figures = |late| Figures([(PAGES[0], 1e4), (PAGES[1], late)].into());
        assert!(pages(&figures(1.1e3)).ends_with("1.10 times as long: within 20 %.\n"));
        assert!(pages(&figures(1.3e3)).contains("**not within** 20 %"));
        assert!(pages(&Figures(BTreeMap::new())).contains(NOT_MEASURED));
    }

    #[test]
    fn a_damaged_result_is_an_error() {
        let dir = tempfile::tempdir().expect("dir");
        let kept = dir.path().join("key_updates/new");
        fs::create_dir_all(&kept).expect("make the directory");
        fs::write(kept.join("estimates.json"), "{}").expect("write");
        let error = Figures::read(dir.path()).map(drop).expect_err("no median");
        assert!(format!("{error:#}").contains("estimates.json"), "{error:#}");
    }
}
