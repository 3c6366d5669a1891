//! Callers that have gone, and callers that want to hear something.

use tokio_stream::wrappers::{TcpListenerStream, UnboundedReceiverStream};
use tower::util::MapResponseLayer;
use vmemkv_proto::v1::kv_server::KvServer;
use vmemkv_secure::transport::encoded;
use vmemkv_secure::{Buffers, Holding};

use super::*;

/// A writer that was ended while its servers were away: nothing of it comes up when they are back.
#[tokio::test]
async fn writes_are_not_sent_again_for_a_caller_that_has_gone() {
    let mut set = set().await;
    for _ in 0..10_000 {
        let later = ApiError::unavailable("the server starts", 1);
        set.fake.fault("batch_put", Fault::Refuse(later.to_status()));
    }
    let frame = v1::BatchPutRequest {
        operations: vec![Operation::put("k", "x").into_wire()],
        ..Default::default()
    };
    let answers = set.kv.batch_put(iter([frame])).await.unwrap();
    fake::until(|| set.fake.calls("batch_put") > 2).await;
    drop(answers);
    let mut calls = 0;
    for _ in 0..10 {
        let now = set.fake.calls("batch_put");
        if std::mem::replace(&mut calls, now) == now {
            return;
        }
        // Longer than there ever is between two attempts.
        tokio::time::sleep(Duration::from_millis(1500)).await;
    }
    panic!("it is tried again and again");
}

/// Whoever hears nothing for long takes the router for hanging and asks for all of it again.
#[tokio::test]
async fn results_do_not_wait_for_all_of_their_frame() {
    let mut set = set().await;
    set.fake.fault("batch_get", Fault::Trickle(Duration::from_millis(300)));
    // Of one shard: its server answers five at a time.
    let keys = (100..130).map(|n| key(n).into()).collect();
    let frame = v1::BatchGetRequest { keys, ..Default::default() };
    let answers = set.kv.batch_get(iter([frame])).await.unwrap().into_inner();
    let answers: Vec<_> = answers.map(Result::unwrap).collect().await;
    assert!(answers.len() > 1, "all of them came at once");
    let (last, others) = answers.split_last().unwrap();
    assert!(last.done && others.iter().all(|answer| !answer.done));
    let mut results = answers.iter().flat_map(|answer| &answer.results);
    assert!(
        results.all(|result| matches!(result.result, Some(batch_get_result::Result::Value(_))))
    );
    assert_eq!(answers.iter().map(|answer| answer.results.len()).sum::<usize>(), 30);
}

#[tokio::test]
async fn an_idle_stream_ends_with_its_deadline() {
    fn idle<T>() -> Request<futures::stream::Pending<T>> {
        let mut request = Request::new(pending());
        request.set_timeout(Duration::from_secs(2));
        request
    }
    let set = set().await;
    let kv = || set.kv.clone();
    let ends = futures::future::join3(
        async { kv().batch_get(idle()).await?.into_inner().message().await.map(drop) },
        async { kv().batch_put(idle()).await?.into_inner().message().await.map(drop) },
        async { kv().batch_scan(idle()).await?.into_inner().message().await.map(drop) },
    );
    let ends = tokio::time::timeout(Duration::from_secs(60), ends).await.unwrap();
    let codes = <[_; 3]>::from(ends).map(|end| end.unwrap_err().code());
    assert_eq!(codes, [Code::DeadlineExceeded; 3]);
}

/// A client of another proxy before the same servers, with so few bytes of buffers.
async fn with_buffers(set: &Set, limit_bytes: u64) -> KvClient<Channel> {
    let map = Arc::new(Map(Arc::clone(&set.fake.state)));
    let proxy = Proxy::over(map, Wire::default(), Arc::new(|| (7, 9)));
    let buffers = Arc::new(Buffers::new("buffer_bytes", limit_bytes));
    let service = KvServer::with_interceptor(proxy, move |mut request: Request<()>| {
        request.extensions_mut().insert(Holding::new(&buffers, Arc::default()));
        Ok(request)
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut server =
        tonic::transport::Server::builder().layer(MapResponseLayer::new(encoded::unwrap));
    tokio::spawn(server.add_service(service).serve_with_incoming(TcpListenerStream::new(listener)));
    KvClient::connect(format!("http://{address}")).await.unwrap()
}

/// Other writes of that frame may still be on their way, and its caller never hears of later frames.
#[tokio::test]
async fn a_frame_whose_answer_is_shed_keeps_its_keys_until_the_stream_ends() {
    let set = set().await;
    let (slow, large) = (key(10), key(30));
    set.fake.state.lock().data.insert(large.clone().into(), vec![7; 1 << 20].into());
    let frame = |operation: Operation| v1::BatchPutRequest {
        operations: vec![operation.into_wire()],
        ..Default::default()
    };
    let (frames, sent) = tokio::sync::mpsc::unbounded_channel();
    // The first frame, for another server, keeps the stream from ending.
    set.fake.fault("batch_put", Fault::Late(Duration::from_secs(1)));
    frames.send(frame(Operation::put(&slow, "x"))).unwrap();
    let mut kv = with_buffers(&set, 1 << 20).await;
    let mut answers = kv.batch_put(UnboundedReceiverStream::new(sent)).await.unwrap().into_inner();
    fake::until(|| set.fake.calls("batch_put") == 1).await;
    frames.send(frame(Operation::put_if_absent(&large, "x"))).unwrap();
    frames.send(frame(Operation::put(&large, "too early"))).unwrap();

    let error = loop {
        match answers.message().await {
            Ok(answer) => assert!(answer.is_some_and(|answer| answer.done)),
            Err(status) => break ApiError::from(status),
        }
    };
    assert_eq!((error.kind, error.not_applied), (ErrorKind::ResourceExhausted, false));
    assert_eq!(set.fake.state.lock().applied, [slow]);
}
