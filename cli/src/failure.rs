//! Why a command failed: one line for people, one object for scripts, one exit status.
//!
//! Invariants: the exit status is 1 (failed), 2 (wrong use) or 3 (not found); a message is one line
//! and says what to do where that is known; a pipe whose reader has gone is no failure.

use std::fmt;
use std::io;

use tonic::Code;
use vmemkv_proto::ApiError;
use vmemkv_proto::v1::RoutingError;
use vmemkv_proto::v1::routing_error::Kind;

/// The result of a command.
pub type Result<T = ()> = std::result::Result<T, Failure>;

/// Exit status: the command did what it was asked.
pub const EXIT_DONE: u8 = 0;
/// Exit status: it failed.
pub const EXIT_FAILED: u8 = 1;
/// Exit status: it was called wrongly; nothing was done.
pub const EXIT_USAGE: u8 = 2;
/// Exit status: the key does not exist.
pub const EXIT_NOT_FOUND: u8 = 3;

const NO_ROUTER: &str =
    "what answers there does not know this call: --addr is a router's gRPC port (7400)";
const ANY_KEY: &str = "a server answers for its own keys only: give a router as --addr (7400)";
const OTHER_PORT: &str = "what answers there does not speak gRPC: --addr is a router's or server's \
                          gRPC port (7400, 7410), not its HTTP port (7401, 7411)";

/// Why a command ended without success.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    exit: u8,
    code: String,
    message: String,
    hint: Option<String>,
    operation_id: Option<u64>,
    request_id: Option<String>,
}

impl Failure {
    fn new(exit: u8, code: &str, message: impl Into<String>) -> Self {
        let message = one_line(&message.into());
        let code = code.to_owned();
        Self { exit, code, message, hint: None, operation_id: None, request_id: None }
    }

    /// The command could not do its work.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(EXIT_FAILED, "FAILED", message)
    }

    /// What the command waited for did not come in time.
    pub fn timed_out(message: impl Into<String>) -> Self {
        Self::new(EXIT_FAILED, "TIMEOUT", message)
    }

    /// The command was called wrongly.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(EXIT_USAGE, "USAGE", message)
    }

    /// There is no such key.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(EXIT_NOT_FOUND, "NOT_FOUND", message)
    }

    /// Something cannot be read or written; `action` is a verb with its object.
    pub fn io(action: impl fmt::Display, error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::broken_pipe();
        }
        Self::failed(format!("cannot {action}: {error}"))
    }

    /// The reader of our output has gone: ends the command without a word.
    pub fn broken_pipe() -> Self {
        Self::new(EXIT_DONE, "BROKEN_PIPE", "")
    }

    /// What was being done when it failed, in front of the message.
    #[must_use]
    pub fn while_doing(mut self, what: impl fmt::Display) -> Self {
        if self.exit != EXIT_DONE {
            self.message = format!("{what}: {}", self.message);
        }
        self
    }

    /// What else is to be known, behind the message.
    #[must_use]
    pub fn and_also(mut self, what: impl fmt::Display) -> Self {
        if self.exit != EXIT_DONE {
            self.message = format!("{}; {what}", self.message);
        }
        self
    }

    /// What to do about it.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(one_line(&hint.into()));
        self
    }

    /// What to do then, behind what mends the cause.
    #[must_use]
    pub fn and_hint(mut self, hint: impl Into<String>) -> Self {
        let first = self.hint.take().map(|first| first + "; ").unwrap_or_default();
        self.with_hint(first + &hint.into())
    }

    /// The operation that it is about, which scripts may want to follow.
    #[must_use]
    pub fn of_operation(mut self, operation_id: u64) -> Self {
        self.operation_id = Some(operation_id);
        self
    }

    /// By what the logs of the service know the call that failed, for scripts.
    #[must_use]
    pub fn of_request(mut self, request_id: Option<&str>) -> Self {
        self.request_id = request_id.map(str::to_owned);
        self
    }

    /// What to do about it, if that is so.
    #[must_use]
    pub fn with_hint_if(self, is_so: bool, hint: &str) -> Self {
        if is_so { self.with_hint(hint) } else { self }
    }

    /// The status of the process.
    pub fn exit(&self) -> u8 {
        self.exit
    }

    /// The gRPC code's name, or FAILED, TIMEOUT, USAGE, NOT_FOUND.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// What has happened, without the hint.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Whether the reader of our output has gone.
    pub fn is_broken_pipe(&self) -> bool {
        self.exit == EXIT_DONE
    }

    /// The line for people.
    pub fn to_text(&self) -> String {
        match &self.hint {
            Some(hint) => format!("error: {}; {hint}", self.message),
            None => format!("error: {}", self.message),
        }
    }

    /// The object for scripts, on one line.
    pub fn to_json(&self) -> String {
        let mut error = serde_json::json!({ "code": self.code, "message": self.message });
        if let Some(hint) = &self.hint {
            error["hint"] = hint.as_str().into();
        }
        if let Some(operation_id) = self.operation_id {
            error["operation_id"] = operation_id.into();
        }
        if let Some(request_id) = &self.request_id {
            error["request_id"] = request_id.as_str().into();
        }
        serde_json::json!({ "error": error, "exit": self.exit }).to_string()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_text())
    }
}

