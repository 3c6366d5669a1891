//! Counts of calls, errors and time per gRPC method, around every service of a port; calls that find no place are
//! shed there, calls for data begin to count among the buffers, and a panic in a call ends there.
//!
//! Invariants: what is counted by name is fixed when the process starts, whatever paths callers make up; a
//! call that panics is answered with INTERNAL, and its connection lives on.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};
use vmemkv_proto::{method_paths, v1};
use vmemkv_secure::unwind::caught_call;
use vmemkv_secure::{Buffers, CallPlaces, Caller, Pace};
use vmemkv_trace::CallLog;

use super::counted_body::CountedCall;

/// What all methods are called that are not of the API: health, reflection, and what callers make up.
const OTHER: &str = "other";

/// Calls, errors and time per method.
#[derive(Debug)]
pub(crate) struct MethodCounts {
    /// By path, sorted.
    methods: Vec<(String, Arc<Count>)>,
    other: Arc<Count>,
    /// Calls that found no place.
    shed: AtomicU64,
    /// Which were slow or failed.
    pub(crate) log: CallLog,
}

/// Of one method.
#[derive(Debug, Default)]
pub(crate) struct Count {
    /// Calls that began.
    pub(crate) calls: AtomicU64,
    /// Of those, calls that have ended in an error.
    pub(crate) errors: AtomicU64,
    /// Time in calls that ended, in microseconds; a stream is one call.
    pub(crate) time_us: AtomicU64,
}

impl Default for MethodCounts {
    fn default() -> Self {
        Self::new(0)
    }
}

impl MethodCounts {
    /// Nothing was called yet. Calls that take `slow_ms` are slow; 0: none.
    pub(crate) fn new(slow_ms: u64) -> Self {
        let zero = |path| (path, Arc::default());
        Self {
            methods: method_paths().into_iter().map(zero).collect(),
            other: Arc::default(),
            shed: 0.into(),
            log: CallLog::new(slow_ms, method_paths(), Caller::address),
        }
    }

    /// The methods that were called, by name.
    fn called(&self) -> impl Iterator<Item = (&str, &Count)> {
        let named = self.methods.iter().map(|(path, count)| (path.trim_start_matches('/'), count));
        let all = named.chain([(OTHER, &self.other)]).map(|(method, count)| (method, &**count));
        all.filter(|(_, count)| count.calls.load(Ordering::Relaxed) > 0)
    }

    /// The counts of methods that were called, by method.
    pub(crate) fn list(&self) -> Vec<v1::MethodCount> {
        let to_wire = |(method, count): (&str, &Count)| v1::MethodCount {
            method: method.to_owned(),
            calls: count.calls.load(Ordering::Relaxed),
            errors: count.errors.load(Ordering::Relaxed),
        };
        self.called().map(to_wire).collect()
    }

    /// The same, and their time, in the text format of Prometheus.
    pub(crate) fn write_prometheus(&self, out: &mut String) {
        let mut family = |name: &str, help: &str, read: fn(&Count) -> &AtomicU64, unit: f64| {
            // Writing to a string cannot fail.
            let _ = writeln!(out, "# HELP vmemkv_router_{name} {help}");
            let _ = writeln!(out, "# TYPE vmemkv_router_{name} counter");
            for (method, count) in self.called() {
                let value = read(count).load(Ordering::Relaxed) as f64 * unit;
                let _ = writeln!(out, "vmemkv_router_{name}{{method=\"{method}\"}} {value}");
            }
        };
        family("calls_total", "Calls per gRPC method.", |count| &count.calls, 1.0);
        let failed = "Calls per gRPC method that ended in an error.";
        family("errors_total", failed, |count| &count.errors, 1.0);
        let time = "Time in calls that ended, per gRPC method; a stream is one call.";
        family("seconds_total", time, |count| &count.time_us, 1e-6);
        let shed = self.shed.load(Ordering::Relaxed);
        for (name, help, value) in [
            ("shed", "Calls that were refused because too many were under way.", shed),
            (
                "throttled",
                "Calls and portions of frames that a rate has held up or refused.",
                Pace::throttled(),
            ),
        ] {
            let name = format!("vmemkv_router_{name}_total");
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} counter\n{name} {value}");
        }
    }

    fn of(&self, path: &str) -> &Arc<Count> {
        match self.methods.binary_search_by(|(known, _)| known.as_str().cmp(path)) {
            Ok(at) => &self.methods[at].1,
            Err(_) => &self.other,
        }
    }
}

/// Puts [`Counted`] around a service.
#[derive(Clone, Debug)]
pub(crate) struct CountLayer {
    pub(crate) counts: Arc<MethodCounts>,
    pub(crate) places: CallPlaces,
    /// Of a port that serves data.
    pub(crate) buffers: Option<Arc<Buffers>>,
}

impl<S> Layer<S> for CountLayer {
    type Service = Counted<S>;

