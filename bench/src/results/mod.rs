//! The results file: what was measured, where, and of which commit. `matrix` fills it, `report` reads it.
//!
//! Invariants: a write replaces the whole file or nothing of it; a cell is there at most once, as it was
//! measured last; what was not measured is not there, and never 0.

mod commits;
mod environment;
mod file;
mod origin;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::compare::Physical;
use crate::output::CellResult;

pub(crate) use commits::Commits;
pub(crate) use environment::Environment;
pub(crate) use origin::{COMMIT, Origin};

/// The format that this program writes, and the only one that it reads.
pub(crate) const FORMAT: u32 = 1;

/// Everything in a results file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Results {
    /// [`FORMAT`].
    pub(crate) format: u32,
    /// The job that every store did before each cell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<String>,
    /// The machines and settings that were measured on; entries name theirs by position.
    pub(crate) environments: Vec<Environment>,
    /// The matrix.
    #[serde(default)]
    pub(crate) cells: Vec<MeasuredCell>,
    /// Results of the other subcommands, such as `jobs` and `splits`.
    #[serde(default)]
    pub(crate) others: Vec<OtherResult>,
}

/// All stores in one cell.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct MeasuredCell {
    /// As on the command line: `1kb-mem`.
    pub(crate) scenario: String,
    /// `get-hit-zipf`.
    pub(crate) workload: String,
    /// `seed` or `field`.
    pub(crate) flavour: String,
    /// Threads that issue operations.
    pub(crate) threads: usize,
    /// Records of the corpus.
    pub(crate) records: u64,
    /// The shortest window.
    pub(crate) seconds: f64,
    /// In the order in which they were measured.
    pub(crate) stores: Vec<MeasuredStore>,
    /// What the disk could do at most, if that bounds the cell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk_limit: Option<Physical>,
    /// Where it comes from.
    #[serde(flatten)]
    pub(crate) origin: Origin,
}

/// One store in a cell.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct MeasuredStore {
    /// `vmemkv`, `rocksdb`, `rocksdb-blobdb`, `lmdb`, or that of a foreign row.
    pub(crate) store: String,
    /// Ours: baseline, bf, inline, pinrandom or pinseq; a rival: seed or tuned.
    pub(crate) config: String,
    /// Of the store.
    pub(crate) version: String,
    /// The median of the rounds; none of a store that failed.
    pub(crate) ops_per_s: Option<f64>,
    /// Operations a second, by round.
    pub(crate) rounds: Vec<f64>,
    /// Why it was not measured to the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<String>,
    /// Whether it held what it should after every round.
    pub(crate) verified: bool,
    /// All figures of the round that is nearest to the median.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) median_round: Option<CellResult>,
}

/// What another subcommand reported.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OtherResult {
    /// The subcommand: `jobs`, `splits`, `recovery`, `memory`, `amplification`, `defragment`.
    pub(crate) name: String,
    /// Its JSON object.
    pub(crate) result: Value,
    /// Where it comes from.
    #[serde(flatten)]
    pub(crate) origin: Origin,
}

impl MeasuredCell {
    /// What tells it from other cells: one that is measured again replaces the one that was there.
    pub(crate) fn key(&self) -> (&str, &str, &str, usize) {
        (&self.flavour, &self.scenario, &self.workload, self.threads)
    }
}

impl MeasuredStore {
    /// Whether it was measured to the end, and held what it should.
    pub(crate) fn is_sound(&self) -> bool {
        self.failure.is_none() && self.verified
    }

    /// Whether it is ours, in any variant.
    pub(crate) fn is_ours(&self) -> bool {
        self.store == "vmemkv"
    }
}
