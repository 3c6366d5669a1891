//! What of a measured store counts, and how two stores compare.
//!
//! Invariants: a store that failed, or did not hold what it should, has no figures; a rate is
//! above 0.

use crate::compare::Ratio;
use crate::output::CellResult;
use crate::results::MeasuredStore;

/// From this factor on a store is faster than another, or needs less than another.
const GAIN: f64 = 1.05;

/// A store that counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figures<'a> {
    /// The store.
    pub(crate) store: &'a MeasuredStore,
    /// Operations a second, the median.
    pub(crate) rate: f64,
}

/// How much faster one store is than another.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Odds {
    /// Of the medians.
    pub(super) ratio: f64,
    /// Both ends of the 95 % interval; a single round has none.
    pub(super) interval: Option<(f64, f64)>,
}

impl Odds {
    /// Whether the rounds leave it open which of the two is faster.
    pub(super) fn are_open(self) -> bool {
        self.interval.is_some_and(|(low, high)| (low..=high).contains(&1.0))
    }
}

impl<'a> Figures<'a> {
    /// Of a store, if it counts.
    pub(super) fn of(store: &'a MeasuredStore) -> Option<Self> {
        let rate = store.ops_per_s.filter(|&rate| store.is_sound() && rate > 0.0)?;
        Some(Self { store, rate })
    }

    /// The ratio to another store.
    pub(super) fn against(self, other: Figures<'_>) -> Odds {
        match Ratio::new(&self.store.rounds, &other.store.rounds) {
            Some(ratio) => Odds { ratio: ratio.value, interval: Some((ratio.low, ratio.high)) },
            None => Odds { ratio: self.rate / other.rate, interval: None },
        }
    }

    /// Whether it is more than 5 % faster than another, and faster in each round.
    pub(super) fn beats(self, other: Figures<'_>) -> bool {
        let mut rounds = self.store.rounds.iter().zip(&other.store.rounds);
        self.rate > GAIN * other.rate && rounds.all(|(ours, theirs)| ours > theirs)
    }

    /// Its fastest round over its slowest.
    pub(super) fn spread(self) -> f64 {
        let rounds = &self.store.rounds;
        let fastest = rounds.iter().copied().fold(self.rate, f64::max);
        fastest / rounds.iter().copied().fold(self.rate, f64::min)
    }

    /// What an operation of the median round took of something; none if the round was not kept.
    pub(super) fn per_operation(self, something: fn(&CellResult) -> f64) -> Option<f64> {
        let round = self.store.median_round.as_ref()?;
        (round.operations > 0).then(|| something(round) / round.operations as f64)
    }

    /// Whether an operation took more than 5 % less of something than one of another store.
    pub(super) fn takes_less(self, other: Figures<'_>, something: fn(&CellResult) -> f64) -> bool {
        let both = self.per_operation(something).zip(other.per_operation(something));
        both.is_some_and(|(ours, theirs)| GAIN * ours < theirs)
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_cells::{store, used};
    use super::*;

    #[test]
    fn what_failed_has_no_figures() {
        let sound = store("lmdb:seed", &[1.0, 2.0, 3.0]);
        assert_eq!(Figures::of(&sound).map(|one| one.rate), Some(2.0));
        let failure = Some("killed".to_owned());
        assert!(Figures::of(&MeasuredStore { failure, ..sound.clone() }).is_none());
        assert!(Figures::of(&MeasuredStore { verified: false, ..sound.clone() }).is_none());
        assert!(Figures::of(&MeasuredStore { ops_per_s: Some(0.0), ..sound.clone() }).is_none());
        assert!(Figures::of(&MeasuredStore { ops_per_s: None, ..sound }).is_none());
    }

    #[test]
    fn a_single_round_has_a_ratio_without_an_interval() {
        let (fast, slow) = (store("vmemkv:inline", &[30.0]), store("lmdb:seed", &[20.0]));
        let fast = Figures::of(&fast).expect("fast");
        let odds = fast.against(Figures::of(&slow).expect("slow"));
        assert_eq!(odds, Odds { ratio: 1.5, interval: None });
        assert!(!odds.are_open());
    }

    #[test]
    fn faster_is_faster_in_each_round() {
        let stores = [[110.0, 112.0, 111.0], [100.0, 101.0, 99.0], [100.0, 120.0, 99.0]];
        let stores = stores.map(|rounds| store("vmemkv:inline", &rounds));
        let [fast, slow, wild] = stores.each_ref().map(|one| Figures::of(one).expect("counts"));
        assert!(fast.beats(slow) && !slow.beats(fast));
        assert!(!fast.beats(wild), "one round of it was faster");
        assert!(slow.spread() < 1.03 && wild.spread() > 1.2);
    }

    #[test]
    fn what_an_operation_takes() {
        let frugal = used(store("vmemkv:inline", &[1.0]), 1.0, 0, 0);
        let greedy = used(store("lmdb:seed", &[1.0]), 1.06, 0, 0);
        let unknown = store("leanstore:default", &[1.0]);
        let [frugal, greedy, unknown] =
            [&frugal, &greedy, &unknown].map(|one| Figures::of(one).expect("counts"));
        assert_eq!(frugal.per_operation(|round| round.cpu_s), Some(0.01));
        assert!(frugal.takes_less(greedy, |round| round.cpu_s));
        assert!(!greedy.takes_less(frugal, |round| round.cpu_s));
        assert!(!frugal.takes_less(unknown, |round| round.cpu_s));
        assert!(!frugal.takes_less(greedy, |round| round.device_reads as f64), "none and none");
    }
}
