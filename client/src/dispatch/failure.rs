//! [`Failure`]: what an attempt that failed means for the next one.
//!
//! Invariants: only what is surely known makes a write retryable: it was refused (`not_applied`, a
//! routing error), or no server has begun it. A broken connection is no refusal, whatever its code.

use std::error::Error as _;
use std::time::Duration;

use tonic::Status;
use vmemkv_proto::{ApiError, ErrorKind, peer, v1};
use vmemkv_secure::NotSent;

use crate::error::{Error, Outcome};
use crate::retry::Cause;

/// An attempt that failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    error: Error,
    /// Why another attempt may do better; none: it would not.
    cause: Option<Cause>,
}

impl Failure {
    /// Of a call, from its status.
    pub(crate) fn of_status(status: &Status, write: bool) -> Self {
        let mut api = ApiError::from(status);
        if status.source().is_none() {
            // Whoever cancels does not listen any more. To us an older router's transport says so when
            // the time that we gave it is up, unless its service has been faster to say it.
            if api.kind == ErrorKind::Cancelled {
                api.kind = ErrorKind::DeadlineExceeded;
            }
            let Self { error, cause } = Self::of_answer(api, write);
            let id = status.metadata().get("x-request-id").and_then(|id| id.to_str().ok());
            return Self { error: error.with_request_id(id), cause };
        }
        // Not what the server said, but what became of the connection.
        api.kind = ErrorKind::Unavailable;
        api.message = peer::told(status);
        if causes(status).any(never_begun) {
            return Self::not_sent(Error::new(api, Outcome::NotApplied));
        }
        let outcome = if write { Outcome::Unknown } else { Outcome::NotApplied };
        Self { error: Error::new(api, outcome), cause: Some(Cause::Transport) }
    }

    /// Of one operation, from a batch's results.
    pub(crate) fn of_wire(wire: &v1::Error, write: bool) -> Self {
        Self::of_answer(ApiError::from(wire.clone()), write)
    }

    /// Of a request that was never sent.
    pub(crate) fn not_sent(error: Error) -> Self {
        let cause = match error.kind() {
            ErrorKind::Unavailable => Some(Cause::Connect),
            _ => None,
        };
        Self { error: error.with_outcome(Outcome::NotApplied), cause }
    }

    /// Of a server that answered and did not do what it was asked for: it lags.
    pub(crate) fn of_lag(message: &str) -> Self {
        let error = Error::refused(ErrorKind::Unavailable, message);
        Self { error, cause: Some(Cause::Routing) }
    }

    /// The same for a request of which a part had been answered: the rest may have been begun.
    pub(crate) fn half_way(self, write: bool) -> Self {
        if !write || self.error.is_unknown() {
            return self;
        }
        let mut api = self.error.api().clone();
        // Whoever it is passed on to would take these for a refusal, marked or not.
        if api.routing.take().is_some() || refuses(api.kind) {
            api.message = format!("the answers ended half way: {api}");
            api.kind = ErrorKind::Unavailable;
        }
        let error = Error::new(api, Outcome::Unknown).with_request_id(self.error.request_id());
        Self { error, cause: self.cause }
    }

    /// Of a read to which the server has said nothing for a while.
    pub(crate) fn silence(what: &str) -> Self {
        let silent = Status::from_error(format!("{what}: no answer").into());
        Self { cause: Some(Cause::Silence), ..Self::of_status(&silent, false) }
    }

    /// Of a call that ran out of time while its answer was awaited.
    pub(crate) fn timed_out(what: &str, write: bool) -> Self {
        let message = format!("{what}: no answer within the deadline");
        Self::of_answer(ApiError::new(ErrorKind::DeadlineExceeded, message), write)
    }

    /// What a server answered.
    fn of_answer(mut api: ApiError, write: bool) -> Self {
        if api.routing.is_some() {
            // Whoever asked has done nothing wrong. Seen only if no attempt finds the owner in time.
            api.kind = ErrorKind::Unavailable;
            api.not_applied = true;
        }
        // The token of a stream was taken away, and the stream cut off: what it has asked for may be done, and
        // the next attempt may show a new token.
        let is_cut = api.kind == ErrorKind::Unauthenticated && api.retry_after_ms.is_some();
        let refused = api.not_applied || api.routing.is_some() || (refuses(api.kind) && !is_cut);
        let cause = match api.kind {
            _ if api.routing.is_some() => Some(Cause::Routing),
            ErrorKind::Unavailable => Some(Cause::Unavailable),
            _ if is_cut => Some(Cause::Unavailable),
            ErrorKind::ResourceExhausted if api.retry_after_ms.is_some() => Some(Cause::Exhausted),
            _ => None,
        };
        let outcome = if write && !refused { Outcome::Unknown } else { Outcome::NotApplied };
        Self { error: Error::new(api, outcome), cause }
    }

    /// Why another attempt may do better.
    pub(crate) fn cause(&self) -> Option<Cause> {
        self.cause
    }

    /// Whether another attempt is allowed.
    pub(crate) fn may_retry(&self, write: bool) -> bool {
        self.cause.is_some() && !(write && self.error.is_unknown())
    }

    /// Whether the server did nothing since it takes no request id of this client: it is too old, or their clocks are apart.
    /// Of many errors in an answer only the first have a text; if another was meant, the attempt without an id meets it again.
    pub(crate) fn refuses_request_id(&self) -> bool {
        let message = self.error.message();
        self.error.kind() == ErrorKind::Unimplemented
            && !self.error.is_unknown()
            && (message.is_empty() || message.contains("request_id"))
    }

