//! What is refused: routes, what is not built, limits, ports and directories.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use vmemkv_proto::v1::node_admin_client::NodeAdminClient;
use vmemkv_proto::v1::routing_error::Kind;
use vmemkv_proto::{ApiError, ErrorKind, v1};
use vmemkv_server::{Error, Server};

use crate::harness::{Fixture, channel, config, error, eventually, get, put, value};

#[tokio::test(flavor = "multi_thread")]
async fn routes_are_checked_before_data() {
    let fixture = Fixture::with_shards(&[(1, "", "m"), (2, "m", "t")]).await;
    let mut client = fixture.client().await;
    let node_id = fixture.server.node_id();
    let hint = |shard_id, epoch, node_id| Some(v1::RouteHint { shard_id, epoch, node_id });
    for (key, route, expected) in [
        ("a", hint(1, 1, node_id), None),
        ("a", hint(0, 0, 0), None),
        ("a", hint(1, 1, node_id ^ 1), Some(Kind::WrongNode)),
        ("a", hint(1, 2, node_id), Some(Kind::StaleEpoch)),
        ("a", hint(9, 1, node_id), Some(Kind::WrongShard)),
        ("p", hint(1, 1, node_id), Some(Kind::WrongShard)),
        ("x", None, Some(Kind::WrongShard)),
    ] {
        let read = client.get(v1::GetRequest { route, ..get(key) }).await.map(|_| ());
        let written = client.put(v1::PutRequest { route, ..put(key, "v") }).await.map(|_| ());
        for result in [read, written] {
            let Some(expected) = expected else {
                result.unwrap();
                continue;
            };
            let refused = error(result);
            assert_eq!(refused.kind, ErrorKind::FailedPrecondition);
            assert!(refused.not_applied);
            let routing = refused.routing.unwrap();
            assert_eq!((routing.kind(), routing.map_version), (expected, 1), "{key} {route:?}");
            assert_eq!(routing.shards.is_empty(), key == "x");
        }
    }
    let refused = error(client.get(get("x")).await);
    assert!(refused.routing.is_some());
    assert!(fixture.metric("vmemkv_rpc_misrouted_total").await >= 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_named() {
    let fixture = Fixture::start().await;
    let mut client = fixture.client().await;
    let refused = error(client.get(get("")).await);
    assert_eq!(refused.kind, ErrorKind::InvalidArgument);
    let long = "k".repeat(4097);
    let refused = error(client.put(put(&long, "v")).await);
    assert!(refused.message.contains("key") && refused.message.contains("4096"), "{refused}");
    let refused = error(client.put(put("k", vec![0; (8 << 20) + 1])).await);
    assert!(refused.message.contains("value") && refused.message.contains("8388608"), "{refused}");
    // Beyond the transport's limit.
    let status = client.put(put("k", vec![0; 17 << 20])).await.unwrap_err();
    assert_eq!(status.code(), Code::OutOfRange);
    assert!(status.message().contains("limit"), "{status}");
    client.put(put("k", "v")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_empty_keys_is_refused_before_it_is_decoded() {
    let fixture = Fixture::start().await;
    // Behind the keys a field that prost would refuse, as INTERNAL, once it had decoded them.
    #[derive(Clone, PartialEq, prost::Message)]
    struct Flood {
        #[prost(bytes = "vec", repeated, tag = "2")]
        keys: Vec<Vec<u8>>,
        #[prost(uint32, tag = "3")]
        no_route: u32,
    }
    let flood = Flood { keys: vec![Vec::new(); 100_000], no_route: 1 };
    let mut grpc = tonic::client::Grpc::new(channel(&fixture.server).await);
    grpc.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<Flood, v1::BatchGetResponse>::default();
    let path = "/vmemkv.v1.Kv/BatchGet".parse().unwrap();
    let answers = grpc.server_streaming(tonic::Request::new(flood), path, codec).await;
    let refused = error(answers.unwrap().into_inner().message().await);
    assert_eq!(refused.kind, ErrorKind::InvalidArgument);
    assert!(refused.not_applied && refused.message.starts_with("keys: 100000 "), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_beyond_the_limit_are_shed() {
    let fixture = Fixture::configured(|config| config.limits.max_concurrent_calls = 2).await;
    let mut client = fixture.client().await;
    let is_shed = |error: ApiError| {
        error.kind == ErrorKind::ResourceExhausted && error.retry_after_ms.is_some()
    };
    // Streams that are open keep out their like, and no single call.
    let mut open = Vec::new();
    for number in 0..3 {
        let (frames, requests) = mpsc::channel(1);
        let batches = client.batch_get(ReceiverStream::new(requests)).await;
        let watch = client.watch(v1::WatchRequest::default()).await;
        match number {
            2 => assert!(is_shed(error(batches)) && is_shed(error(watch))),
            _ => open.push((frames, batches.unwrap(), watch.unwrap())),
        }
    }
    client.get(get("k")).await.unwrap();
    // A single call lasts as long as its request does not come.
    let channel = channel(&fixture.server).await;
    let stuck = [(); 2].map(|()| tokio::spawn(never_asks(channel.clone())));
    eventually(async || client.clone().get(get("k")).await.is_err()).await;
    let refused = error(client.get(get("k")).await);
    assert!(refused.not_applied && is_shed(refused));
    NodeAdminClient::new(channel).checkpoint(v1::CheckpointRequest {}).await.unwrap();
    stuck.iter().for_each(tokio::task::JoinHandle::abort);
    drop((open, stuck));
    eventually(async || fixture.metric("vmemkv_rpc_in_flight").await == 0).await;
    client.get(get("k")).await.unwrap();
}

/// A Get without its request; again if it is shed.
async fn never_asks(channel: Channel) {
    loop {
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::<v1::GetRequest, v1::GetResponse>::default();
        let (_open, requests) = mpsc::channel(1);
        let (request, path) =
            (tonic::Request::new(ReceiverStream::new(requests)), "/vmemkv.v1.Kv/Get");
        let _shed = grpc.client_streaming(request, path.parse().unwrap(), codec).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_headers_are_refused_and_others_are_served() {
    let fixture = Fixture::start().await;
    let mut request = tonic::Request::new(put("k", "v"));
    request.metadata_mut().insert("x-long", "x".repeat(100_000).parse().unwrap());
    fixture.client().await.put(request).await.unwrap_err();
    assert_eq!(value(&mut fixture.client().await, "k").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_reflection_can_be_switched_off() {
    for (health, reflection) in [(false, true), (true, false)] {
        let fixture =
            Fixture::configured(|config| (config.health, config.reflection) = (health, reflection))
                .await;
        let channel = channel(&fixture.server).await;
        let checked = HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
        let mut tool = ServerReflectionClient::new(channel);
        let reflected = tool.server_reflection_info(tokio_stream::empty()).await;
        let codes = [checked.err(), reflected.err()].map(|status| Some(status?.code()));
        assert_eq!(codes, [health, reflection].map(|on| (!on).then_some(Code::Unimplemented)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ports_and_directories_are_named() {
    let fixture = Fixture::start().await;
    let other = tempfile::tempdir().unwrap();

    let mut taken = config(other.path(), &fixture.router);
    taken.listen = fixture.server.grpc_addr();
    let failed = Server::start(taken).await.err().unwrap().to_string();
    assert!(failed.contains(&fixture.server.grpc_addr().to_string()), "{failed}");

    let mut taken = config(other.path(), &fixture.router);
    taken.http_listen = fixture.server.http_addr();
    let failed = Server::start(taken).await.err().unwrap().to_string();
    assert!(failed.contains("http_listen"), "{failed}");

    let same = config(fixture.dir.path(), &fixture.router);
    let failed = Server::start(same.clone()).await.err().unwrap();
    assert!(matches!(failed, Error::DataInUse { .. }), "{failed:?}");
    assert!(failed.to_string().contains(&same.data.display().to_string()), "{failed}");

    let foreign = config(other.path(), &fixture.router);
    std::fs::create_dir(&foreign.data).unwrap();
    std::fs::write(foreign.data.join("holiday.jpg"), b"not ours").unwrap();
    let failed = Server::start(foreign.clone()).await.err().unwrap();
    assert!(failed.to_string().contains(&foreign.data.display().to_string()), "{failed}");
    assert!(matches!(failed, Error::DataForeign { .. }), "{failed:?}");
}
