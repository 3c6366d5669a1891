//! [`KeyOrder`]: which writes of a frame wait for which. Pure.
//!
//! A write *follows* the one before it on its key until that has its final result. Invariants: a follower is sent only
//! in one part with the write that it follows, which has no condition, to who [keeps their order](vmemkv_proto::key_order);
//! otherwise it is deferred. Nothing is sent for a key that has failed.

use std::collections::HashMap;

use bytes::Bytes;
use vmemkv_proto::ApiError;

use crate::error::Error;

/// See the module. Operations are named by their index in the frame.
#[derive(Default)]
pub(super) struct KeyOrder {
    /// For each write: the one before it on its key, in its segment. May end early.
    before: Vec<Option<usize>>,
    deferred: Vec<usize>,
    /// With what later writes of each are told.
    failed: HashMap<Bytes, Error>,
}

impl KeyOrder {
    /// Begins a segment with these writes: index, key, whether it has a condition. Answers the first that is beyond it,
    /// since it would follow a condition: a server may refuse one that has not held after it has applied later writes.
    pub(super) fn begin_segment<'a>(
        &mut self,
        writes: impl Iterator<Item = (usize, &'a [u8], bool)>,
    ) -> Option<usize> {
        let mut last = HashMap::with_capacity(writes.size_hint().1.unwrap_or_default());
        for (index, key, has_condition) in writes {
            match last.insert(key, (index, has_condition)) {
                None => {}
                Some((_, true)) => return Some(index),
                Some((before, false)) => {
                    self.before.resize(index, None);
                    self.before.push(Some(before));
                }
            }
        }
        None
    }

    /// The write that this one follows, while those below `settled` have their results.
    pub(super) fn follows(&self, index: usize, settled: usize) -> Option<usize> {
        self.before.get(index).copied().flatten().filter(|before| *before >= settled)
    }

    /// These wait until the first of them is the next to be answered.
    pub(super) fn defer(&mut self, followers: impl IntoIterator<Item = usize>) {
        self.deferred.extend(followers);
    }

    /// All that were deferred, ascending.
    pub(super) fn take_deferred(&mut self) -> Vec<usize> {
        self.deferred.sort_unstable();
        std::mem::take(&mut self.deferred)
    }

    /// A valid write has this error as its final result.
    pub(super) fn note_failure(&mut self, key: &Bytes, has_condition: bool, error: &Error) {
        let told = if error.is_unknown() {
            let message = "an earlier write of this key in the frame has an unknown outcome";
            ApiError::unavailable(message, 0).into()
        } else if has_condition {
            return;
        } else {
            error.clone()
        };
        self.failed.entry(key.clone()).or_insert(told);
    }

    /// Why a key takes no more writes.
    pub(super) fn failure_of(&self, key: &[u8]) -> Option<&Error> {
        self.failed.get(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_ends_where_a_write_would_follow_a_condition() {
        let writes =
            [("a", false), ("b", true), ("a", false), ("a", true), ("b", false), ("a", false)];
        let from = |begin| {
            let all = writes.iter().enumerate().skip(begin);
            all.map(|(index, (key, has_condition))| (index, key.as_bytes(), *has_condition))
        };
        let mut order = KeyOrder::default();
        assert_eq!(order.begin_segment(from(0)), Some(4));
        assert_eq!(
            [0, 1, 2, 3].map(|index| order.follows(index, 0)),
            [None, None, Some(0), Some(2)]
        );
        assert_eq!([2, 3].map(|index| order.follows(index, 2)), [None, Some(2)]);
        assert_eq!(order.begin_segment(from(4)), None);
        assert_eq!([4, 5].map(|index| order.follows(index, 4)), [None, None]);
    }
}
