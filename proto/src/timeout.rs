//! How long a caller waits: its `grpc-timeout` ("gRPC over HTTP2", Requests), and how long a router may retry for it.
//!
//! Invariant: what cannot be read is no timeout.

use std::time::Duration;

use tonic::Request;
use tonic::codegen::http::HeaderMap;

use crate::{ApiError, ErrorKind};

const MOST_DIGITS: usize = 8;
const RETRY_HEADER: &str = "vmemkv-retry-ms";

/// The timeout that the headers of a call name, counted from its arrival.
pub fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let header = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = header.split_at_checked(header.len().checked_sub(1)?)?;
    if digits.len() > MOST_DIGITS || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(count * 3600)),
        "M" => Some(Duration::from_secs(count * 60)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// Asks a router to retry an operation of a batch for at most this long, since the results behind it wait.
pub fn limit_retries<T>(request: &mut Request<T>, time: Duration) {
    let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    request.metadata_mut().insert(RETRY_HEADER, time_ms.into());
}

/// What a caller has [asked for](limit_retries).
pub fn retry_limit_of<T>(request: &Request<T>) -> Option<Duration> {
    request.metadata().get(RETRY_HEADER)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

/// What a caller hears, if it still listens, once its time is up.
pub fn deadline_exceeded() -> ApiError {
    ApiError::new(ErrorKind::DeadlineExceeded, "the deadline of the call has passed")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(header: &str) -> Option<Duration> {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-timeout", header.as_bytes().try_into().unwrap());
        timeout_of(&headers)
    }

    #[test]
    fn timeouts_are_read_as_the_protocol_has_them() {
        assert_eq!(read("1H"), Some(Duration::from_secs(3600)));
        assert_eq!(read("2M"), Some(Duration::from_secs(120)));
        assert_eq!(read("3S"), Some(Duration::from_secs(3)));
        assert_eq!(read("4m"), Some(Duration::from_millis(4)));
        assert_eq!(read("5u"), Some(Duration::from_micros(5)));
        assert_eq!(read("99999999n"), Some(Duration::from_nanos(99_999_999)));
        for wrong in ["", "m", "1", "1s", "-1m", "+1m", "123456789m", "1.5S", "1\u{e9}"] {
            assert_eq!(read(wrong), None, "{wrong:?}");
        }
        assert_eq!(timeout_of(&HeaderMap::new()), None);
    }
}
