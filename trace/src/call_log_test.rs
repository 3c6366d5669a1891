//! Tests of the way of a call's id through a process, and of what counts as slow.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::FutureExt as _;
use http::{HeaderMap, Request, Response};
use http_body::{Body as HttpBody, Frame};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer as _, ServiceExt as _, service_fn};

use super::serving::Serving;
use super::*;

const GET: &str = "/vmemkv.v1.Kv/Get";
const SLOW_GETS: &str = "slow_total{method=\"vmemkv.v1.Kv/Get\"} ";

fn log(slow_ms: u64) -> CallLog {
    CallLog::new(slow_ms, vec![GET.to_owned()], |_| None)
}

fn request(path: &str) -> Request<Body> {
    let request = Request::builder().uri(path).header("x-request-id", "order-4711");
    request.body(Body::empty()).unwrap()
}

fn id() -> Option<String> {
    CallId::current().map(|id| id.to_string())
}

/// How many calls were slow.
fn slow(log: &CallLog) -> u64 {
    let mut text = String::new();
    log.write_prometheus("slow_total", &mut text);
    let count = text.lines().find_map(|line| line.strip_prefix(SLOW_GETS));
    count.map_or(0, |count| count.parse().unwrap())
}

/// A stream that fails after an answer.
struct Failing(u8);

impl HttpBody for Failing {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<bytes::Bytes>, Status>>> {
        self.0 += 1;
        assert_eq!(id().as_deref(), Some("order-4711"));
        Poll::Ready(match self.0 {
            1 => Some(Ok(Frame::data(bytes::Bytes::from_static(b"answer")))),
            2 => {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", "14".parse().unwrap());
                Some(Ok(Frame::trailers(trailers)))
            }
            _ => None,
        })
    }
}

#[tokio::test]
async fn what_is_done_for_a_call_has_its_id_and_so_has_its_error() {
    let serve = service_fn(|_: Request<Body>| async {
        assert_eq!(id().as_deref(), Some("order-4711"));
        let (on_task, next) = spawn(async { (id(), Call::begin("get")) }).await.unwrap();
        let on_thread = tokio::task::spawn_blocking(carried(id)).await.unwrap();
        assert_eq!((on_task, on_thread), (id(), id()));
        assert_eq!(next.headers().unwrap()["x-request-id"], "order-4711");
        let of_nobody = tokio::spawn(async { id() }).await.unwrap();
        assert_eq!(of_nobody, None);
        Ok::<_, Infallible>(Status::unavailable("").into_http::<Body>())
    });
    let response = log(0).layer(serve).oneshot(request(GET)).await.unwrap();
    assert_eq!(response.headers()["x-request-id"], "order-4711");
    assert!(id().is_none() && Call::begin("get").headers().is_none());
}

#[tokio::test]
async fn a_stream_that_fails_later_says_the_id_too() {
    let serve =
        service_fn(|_: Request<Body>| async { Ok::<_, Infallible>(Response::new(Failing(0))) });
    let response = log(0).layer(serve).oneshot(request(GET)).await.unwrap();
    assert!(!response.headers().contains_key("x-request-id"));
    let mut body = response.into_body();
    let mut context = Context::from_waker(Waker::noop());
    let mut next = || Pin::new(&mut body).poll_frame(&mut context);
    assert!(matches!(next(), Poll::Ready(Some(Ok(frame))) if frame.is_data()));
    let Poll::Ready(Some(Ok(frame))) = next() else { panic!("it has trailers") };
    assert_eq!(frame.trailers_ref().unwrap()["x-request-id"], "order-4711");
}

#[tokio::test]
async fn calls_and_frames_that_take_long_are_slow_however_they_end() {
    let quick =
        service_fn(|_: Request<Body>| async { Ok::<_, Infallible>(Response::new(Body::empty())) });
    let late = service_fn(|_: Request<Body>| async {
        let mut frames = [Timed::frame(3), Timed::frame(4)];
        std::thread::sleep(Duration::from_millis(5));
        frames[0].answered();
        frames[0].answered();
        std::future::pending::<Result<Response<Body>, Infallible>>().await
    });
    // Two frames, one of which nobody answers, and the call itself, which is given up.
    let log_of_few = log(5);
    assert!(log_of_few.layer(late).oneshot(request(GET)).now_or_never().is_none());
    assert_eq!(slow(&log_of_few), 3);
    let patient = log(3_600_000);
    assert!(patient.layer(late).oneshot(request(GET)).now_or_never().is_none());
    patient.layer(quick).oneshot(request(GET)).await.unwrap();
    assert_eq!(slow(&patient), 0);
    // What takes its time is none, nor is anything if that is not wanted.
    for (log, path) in [(log(1), "/vmemkv.v1.Kv/Checksum"), (log(0), GET)] {
        assert!(log.layer(late).oneshot(request(path)).now_or_never().is_none());
        assert_eq!(slow(&log), 0, "{path}");
    }
}

#[tokio::test]
async fn what_a_call_has_waited_for_is_known() {
    let serve = service_fn(|_: Request<Body>| async {
        // In a block, so that the sleep begins no earlier than the wait.
        waiting(async { tokio::time::sleep(Duration::from_millis(2)).await }).await;
        let waited = Serving::current().unwrap().waited();
        assert!(waited >= Duration::from_millis(2), "{waited:?}");
        Ok::<_, Infallible>(Response::new(Body::empty()))
    });
    log(0).layer(serve).oneshot(request(GET)).await.unwrap();
}
