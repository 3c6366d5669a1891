//! [`Refusals`]: why servers that run are not let in.
//!
//! Invariants: at most [`MAX_NODES`] are kept, whoever calls; one counts only while its server goes on asking.

use std::collections::BTreeMap;
use std::time::Duration;

const MAX_NODES: usize = 1_000;
/// A server whose last registration was lost is refused for a moment, until it has tried an older nonce.
const COUNTS_AFTER: Duration = Duration::from_secs(1);
/// A refused server asks again within 3 s, but each time another router, which may be away.
const COUNTS_FOR: Duration = Duration::from_secs(15);

/// By node. Times are by the router's clock.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<u64, Refused>);

#[derive(Debug)]
struct Refused {
    first: Duration,
    last: Duration,
    reason: String,
}

impl Refused {
    fn is_recent(&self, now: Duration) -> bool {
        now < self.last + COUNTS_FOR
    }

    fn counts(&self, now: Duration) -> bool {
        self.is_recent(now) && self.last >= self.first + COUNTS_AFTER
    }
}

impl Refusals {
    pub(super) fn add(&mut self, node_id: u64, reason: String, now: Duration) {
        self.0.retain(|_, refused| refused.is_recent(now));
        let first = self.0.remove(&node_id).map_or(now, |refused| refused.first);
        if self.0.len() < MAX_NODES {
            self.0.insert(node_id, Refused { first, last: now, reason });
        }
    }

    pub(super) fn forget(&mut self, node_id: u64) {
        self.0.remove(&node_id);
    }

    /// The reasons that count, by node.
    pub(super) fn reasons(&self, now: Duration) -> BTreeMap<u64, String> {
        let counting = self.0.iter().filter(|(_, refused)| refused.counts(now));
        counting.map(|(node_id, refused)| (*node_id, refused.reason.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_counts_only_while_it_is_repeated() {
        let mut refusals = Refusals::default();
        refusals.add(1, "once".into(), Duration::ZERO);
        assert!(refusals.reasons(COUNTS_AFTER).is_empty());
        refusals.add(1, "again".into(), COUNTS_AFTER);
        assert_eq!(refusals.reasons(COUNTS_FOR), BTreeMap::from([(1, "again".to_owned())]));
        assert!(refusals.reasons(COUNTS_AFTER + COUNTS_FOR).is_empty());
    }

    #[test]
    fn they_are_bounded_and_old_ones_make_room() {
        let mut refusals = Refusals::default();
        for node_id in 0..=MAX_NODES as u64 {
            refusals.add(node_id, String::new(), Duration::ZERO);
        }
        assert_eq!(refusals.0.len(), MAX_NODES);
        refusals.add(u64::MAX, String::new(), COUNTS_FOR);
        assert_eq!(refusals.0.len(), 1);
    }
}
