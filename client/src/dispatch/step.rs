//! [`Step`]: how long one result of a frame is waited for.

use std::time::Duration;

/// How long one result of a frame is waited for; a [`Duration`] is one that retries to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// All attempts end by then.
    pub whole: Duration,
    /// No further attempt is waited for beyond this; one that is under way goes on.
    pub retries: Duration,
}

impl From<Duration> for Step {
    fn from(whole: Duration) -> Self {
        Self { whole, retries: whole }
    }
}
