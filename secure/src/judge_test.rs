//! Who gets through a port that asks for tokens, and for how long.

use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{Request, Response};
use tonic::transport::Endpoint;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Code, Status};
use tower::{Layer as _, ServiceExt as _};
use vmemkv_proto::ApiError;

use crate::transport::{PortSettings, connections, serve};
use crate::{Access, AuthSettings, Caller, Door, Role, Wire, new_token, sha256_of};

/// A file of tokens, and the one of a process.
struct Files {
    dir: TempDir,
}

impl Files {
    fn new(tokens: &[(&str, &str)]) -> Self {
        let files = Self { dir: tempfile::tempdir().unwrap() };
        std::fs::write(files.path("own"), "the-cluster\n").unwrap();
        files.write(tokens);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Tokens and their grants, beside that of the cluster.
    fn write(&self, tokens: &[(&str, &str)]) {
        let cluster = [("the-cluster", "{ role = \"cluster\" }")];
        let entry = |(token, grants): &(&str, &str)| {
            let sum = sha256_of(token);
            format!("[[tokens]]\nname = \"{token}\"\nsha256 = \"{sum}\"\ngrants = [{grants}]\n")
        };
        let text: String = cluster.iter().chain(tokens).map(entry).collect();
        std::fs::write(self.path("tokens.toml"), text).unwrap();
    }

    fn settings(&self) -> AuthSettings {
        AuthSettings { tokens: Some(self.path("tokens.toml")), own_token: Some(self.path("own")) }
    }

    fn wire(&self) -> Wire {
        Wire::default().with_auth(&self.settings()).unwrap()
    }
}

/// Gives a message, and then waits for ever.
struct Endless(bool);

impl HttpBody for Endless {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match std::mem::replace(&mut self.0, true) {
            false => Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(b"a"))))),
            true => Poll::Pending,
        }
    }
}

/// Calls a method; what it answers, or why not.
async fn call(wire: &Wire, path: &str, shown: Option<&str>) -> Result<Response<Body>, Status> {
    let service = tower::service_fn(|request: Request<Body>| async move {
        let is_judged = !request.uri().path().starts_with("/grpc.");
        let shown = request.headers().get(AUTHORIZATION);
        assert!(shown.is_none() || !is_judged, "the token goes no further");
        let access = request.extensions().get::<Access>().cloned().unwrap_or_default();
        let mut response = Response::new(Body::new(Endless(false)));
        response.extensions_mut().insert(access);
        Ok::<_, Infallible>(response)
    });
    let mut request = Request::builder().uri(path);
    if let Some(shown) = shown {
        request = request.header(AUTHORIZATION, shown);
    }
    // Whoever says so is no router for that.
    let request = request.header("vmemkv-forwarded", "1").body(Body::empty()).unwrap();
    let response = wire.judge().layer(service).oneshot(request).await.unwrap();
    Status::from_header_map(response.headers()).map_or(Ok(response), Err)
}

#[tokio::test]
async fn methods_ask_for_the_role_they_need() {
    let files = Files::new(&[
        ("reader", "{ role = \"read\" }"),
        ("nobody", ""),
        ("admin", "{ role = \"admin\" }"),
        ("admin-of-a", "{ role = \"admin\", prefix = \"a\" }"),
    ]);
    let wire = files.wire();
    let callers = ["reader", "nobody", "admin-of-a", "admin", "the-cluster"];
    for (path, first_to_pass) in [
        ("/grpc.health.v1.Health/Check", 0),
        ("/vmemkv.v1.Kv/Put", 0),
        ("/vmemkv.v1.Router/Locate", 0),
        ("/vmemkv.v1.Admin/MoveShard", 3),
        ("/vmemkv.v1.NodeAdmin/Checkpoint", 3),
        ("/vmemkv.v1.Admin/AddRouter", 4),
        ("/vmemkv.internal.v1.Node/SealMove", 4),
        ("/vmemkv.internal.v1.Control/Register", 4),
    ] {
        for (at, caller) in callers.into_iter().enumerate() {
            let answer = call(&wire, path, Some(&format!("Bearer {caller}"))).await;
            let code = answer.err().map(|status| status.code());
            let expected = (at < first_to_pass).then_some(Code::PermissionDenied);
            assert_eq!(code, expected, "{path} {caller}");
        }
        let is_open = path.starts_with("/grpc.");
        for wrong in
            [None, Some("Bearer stranger"), Some("Bearer "), Some("reader"), Some("Basic reader")]
        {
            let answer = call(&wire, path, wrong).await;
            let code = answer.err().map(|status| status.code());
            assert_eq!(code, (!is_open).then_some(Code::Unauthenticated), "{path} {wrong:?}");
        }
    }
    // Without tokens nobody is asked for one.
    let open = call(&Wire::default(), "/vmemkv.v1.Admin/MoveShard", None).await.unwrap();
    assert!(open.extensions().get::<Access>().unwrap().is_open());
}

