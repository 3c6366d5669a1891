//! [`Commits`]: whose results a run keeps, instead of measuring them again.
//!
//! Invariant: those of the program's own commit are kept, so a run that is repeated comes to an end.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{COMMIT, Origin};

/// The commits whose results are kept.
#[derive(Debug)]
pub(crate) enum Commits {
    All,
    /// The program's own, and those of these whole hashes.
    OwnAnd(Vec<String>),
}

impl Commits {
    /// Those of `--anew` and `--since`; the second asks git in the working directory.
    pub(crate) fn of_flags(anew: bool, since: Option<&str>) -> Result<Self> {
        match since {
            Some(first) => Self::between(first, COMMIT.trim_end_matches('+'), git)
                .with_context(|| format!("--since {first}")),
            None if anew => Ok(Self::OwnAnd(Vec::new())),
            None => Ok(Self::All),
        }
    }

    /// Those that have `first` in their history and are in that of `own`.
    fn between(first: &str, own: &str, git: fn(&[&str]) -> Result<String>) -> Result<Self> {
        let hash = |name: &str| {
            let commit = format!("{name}^{{commit}}");
            git(&["rev-parse", "--verify", "--end-of-options", &commit]).with_context(|| {
                format!("find the commit {name}: build and run this in a clone that has it")
            })
        };
        let (first, last) = (hash(first)?, hash(own)?);
        let later = git(&["rev-list", "--ancestry-path", &format!("{first}..{last}")])?;
        ensure!(
            first == last || !later.is_empty(),
            "this program is of {own}, which lacks that commit: build it again from one that has it"
        );
        Ok(Self::OwnAnd(later.lines().map(str::to_owned).chain([first]).collect()))
    }

    /// Whether a result is kept. That of another commit with changed sources (`+`) is of none of the hashes.
    pub(crate) fn include(&self, Origin { commit, .. }: &Origin) -> bool {
        let Self::OwnAnd(hashes) = self else { return true };
        commit == COMMIT || !commit.is_empty() && hashes.iter().any(|hash| hash.starts_with(commit))
    }
}

fn git(arguments: &[&str]) -> Result<String> {
    let output = Command::new("git").args(arguments).output().context("run git")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The oldest first.
    const HISTORY: [&str; 5] = ["a000", "b000", "c000", "d000", "e000"];

    fn git(arguments: &[&str]) -> Result<String> {
        let place = |name: &str| {
            HISTORY.iter().position(|hash| hash.starts_with(name)).context("no such revision")
        };
        let asked = arguments.last().unwrap().trim_end_matches("^{commit}");
        Ok(match asked.split_once("..") {
            Some((from, to)) => {
                HISTORY.get(place(from)? + 1..=place(to)?).unwrap_or(&[]).join("\n")
            }
            None => HISTORY[place(asked)?].into(),
        })
    }

    fn kept(commits: Result<Commits>) -> Vec<&'static str> {
        let commits = commits.unwrap();
        let origin = |commit: &str| Origin { commit: commit.into(), ..Origin::default() };
        assert!(commits.include(&origin(COMMIT)));
        let names = ["a0", "b0", "c0", "c0+", "d0", "e0", ""];
        names.into_iter().filter(|name| commits.include(&origin(name))).collect()
    }

    #[test]
    fn results_from_the_first_commit_to_the_own_are_kept() {
        assert_eq!(kept(Commits::between("b", "d", git)), ["b0", "c0", "d0"]);
        assert_eq!(kept(Commits::between("d", "d", git)), ["d0"]);
        assert!(kept(Commits::of_flags(true, None)).is_empty());
        assert_eq!(kept(Commits::of_flags(false, None)).len(), 7);
    }

    #[test]
    fn an_unknown_commit_and_a_program_that_is_too_old_are_refused() {
        let refusal = |first| Commits::between(first, "d", git).unwrap_err().to_string();
        assert!(refusal("x").contains("find the commit x"));
        assert!(refusal("e").contains("build it again"));
    }
}