impl std::error::Error for Failure {}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let failure = Self::new(EXIT_FAILED, error.kind.name(), error.to_string());
        let hint = match error.kind.code() {
            // What tonic makes of an answer that is no gRPC.
            _ if error.message.starts_with("grpc-status header missing") => OTHER_PORT,
            // One that knows the call, and has not built it, says so.
            Code::Unimplemented if error.message.is_empty() => NO_ROUTER,
            _ if is_elsewhere(&error) => ANY_KEY,
            Code::Unavailable => "`vmemkv status` says what is not ready; retry in a moment",
            Code::DeadlineExceeded if error.not_applied => {
                "nothing was changed; `vmemkv status` says if a server is missing, else raise --timeout"
            }
            Code::DeadlineExceeded => {
                "raise --timeout; whether a write was stored is unknown, so read it back"
            }
            Code::ResourceExhausted if error.message.contains("operations a second") => {
                "slow down, or raise `operations_per_s` of that token or prefix"
            }
            Code::ResourceExhausted => {
                "`vmemkv node stats` shows disk and memory; free some, or retry later"
            }
            Code::DataLoss => "`vmemkv node verify` lists all that is damaged",
            Code::Unauthenticated if error.message.contains("certificate") => {
                "give --cert and --key"
            }
            Code::Unauthenticated if error.message.contains("not known") => {
                "it is mistyped or revoked: check VMEMKV_TOKEN or --token, or ask for a new one"
            }
            Code::Unauthenticated => {
                "set VMEMKV_TOKEN, or give --token; whoever runs the service has one for you"
            }
            Code::PermissionDenied => "whoever runs the service can give your token more rights",
            _ => return failure,
        };
        failure.with_hint(hint)
    }
}

impl From<tonic::Status> for Failure {
    fn from(status: tonic::Status) -> Self {
        let id = status.metadata().get("x-request-id").and_then(|id| id.to_str().ok());
        Self::from(ApiError::from(&status)).of_request(id)
    }
}

/// Whether a server was asked for keys that another one has. A router does not ask that server.
fn is_elsewhere(error: &ApiError) -> bool {
    let kind = error.routing.as_ref().map(RoutingError::kind);
    matches!(kind, Some(Kind::WrongShard | Kind::WrongNode))
}

/// Line breaks and other control characters would break the one line of an error.
fn one_line(text: &str) -> String {
    text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use vmemkv_proto::ErrorKind;

    use super::*;

    #[test]
    fn a_failure_is_one_line_for_people_and_one_object_for_scripts() {
        let failure = Failure::failed("two\nlines").with_hint("do this");
        assert_eq!(failure.to_text(), "error: two lines; do this");
        let json: serde_json::Value = serde_json::from_str(&failure.to_json()).unwrap();
        assert_eq!(json["error"]["message"], "two lines");
        assert_eq!(json["error"]["hint"], "do this");
        assert_eq!(json["exit"], 1);
        assert!(json["error"].get("operation_id").is_none());
        let failure = failure.of_operation(7).and_hint("then that");
        assert_eq!(failure.to_text(), "error: two lines; do this; then that");
        let json: serde_json::Value = serde_json::from_str(&failure.to_json()).unwrap();
        assert_eq!(json["error"]["operation_id"], 7);
    }

    #[test]
    fn errors_of_the_service_keep_their_code() {
        let failure = Failure::from(ApiError::new(ErrorKind::Unimplemented, "ttl"));
        assert_eq!(failure.code(), "UNIMPLEMENTED");
        assert_eq!(failure.exit(), EXIT_FAILED);
        assert_eq!(failure.to_text(), "error: UNIMPLEMENTED: ttl");
    }

    #[test]
    fn scripts_learn_by_what_the_logs_know_a_call() {
        let mut status = tonic::Status::internal("");
        status.metadata_mut().insert("x-request-id", "order-4711".parse().unwrap());
        let json: serde_json::Value =
            serde_json::from_str(&Failure::from(status).to_json()).unwrap();
        assert_eq!(json["error"]["request_id"], "order-4711");
    }

    #[test]
    fn a_call_that_nobody_knows_there_asks_for_a_router() {
        let failure = Failure::from(tonic::Status::unimplemented(""));
        assert!(failure.to_text().contains("7400"), "{failure}");
    }

    #[test]
    fn a_server_that_has_other_keys_sends_to_a_router() {
        let told = |kind: Kind| {
            let routing = RoutingError { kind: kind as i32, ..Default::default() };
            Failure::from(ApiError::misrouted("no", routing)).to_text()
        };
        assert!(told(Kind::WrongShard).contains("7400"), "{}", told(Kind::WrongShard));
        assert!(!told(Kind::NotServing).contains("7400"));
    }

    #[test]
    fn a_rate_is_not_mended_by_more_disk() {
        let pace = vmemkv_secure::Pace::new("it".into(), std::num::NonZeroU32::MIN);
        let _an_hour = pace.frame(3600);
        let refused = Failure::from(pace.call().err().unwrap());
        assert!(refused.to_text().contains("operations_per_s"), "{refused}");
    }

    #[test]
    fn a_broken_pipe_is_no_failure() {
        let failure = Failure::io("write", &io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(failure.is_broken_pipe());
        assert_eq!(failure.exit(), EXIT_DONE);
    }
}