#[tokio::test]
async fn only_a_call_that_was_let_in_makes_its_connection_known() {
    let (guarded, open) = (Files::new(&[]), Wire::default());
    for (wire, path, token, is_known) in [
        (&guarded.wire(), "/vmemkv.v1.Kv/Get", "the-cluster", true),
        (&guarded.wire(), "/vmemkv.v1.Kv/Get", "wrong", false),
        (&guarded.wire(), "/grpc.health.v1.Health/Watch", "", false),
        (&open, "/vmemkv.v1.Kv/Get", "", true),
    ] {
        let tcp = TcpConnectInfo { local_addr: None, remote_addr: None };
        let caller = Caller { tcp, trusted: Arc::default(), load: Arc::default() };
        let request = Request::post(path).header(AUTHORIZATION, format!("Bearer {token}"));
        let request = request.extension(caller.clone()).body(Body::empty()).unwrap();
        let service = tower::service_fn(|_| async { Ok::<_, Infallible>(Response::default()) });
        wire.judge().layer(service).oneshot(request).await.unwrap();
        assert_eq!(caller.load.is_known.load(Ordering::Relaxed), is_known, "{path} {token}");
    }
}

#[tokio::test]
async fn a_request_gets_the_rights_of_its_caller() {
    let files = Files::new(&[("shop", "{ role = \"write\", prefix = \"shop:\" }")]);
    let answer = call(&files.wire(), "/vmemkv.v1.Kv/Put", Some("bearer shop")).await.unwrap();
    let access = answer.extensions().get::<Access>().unwrap();
    assert!(!access.is_open() && access.key(Role::Write, b"shop:1").is_ok());
    let refused = access.key(Role::Read, b"s3cret").unwrap_err();
    assert!(refused.not_applied && refused.message.contains("no role read"), "{refused}");
    assert!(refused.message.contains("\"shop\"") && !refused.message.contains("s3cret"));
}

async fn next(body: &mut Body) -> Option<Frame<Bytes>> {
    let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await;
    frame.map(Result::unwrap)
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_with_the_rights_of_its_caller() {
    let read = "{ role = \"read\" }";
    let files = Files::new(&[("a", read), ("b", read), ("c", read)]);
    let wire = files.wire();
    let mut bodies = Vec::new();
    for caller in ["a", "b", "c"] {
        let answer = call(&wire, "/vmemkv.v1.Kv/Watch", Some(&format!("Bearer {caller}"))).await;
        let mut body = answer.unwrap().into_body();
        assert!(next(&mut body).await.unwrap().is_data());
        bodies.push(body);
    }
    files.write(&[("a", read), ("b", "{ role = \"write\" }")]);
    for (at, code) in [(1, Code::Unavailable), (2, Code::Unauthenticated)] {
        let last = next(&mut bodies[at]).await.unwrap().into_trailers().ok().unwrap();
        let last = Status::from_header_map(&last).unwrap();
        assert_eq!(last.code(), code);
        // By this it is no refusal: what was cut off may have been done.
        assert!(ApiError::from(&last).retry_after_ms.is_some());
        assert!(next(&mut bodies[at]).await.is_none());
    }
    let rest = next(&mut bodies[0]);
    assert!(futures::FutureExt::now_or_never(rest).is_none(), "its rights are the same");
    let answer = call(&wire, "/vmemkv.v1.Kv/Get", Some("Bearer c")).await;
    assert_eq!(answer.unwrap_err().code(), Code::Unauthenticated);
}

/// Has ever more to say, and something that shows whether it is kept.
struct Talkative {
    _kept: Arc<()>,
}

impl HttpBody for Talkative {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&[0; 1024])))))
    }
}