    /// Whether the connection is of no use any more.
    pub(crate) fn is_broken(&self) -> bool {
        matches!(self.cause, Some(Cause::Transport | Cause::Connect | Cause::Silence))
    }

    /// Where the request belongs, if the server said so.
    pub(crate) fn routing(&self) -> Option<&v1::RoutingError> {
        self.error.api().routing.as_ref()
    }

    /// How long the server asked to wait.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        self.error.retry_after()
    }

    pub(crate) fn error(&self) -> &Error {
        &self.error
    }

    pub(crate) fn into_error(self) -> Error {
        self.error
    }
}

/// Kinds that are refusals by what they mean, from whoever they come.
fn refuses(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::InvalidArgument
            | ErrorKind::NotFound
            | ErrorKind::AlreadyExists
            | ErrorKind::PermissionDenied
            | ErrorKind::FailedPrecondition
            | ErrorKind::OutOfRange
            | ErrorKind::Unimplemented
            | ErrorKind::Unauthenticated
    )
}

/// What a status comes from, and what that comes from.
fn causes(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    let mut next = status.source();
    std::iter::from_fn(move || {
        let cause = next?;
        next = cause.source();
        Some(cause)
    })
}

/// Whether no server has begun the request: the connection closed while the request waited to be sent;
/// or the server refused to look at it, as one does that shuts down (RFC 9113, 8.7).
fn never_begun(cause: &(dyn std::error::Error + 'static)) -> bool {
    if let Some(error) = cause.downcast_ref::<h2::Error>() {
        // A GOAWAY fails only the requests that came after the last one that it vouches for.
        let refused = error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM);
        return error.is_remote() && (refused || error.is_go_away());
    }
    cause.is::<NotSent>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(failure: &Failure) -> (bool, Outcome) {
        (failure.may_retry(true), failure.error().outcome())
    }

    #[test]
    fn only_sure_refusals_of_writes_are_retried() {
        let unavailable = ApiError::new(ErrorKind::Unavailable, "");
        let failure = Failure::of_status(&unavailable.to_status(), true);
        assert_eq!(outcome(&failure), (false, Outcome::Unknown));
        let failure = Failure::of_status(&unavailable.with_not_applied().to_status(), true);
        assert_eq!(outcome(&failure), (true, Outcome::NotApplied));
        let routing = v1::RoutingError::default();
        let failure = Failure::of_status(&ApiError::misrouted("", routing).to_status(), true);
        assert_eq!(outcome(&failure), (true, Outcome::NotApplied));
        assert_eq!(failure.error().kind(), ErrorKind::Unavailable);
        let full = ApiError::new(ErrorKind::ResourceExhausted, "").with_not_applied();
        let failure = Failure::of_status(&full.clone().to_status(), true);
        assert_eq!(outcome(&failure), (false, Outcome::NotApplied));
        let failure = Failure::of_status(&full.with_retry_after_ms(5).to_status(), true);
        assert_eq!(outcome(&failure), (true, Outcome::NotApplied));
        let failure = Failure::of_status(&Status::invalid_argument("key"), true);
        assert_eq!(outcome(&failure), (false, Outcome::NotApplied));
        let failure = Failure::timed_out("put", true);
        assert_eq!(outcome(&failure), (false, Outcome::Unknown));
    }

    #[test]
    fn a_broken_connection_is_no_refusal() {
        let broken = Status::from_error("reset by peer".into());
        let failure = Failure::of_status(&broken, true);
        assert_eq!(outcome(&failure), (false, Outcome::Unknown));
        assert!(failure.is_broken());
        assert!(Failure::of_status(&broken, false).may_retry(false));
    }

    /// A put that goes with others is under way when the token of their stream is taken away.
    #[test]
    fn a_stream_that_is_cut_off_is_no_refusal() {
        let unknown = ApiError::new(ErrorKind::Unauthenticated, "");
        let cut = unknown.clone().with_retry_after_ms(100).to_status();
        assert_eq!(outcome(&Failure::of_status(&cut, true)), (false, Outcome::Unknown));
        assert!(Failure::of_status(&cut, false).may_retry(false), "there may be a new one");
        let unknown = unknown.to_status();
        assert_eq!(outcome(&Failure::of_status(&unknown, true)), (false, Outcome::NotApplied));
        assert!(!Failure::of_status(&unknown, false).may_retry(false));
    }

    #[test]
    fn a_deadline_that_passes_at_the_other_side_is_one() {
        let failure = Failure::of_status(&Status::cancelled("Timeout expired"), true);
        assert_eq!(failure.error().kind(), ErrorKind::DeadlineExceeded);
        assert_eq!(outcome(&failure), (false, Outcome::Unknown));
    }

    #[test]
    fn an_answer_says_by_what_logs_know_the_call() {
        let mut status = Status::internal("");
        assert_eq!(Failure::of_status(&status, true).error().request_id(), None);
        status.metadata_mut().insert("x-request-id", "order-4711".parse().unwrap());
        let error = Failure::of_status(&status, true).into_error().context("put");
        assert_eq!(error.request_id(), Some("order-4711"));
    }

    #[test]
    fn reads_change_nothing() {
        let failure = Failure::of_status(&Status::unavailable(""), false);
        assert!(failure.may_retry(false));
        assert_eq!(failure.error().outcome(), Outcome::NotApplied);
        assert!(!Failure::of_status(&Status::data_loss(""), false).may_retry(false));
    }
}
