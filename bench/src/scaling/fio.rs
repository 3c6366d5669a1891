//! [`Fio`]: random reads of pages by the program fio, past the page cache.
//!
//! Invariants: nothing is written; a file is read only up to its first hole, as the kernel answers for those without the device.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::probe::PAGE_BYTES;

/// Where a store of ours has the segments of its value log (`docs/on-disk-format.md`).
const VALUES_FOLDER: &str = "t2";

/// What it reads: the beginnings of files of one directory.
#[derive(Debug)]
pub(super) struct Fio {
    dir: PathBuf,
    names: Vec<String>,
    /// Of each of them.
    bytes: u64,
}

impl Fio {
    /// For one file.
    pub(super) fn of_file(path: &Path) -> Result<Self> {
        Self::of(path.parent().context("a file without a directory")?, [path.to_owned()])
    }

    /// For the value log of the closed store in `data`.
    pub(super) fn of_values(data: &Path) -> Result<Self> {
        let dir = data.join(VALUES_FOLDER);
        let entries = fs::read_dir(&dir).with_context(|| format!("read {}", dir.display()))?;
        let paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        Self::of(&dir, paths)
    }

    /// For the files that are about as full as the fullest one.
    fn of(dir: &Path, paths: impl IntoIterator<Item = PathBuf>) -> Result<Self> {
        let mut files = Vec::new();
        for path in paths {
            let name = path.file_name().context("a file without a name")?;
            files.push((name.to_string_lossy().into_owned(), first_hole(&path)?));
        }
        let most = files.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
        files.retain(|(_, bytes)| *bytes >= most - most / 10);
        files.sort();
        let bytes = files.iter().map(|(_, bytes)| *bytes).min().unwrap_or(0);
        ensure!(bytes >= PAGE_BYTES as u64, "{} has nothing for fio to read", dir.display());
        let names = files.into_iter().map(|(name, _)| name).collect();
        Ok(Self { dir: dir.to_owned(), names, bytes })
    }

    /// Reads for two seconds, with so many reads under way.
    pub(super) fn reads_per_s(&self, depth: usize) -> Result<f64> {
        let Self { dir, names, bytes } = self;
        eprintln!("measuring the disk: fio with {depth} reads under way in {}", dir.display());
        let output = Command::new("fio")
            .args(["--name=probe", "--rw=randread", "--direct=1", "--ioengine=libaio"])
            .args(["--time_based", "--runtime=2", "--readonly", "--output-format=json"])
            .args([format!("--bs={PAGE_BYTES}"), format!("--iodepth={depth}")])
            .arg(format!("--filesize={bytes}"))
            // A flag each, as its value may have 4 KiB at most. Not whole paths: to fio a colon in them parts two names.
            .args(names.iter().map(|name| format!("--filename={name}")))
            .current_dir(dir)
            .stderr(Stdio::inherit())
            .output()
            .context("start fio (Debian: apt-get install fio)")?;
        ensure!(output.status.success(), "fio failed ({})", output.status);
        let found: serde_json::Value =
            serde_json::from_slice(&output.stdout).context("read the result of fio")?;
        found["jobs"][0]["read"]["iops"].as_f64().context("the result of fio has no reads")
    }
}

/// Bytes of a file before its first hole, or its end. Space that is only allocated counts as a hole unless it is in the page
/// cache, so a store of a single segment may get too high a rate.
fn first_hole(path: &Path) -> Result<u64> {
    let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
    // SAFETY: moves the position of an open file; touches no memory.
    let hole = unsafe { libc::lseek(file.as_raw_fd(), 0, libc::SEEK_HOLE) };
    // That fails for an empty file.
    Ok(u64::try_from(hole).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::corpus::Corpus;
    use crate::scaling::rounds::OURS;
    use crate::workload::{Flavour, Scenario};

    const MIB: u64 = 1 << 20;

    #[test]
    fn only_full_files_are_read_and_only_as_far_as_all_have_data() {
        let data = tempfile::tempdir().expect("dir");
        let dir = data.path().join(VALUES_FOLDER);
        fs::create_dir(&dir).expect("dir");
        fs::write(dir.join("empty"), []).expect("write");
        let refusal = Fio::of_values(data.path()).expect_err("there is no data").to_string();
        assert!(refusal.ends_with("has nothing for fio to read"), "{refusal}");
        for (name, data_bytes) in [("full", 32 * MIB), ("nearly", 30 * MIB), ("begun", 2 * MIB)] {
            fs::write(dir.join(name), vec![1; data_bytes as usize]).expect("write");
            let file = File::options().write(true).open(dir.join(name)).expect("open");
            file.set_len(32 * MIB).expect("a hole behind the data");
        }
        let Fio { names, bytes, .. } = Fio::of_values(data.path()).expect("files");
        assert_eq!(names, ["full", "nearly"]);
        assert_eq!(bytes, 30 * MIB);
    }

    #[test]
    fn the_values_of_a_corpus_are_found() {
        let dir = tempfile::tempdir().expect("dir");
        let (scenario, flavour) = (Scenario::Ltm1Kb, Flavour::Field);
        let corpus =
            Corpus { scenario, flavour, records: 2048, store: OURS, aged: false, rested: false };
        corpus.load(dir.path()).expect("load");
        let fio = Fio::of_values(&corpus.data(dir.path())).expect("files");
        assert!(fio.bytes >= 2 * MIB, "{fio:?}");
    }
}