#[tokio::test]
async fn who_does_not_read_keeps_nothing_once_all_tokens_of_its_connection_are_revoked() {
    let read = "{ role = \"read\" }";
    let files = Files::new(&[("gone", read), ("changed", read), ("stays", read)]);
    let (wire, never) = (files.wire(), CancellationToken::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (tell, mut answers) = tokio::sync::mpsc::unbounded_channel();
    let service = tower::service_fn(move |_| {
        let _kept = Arc::new(());
        tell.send(Arc::downgrade(&_kept)).unwrap();
        std::future::ready(Ok::<_, Infallible>(Response::new(Body::new(Talkative { _kept }))))
    });
    let settings = PortSettings {
        stream_window_bytes: 1 << 16,
        connection_window_bytes: 1 << 16,
        max_concurrent_streams: 8,
        keepalive: Duration::from_secs(3600),
        connection_age: None,
    };
    let incoming = connections(listener, wire.clone(), Door::Clients, never.clone(), None);
    tokio::spawn(serve(incoming, wire.judge().layer(service), settings, never));
    let mut unread = Vec::new();
    for tokens in [&["gone"][..], &["changed"], &["gone", "stays"]] {
        let endpoint = Endpoint::from_shared(address.clone()).unwrap();
        let channel = endpoint.initial_stream_window_size(1).connect().await.unwrap();
        for token in tokens {
            let request = Request::post("/vmemkv.v1.Kv/Watch");
            let request = request.header(AUTHORIZATION, format!("Bearer {token}"));
            let answer = channel.clone().oneshot(request.body(Body::empty()).unwrap()).await;
            unread.push((answers.recv().await.unwrap(), answer.unwrap(), channel.clone()));
        }
    }
    tokio::time::pause();
    let kept_with = async |tokens: &[(&str, &str)]| -> Vec<bool> {
        files.write(tokens);
        tokio::time::sleep(Duration::from_secs(30)).await;
        unread.iter().map(|(kept, ..)| kept.strong_count() > 0).collect()
    };
    let others = [("changed", "{ role = \"write\" }"), ("stays", read)];
    assert_eq!(kept_with(&others).await, [false, true, true, true]);
    assert_eq!(kept_with(&others[1..]).await, [false, false, true, true]);
    assert_eq!(kept_with(&[]).await, [false; 4]);
}

/// Who sends the headers in time and the rest when the token is known no more has not asked.
#[tokio::test(start_paused = true)]
async fn what_is_asked_too_late_is_not_heard() {
    let files = Files::new(&[("a", "{ role = \"write\" }")]);
    let wire = files.wire();
    let echo = tower::service_fn(|request: Request<Body>| async move {
        Ok::<_, Infallible>(Response::new(request.into_body()))
    });
    for (is_known, code) in [(true, None), (false, Some(Code::Unauthenticated))] {
        let request = Request::builder().uri("/vmemkv.v1.Kv/Put").header(AUTHORIZATION, "Bearer a");
        let request = request.body(Body::new(Endless(false))).unwrap();
        let answer = wire.judge().layer(echo).oneshot(request).await.unwrap();
        if !is_known {
            files.write(&[]);
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        let mut heard = answer.into_body();
        let frame = std::future::poll_fn(|cx| Pin::new(&mut heard).poll_frame(cx)).await.unwrap();
        assert_eq!(frame.err().map(|status| status.code()), code);
    }
}

#[tokio::test]
async fn a_process_needs_a_token_that_others_know() {
    let files = Files::new(&[("admin", "{ role = \"admin\" }")]);
    let error =
        |settings: &AuthSettings| Wire::default().with_auth(settings).err().unwrap().to_string();
    let alone = AuthSettings { own_token: None, ..files.settings() };
    assert!(error(&alone).contains("own_token"));
    std::fs::write(files.path("own"), "admin").unwrap();
    let told = error(&files.settings());
    assert!(told.contains("role cluster"), "{told}");
    std::fs::remove_file(files.path("tokens.toml")).unwrap();
    assert!(error(&files.settings()).contains("tokens.toml"));
    // Tokens that are made differ, and are ones.
    let (one, other) = (new_token().unwrap(), new_token().unwrap());
    assert!(one != other && one.len() > 64 && crate::Token::new(&one).is_ok());
}
