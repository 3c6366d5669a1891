//! The rivals: which there are, in which configurations, and whether this program has them.
//!
//! Invariant: a rival that is not built in is an error that names the Cargo feature, never a figure.

use std::path::Path;

use anyhow::{Result, ensure};

use super::Store;

/// Which store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// RocksDB with values in its sorted files.
    RocksDb,
    /// RocksDB with values in files of their own.
    BlobDb,
    /// LMDB.
    Lmdb,
}

impl Kind {
    /// All of them.
    pub(super) const ALL: [Self; 3] = [Self::RocksDb, Self::BlobDb, Self::Lmdb];

    /// The name on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::RocksDb => "rocksdb",
            Self::BlobDb => "rocksdb-blobdb",
            Self::Lmdb => "lmdb",
        }
    }
}

/// How a rival is set; `docs/benchmarks/rivals.md` gives each option with its reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Configuration {
    /// As in the seeds' harness.
    Seed,
    /// As somebody sets it who knows the store.
    Tuned,
}

impl Configuration {
    const ALL: [Self; 2] = [Self::Seed, Self::Tuned];

    /// The name on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Seed => "seed",
            Self::Tuned => "tuned",
        }
    }
}

/// A rival in one of its configurations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Rival {
    kind: Kind,
    configuration: Configuration,
}

impl Rival {
    /// What two names stand for: without a configuration all of them, nothing if a name is wrong.
    pub(super) fn named(kind: &str, configuration: &str) -> Vec<Self> {
        let Some(kind) = Kind::ALL.into_iter().find(|one| one.name() == kind) else {
            return Vec::new();
        };
        let is_meant = |one: &Configuration| ["", one.name()].contains(&configuration);
        let meant = Configuration::ALL.into_iter().filter(is_meant);
        meant.map(|configuration| Self { kind, configuration }).collect()
    }

    /// The store and its configuration, apart.
    pub(super) fn parts(self) -> (&'static str, &'static str) {
        (self.kind.name(), self.configuration.name())
    }

    /// The name as it appears in the output.
    pub(super) fn name(self) -> String {
        format!("{}:{}", self.kind.name(), self.configuration.name())
    }

    /// The configuration whose load leaves what this one's would. LMDB's do not shape its tree, and `seed` only
    /// lengthens the file by a hole when it opens it.
    pub(super) fn with_same_files(self) -> Self {
        match self.kind {
            Kind::Lmdb => Self { configuration: Configuration::Tuned, ..self },
            Kind::RocksDb | Kind::BlobDb => self,
        }
    }

    /// An error if this program does not have it.
    pub(super) fn check_built(self) -> Result<()> {
        ensure!(
            cfg!(rivals),
            "{} is not in this program: build it with `--features rivals-system` (RocksDB of the \
             system, a minute) or by `bench/build-with-rivals` (the newest, ten minutes)",
            self.name()
        );
        Ok(())
    }
}

#[cfg(rivals)]
impl Rival {
    /// The version of the store.
    pub(super) fn version(self) -> String {
        match self.kind {
            Kind::RocksDb | Kind::BlobDb => super::rocksdb::VERSION.into(),
            Kind::Lmdb => super::lmdb::version(),
        }
    }

    /// Opens it in `dir`, which it makes if need be.
    pub(super) fn open(self, dir: &Path) -> Result<Box<dyn Store>> {
        use super::lmdb::Lmdb;
        use super::rocksdb::RocksDb;

        std::fs::create_dir_all(dir)?;
        Ok(match self.kind {
            Kind::RocksDb => Box::new(RocksDb::open(dir, self.configuration, false)?),
            Kind::BlobDb => Box::new(RocksDb::open(dir, self.configuration, true)?),
            Kind::Lmdb => Box::new(Lmdb::open(dir, self.configuration)?),
        })
    }
}

#[cfg(not(rivals))]
impl Rival {
    /// There is no store, and no version.
    pub(super) fn version(self) -> String {
        "none".into()
    }

    /// Refuses.
    pub(super) fn open(self, _dir: &Path) -> Result<Box<dyn Store>> {
        self.check_built()?;
        anyhow::bail!("{} cannot be opened", self.name())
    }
}

#[cfg(all(test, not(rivals)))]
mod tests {
    use super::*;

    #[test]
    fn a_rival_that_is_not_built_in_is_refused_and_not_pretended() {
        for kind in Kind::ALL {
            for rival in Rival::named(kind.name(), "") {
                let error = rival.check_built().expect_err("refused").to_string();
                assert!(error.starts_with(&rival.name()), "{error}");
                assert!(error.contains("--features rivals-system"), "{error}");
                assert!(error.contains("bench/build-with-rivals"), "{error}");
                assert!(rival.open(Path::new("nowhere")).is_err());
            }
        }
    }
}
