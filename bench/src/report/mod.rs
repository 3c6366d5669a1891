//! `report`: the results file as a page that works offline, and as the tables of the README.
//!
//! Invariants: the page asks nothing of any network; a loss, and what was not measured, are as
//! plain as a win; of the README nothing changes outside its markers.

mod goals;
mod origins;
mod page;
mod readme;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;

use crate::results::Results;
use crate::verdict::Verdict;

/// The results of `matrix` as a page that works offline.
///
/// One file with everything in it: who wins each cell and why, charts, background jobs, the
/// machine, and the command behind each figure. Prints how many cells were won and lost, and which.
#[derive(Args, Debug)]
pub(crate) struct ReportArguments {
    /// The results file of `matrix`
    results: PathBuf,
    /// Where the page goes
    #[arg(long, value_name = "FILE", default_value = "report.html")]
    out: PathBuf,
    /// Also write the tables into this file, between the lines `<!-- matrix:begin -->` and
    /// `<!-- matrix:end -->`
    #[arg(long, value_name = "FILE")]
    readme: Option<PathBuf>,
    /// Also write a page in markdown: each cell beside its goal, and the counters of those that fall short
    #[arg(long, value_name = "FILE")]
    goals: Option<PathBuf>,
}

/// Runs the subcommand.
pub(crate) fn run(arguments: &ReportArguments) -> Result<bool> {
    let results = Results::read(&arguments.results)?;
    let verdict = Verdict::of(&results);
    let page = page::of(&results, &verdict)?;
    if let Some(path) = &arguments.readme {
        let text = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        let text = readme::with_tables(&text, &results, &verdict)
            .with_context(|| format!("{} has no place for the tables", path.display()))?;
        write(path, &text)?;
    }
    if let Some(path) = &arguments.goals {
        write(path, &goals::page(&results, &verdict))?;
    }
    write(&arguments.out, &page)?;
    let text = format!("{}\nthe page is {}\n", verdict.summary(), arguments.out.display());
    std::io::stdout().write_all(text.as_bytes()).context("write to standard output")?;
    Ok(true)
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_and_readme_are_written() {
        let dir = tempfile::tempdir().expect("dir");
        let path = |name: &str| dir.path().join(name);
        Results::empty().write(&path("results.json")).expect("results");
        let readme = "a\n<!-- matrix:begin -->\n<!-- matrix:end -->\nb\n";
        fs::write(path("README.md"), readme).expect("readme");
        let mut arguments = ReportArguments {
            results: path("results.json"),
            out: path("report.html"),
            readme: Some(path("README.md")),
            goals: Some(path("goals.md")),
        };
        assert!(run(&arguments).expect("report"));
        let page = fs::read_to_string(path("report.html")).expect("page");
        assert!(page.starts_with("<!doctype html>"));
        assert!(fs::read_to_string(path("goals.md")).expect("goals").starts_with("# The engine"));
        assert!(fs::read_to_string(path("README.md")).expect("readme").contains("not measured"));

        fs::write(path("README.md"), "no markers").expect("readme");
        let error = run(&arguments).expect_err("no markers");
        assert!(format!("{error:#}").contains("README.md has no place"), "{error:#}");
        assert_eq!(fs::read_to_string(path("README.md")).expect("readme"), "no markers");
        arguments.results = path("absent.json");
        assert!(run(&arguments).is_err());
    }
}
