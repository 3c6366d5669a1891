//! Stores by their names on the command line and in the output.
//!
//! Invariant: a name in the output is one that the command line takes.

use std::path::Path;
use std::str::FromStr;

use anyhow::Result;

use super::Store;
use super::rival::{Kind, Rival};
use super::vmemkv::{Variant, VmemkvStore};

/// One store in one configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StoreName {
    /// Ours.
    Vmemkv(Variant),
    /// Another.
    Rival(Rival),
}

impl FromStr for StoreName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse::<StoreChoice>()?.stores() {
            [store] => Ok(*store),
            _ => Err(format!("{text} has two configurations: name one")),
        }
    }
}

impl StoreName {
    /// The name as it appears in the output.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Vmemkv(Variant::Inline) => "vmemkv".into(),
            Self::Vmemkv(variant) => format!("vmemkv:{}", variant.name()),
            Self::Rival(rival) => rival.name(),
        }
    }

    /// The store and its configuration, apart.
    pub(crate) fn parts(self) -> (&'static str, &'static str) {
        match self {
            Self::Vmemkv(variant) => ("vmemkv", variant.name()),
            Self::Rival(rival) => rival.parts(),
        }
    }

    /// The version of the store.
    pub(crate) fn version(self) -> String {
        match self {
            // All packages of the workspace have one version.
            Self::Vmemkv(_) => env!("CARGO_PKG_VERSION").into(),
            Self::Rival(rival) => rival.version(),
        }
    }

    /// The one whose load stands for that of all stores with the same files; most stand for themselves.
    pub(crate) fn with_same_files(self) -> Self {
        match self {
            Self::Vmemkv(_) => self,
            Self::Rival(rival) => Self::Rival(rival.with_same_files()),
        }
    }

    /// An error for a store that this program does not have.
    pub(crate) fn check_built(self) -> Result<()> {
        match self {
            Self::Vmemkv(_) => Ok(()),
            Self::Rival(rival) => rival.check_built(),
        }
    }

    /// Opens the store in `dir`, which it makes if need be.
    pub(crate) fn open(self, dir: &Path) -> Result<Box<dyn Store>> {
        match self {
            Self::Vmemkv(variant) => Ok(Box::new(VmemkvStore::open(dir, variant.options())?)),
            Self::Rival(rival) => rival.open(dir),
        }
    }
}

/// What one name on the command line stands for: a store, or a rival in each of its configurations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StoreChoice(Vec<StoreName>);

impl StoreChoice {
    /// The stores, at least one.
    pub(crate) fn stores(&self) -> &[StoreName] {
        &self.0
    }
}

impl FromStr for StoreChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, configuration) = text.split_once(':').unwrap_or((text, ""));
        if name == "vmemkv" {
            return Ok(Self(vec![StoreName::Vmemkv(configuration.parse()?)]));
        }
        let rivals = Rival::named(name, configuration);
        if rivals.is_empty() {
            let variants = Variant::ALL.map(Variant::name).join("|");
            let rivals = Kind::ALL.map(|kind| format!("{}[:seed|tuned]", kind.name())).join(", ");
            return Err(format!("the stores are vmemkv[:{variants}], {rivals}"));
        }
        Ok(Self(rivals.into_iter().map(StoreName::Rival).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Result<Vec<String>, String> {
        let choice: StoreChoice = text.parse()?;
        Ok(choice.stores().iter().map(|store| store.name()).collect())
    }

    #[test]
    fn names_and_variants() {
        assert_eq!(names("vmemkv"), Ok(vec!["vmemkv".into()]));
        assert_eq!(names("vmemkv:inline"), Ok(vec!["vmemkv".into()]));
        assert_eq!(names("vmemkv:pinseq"), Ok(vec!["vmemkv:pinseq".into()]));
        assert_eq!(names("rocksdb:tuned"), Ok(vec!["rocksdb:tuned".into()]));
        for wrong in ["vmemkv:other", "leveldb", "rocksdb:other", "lmdb:inline", ""] {
            assert!(names(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_rival_without_a_configuration_is_both() {
        for kind in Kind::ALL.map(Kind::name) {
            let both = vec![format!("{kind}:seed"), format!("{kind}:tuned")];
            assert_eq!(names(kind), Ok(both.clone()));
            assert!(kind.parse::<StoreName>().is_err());
            for one in both {
                assert_eq!(one.parse().map(StoreName::name), Ok(one));
            }
        }
    }
}
