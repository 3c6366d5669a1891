//! [`Seldom`]: a line of the log that strangers can cause.
//!
//! Invariant: it is written at most once in [`APART`], and the next one says how many are missing.

use std::time::{Duration, Instant};

const APART: Duration = Duration::from_millis(100);

/// When the line was last written, and how often it was not since.
pub(crate) struct Seldom {
    said: Option<Instant>,
    unsaid: u64,
}

impl Seldom {
    pub(crate) const NEVER_SAID: Self = Self { said: None, unsaid: 0 };

    /// Whether it may be written now, and how many are missing before it.
    pub(crate) fn at(&mut self, now: Instant) -> Option<u64> {
        if self.said.is_some_and(|said| now < said + APART) {
            self.unsaid += 1;
            return None;
        }
        self.said = Some(now);
        Some(std::mem::take(&mut self.unsaid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_leaves_few_lines_that_count_the_others() {
        let (mut line, began) = (Seldom::NEVER_SAID, Instant::now());
        let said = (0..300).filter_map(|ms| line.at(began + Duration::from_millis(ms)));
        assert_eq!(said.collect::<Vec<_>>(), [0, 99, 99]);
    }
}