    fn layer(&self, inner: S) -> Counted<S> {
        Counted { inner, layer: self.clone() }
    }
}

/// A service whose calls are counted.
#[derive(Clone, Debug)]
pub(crate) struct Counted<S> {
    inner: S,
    layer: CountLayer,
}

impl<S> Service<Request<Body>> for Counted<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let CountLayer { counts, places, buffers } = &self.layer;
        let path = request.uri().path();
        let mut counted = CountedCall::begin(Arc::clone(counts.of(path)));
        match places.take(&request) {
            Ok(place) => counted.place = Some(place),
            Err(error) => {
                counts.shed.fetch_add(1, Ordering::Relaxed);
                let refusal = counted.answer(error.to_status().into_http());
                return Box::pin(std::future::ready(Ok(refusal)));
            }
        }
        if let Some(buffers) = buffers.as_ref().filter(|_| path.starts_with("/vmemkv.v1.Kv/")) {
            let (held, holding) = buffers.begin(request);
            (request, counted.holding) = (held, Some(holding));
        }
        let call = caught_call(&mut self.inner, request);
        Box::pin(async move {
            match call.await {
                Ok(response) => Ok(counted.answer(response)),
                Err(error) => {
                    counted.fail();
                    Err(error)
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::time::Duration;

    use bytes::Bytes;
    use http_body::{Body as HttpBody, Frame};
    use tonic::{Code, Status};
    use tower::{ServiceExt as _, service_fn};

    use super::*;

    const LATE: Duration = Duration::from_millis(10);

    async fn call(counts: &Arc<MethodCounts>, path: &str) -> Option<Code> {
        let service = service_fn(|request: Request<Body>| async move {
            let answer = match request.uri().path() {
                "/vmemkv.v1.Kv/Get" => Response::new(Body::default()),
                "/vmemkv.v1.Kv/Put" => Status::unavailable("").into_http(),
                "/vmemkv.v1.Kv/Scan" => Response::new(Body::new(FailsLate(false))),
                path => panic!("{path}"),
            };
            Ok::<_, std::convert::Infallible>(answer)
        });
        let counted =
            CountLayer { counts: Arc::clone(counts), places: CallPlaces::new(1), buffers: None }
                .layer(service);
        let request = Request::builder().uri(path).body(Body::default()).unwrap();
        let response = counted.oneshot(request).await.unwrap();
        let code = Status::from_header_map(response.headers()).map(|status| status.code());
        let mut body = response.into_body();
        while poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await.is_some() {}
        code
    }

    /// The body of a stream that fails after [`LATE`].
    struct FailsLate(bool);

    impl HttpBody for FailsLate {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            if std::mem::replace(&mut self.0, true) {
                return Poll::Ready(None);
            }
            std::thread::sleep(LATE);
            let status = Status::unavailable("").into_http::<Body>();
            Poll::Ready(Some(Ok(Frame::trailers(status.headers().clone()))))
        }
    }

    #[tokio::test]
    async fn calls_and_errors_are_counted_and_panics_end_in_an_answer() {
        let counts = Arc::new(MethodCounts::default());
        assert_eq!(call(&counts, "/vmemkv.v1.Kv/Get").await, None);
        assert_eq!(call(&counts, "/vmemkv.v1.Kv/Get").await, None);
        assert_eq!(call(&counts, "/vmemkv.v1.Kv/Put").await, Some(Code::Unavailable));
        for made_up in ["/vmemkv.v1.Kv/Boom", "/else"] {
            assert_eq!(call(&counts, made_up).await, Some(Code::Internal));
        }
        // A stream says at its end what has become of it.
        assert_eq!(call(&counts, "/vmemkv.v1.Kv/Scan").await, None);
        let list: Vec<_> =
            counts.list().into_iter().map(|m| (m.method, m.calls, m.errors)).collect();
        let expected = [
            ("vmemkv.v1.Kv/Get", 2, 0),
            ("vmemkv.v1.Kv/Put", 1, 1),
            ("vmemkv.v1.Kv/Scan", 1, 1),
            (OTHER, 2, 2),
        ];
        assert_eq!(
            list,
            expected.map(|(method, calls, errors)| (method.to_owned(), calls, errors))
        );
        let mut text = String::new();
        counts.write_prometheus(&mut text);
        for line in [
            "vmemkv_router_calls_total{method=\"other\"} 2\n",
            "vmemkv_router_errors_total{method=\"vmemkv.v1.Kv/Scan\"} 1\n",
            "vmemkv_router_seconds_total{method=\"vmemkv.v1.Kv/Scan\"} 0.",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
        // A busy machine may take longer.
        let time_us = counts.of("/vmemkv.v1.Kv/Scan").time_us.load(Ordering::Relaxed);
        assert!(time_us >= LATE.as_micros() as u64, "{time_us}");
    }
}
