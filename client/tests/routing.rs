//! Redirects, lagging servers, moved nodes, and how often routers are asked.

use std::time::{Duration, Instant};

use futures::future::join_all;
use vmemkv_client::proto::routing_error::Kind;
use vmemkv_client::{ApiError, Client, ErrorKind, proto};

use crate::fake::{Fake, Fault, until};

#[tokio::test]
async fn a_missing_part_is_looked_up_once() {
    let fake = Fake::start(1, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    let gets = (0..200).map(|n| {
        let client = client.clone();
        async move { client.get(format!("key{n}")).await.unwrap() }
    });
    join_all(gets).await;
    assert_eq!(fake.locates(), 1);
}

#[tokio::test]
async fn ff11_a_redirect_costs_one_hop_and_no_trip_to_the_router() {
    let fake = Fake::start(2, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("k", "1").await.unwrap();
    let asked = fake.locates();
    fake.state.lock().move_shard(b"k", 2);
    client.put("k", "2").await.unwrap();
    assert_eq!((fake.calls("put"), fake.locates()), (3, asked));
    client.put("k", "3").await.unwrap();
    assert_eq!(fake.calls("put"), 4);
    fake.state.lock().split(b"j");
    fake.state.lock().split(b"x");
    client.put("a", "1").await.unwrap();
    client.put("k", "1").await.unwrap();
    client.put("z", "1").await.unwrap();
    assert_eq!(fake.locates(), asked);
    fake.state.lock().merge(b"a");
    client.get("k").await.unwrap();
    assert_eq!(fake.locates(), asked);
}

#[tokio::test]
async fn changes_come_by_the_watch() {
    let fake = Fake::start(2, true).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("k", "1").await.unwrap();
    // Without the watch a put after a move takes two calls, however long the pause.
    for (node, pause_ms) in [(2, 200), (1, 2000), (2, 20_000)] {
        let calls = fake.calls("put");
        fake.state.lock().move_shard(b"k", node);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        client.put("k", "2").await.unwrap();
        if fake.calls("put") == calls + 1 {
            return;
        }
    }
    panic!("no change has come by the watch");
}

#[tokio::test]
async fn a_lagging_server_is_given_time_then_the_router_is_asked() {
    let fake = Fake::start(1, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("k", "1").await.unwrap();
    let asked = fake.locates();
    let old = proto::RoutingError {
        kind: Kind::StaleEpoch as i32,
        map_version: 0,
        shards: vec![proto::Shard { epoch: 0, ..fake.state.lock().shards[0].clone() }],
    };
    for _ in 0..4 {
        fake.fault("put", Fault::Refuse(ApiError::misrouted("old", old.clone()).to_status()));
    }
    client.put("k", "2").await.unwrap();
    assert_eq!((fake.calls("put"), fake.locates()), (6, asked + 1));
}

#[tokio::test]
async fn a_server_that_knows_nothing_makes_us_ask() {
    let fake = Fake::start(2, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("k", "1").await.unwrap();
    fake.state.lock().mute = true;
    fake.state.lock().move_shard(b"k", 2);
    client.put("k", "2").await.unwrap();
    assert_eq!(fake.calls("put"), 3);
}

/// A router that has not found the owner in time passes on what servers said last.
#[tokio::test]
async fn who_goes_through_routers_follows_no_redirect() {
    let fake = Fake::start(2, false).await;
    let (router, elsewhere) = {
        let state = fake.state.lock();
        let (node_id, address) = (2, state.addresses[&2].clone());
        let shard = proto::Shard { epoch: 9, node_id, address, ..state.shards[0].clone() };
        let kind = Kind::WrongNode as i32;
        let routing = proto::RoutingError { kind, map_version: 9, shards: vec![shard] };
        (state.addresses[&1].clone(), ApiError::misrouted("not in time", routing))
    };
    let client = Client::builder().address(router).through_proxy().connect().await.unwrap();
    fake.fault("get", Fault::Refuse(elsewhere.into()));
    let found = client.with_deadline(Duration::from_secs(20)).get("k").await;
    assert!(matches!(found, Ok(None)), "{found:?}");
    assert_eq!(fake.calls("get"), 2);
}

#[tokio::test]
async fn for_ever_wrong_ends_at_the_deadline() {
    let fake = Fake::start(1, true).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    let wrong = proto::RoutingError { kind: Kind::NotServing as i32, ..Default::default() };
    for _ in 0..10_000 {
        fake.fault("get", Fault::Refuse(ApiError::misrouted("no lease", wrong.clone()).into()));
    }
    let began = Instant::now();
    let error = client.with_deadline(Duration::from_millis(700)).get("k").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.api().routing.is_some());
    assert!(began.elapsed() < Duration::from_secs(2));
    assert!(fake.calls("get") < 60, "{} attempts", fake.calls("get"));
}

#[tokio::test]
async fn ff05_a_node_at_a_new_address_is_found() {
    let mut fake = Fake::start(1, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("k", "1").await.unwrap();
    // Nobody listens at the old address, and its connections hang.
    fake.fault("get", Fault::Hang);
    fake.restart(1).await;
    fake.kill(1);
    let began = Instant::now();
    assert_eq!(client.get("k").await.unwrap().unwrap(), "1");
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    client.put("k", "2").await.unwrap();
}

#[tokio::test]
async fn ff06_two_nodes_that_swap_their_addresses_do_not_mix_up() {
    let fake = Fake::start(2, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("k", "1").await.unwrap();
    {
        let mut state = fake.state.lock();
        let (one, two) = (state.addresses[&1].clone(), state.addresses[&2].clone());
        // Node 1 is now believed to be where node 2 answers: it refuses, for ever.
        state.move_node(1, two);
        state.move_node(2, one);
        state.mute = true;
    }
    // The cached address still leads to node 1; another client is sent to the wrong one.
    assert!(client.get("k").await.is_ok());
    let builder = Client::builder().addresses(fake.router.as_str());
    let other = builder.deadline(Duration::from_secs(1)).connect().await.unwrap();
    let error = other.get("k").await.unwrap_err();
    assert_eq!(error.api().routing.as_ref().unwrap().kind(), Kind::WrongNode);
}

#[tokio::test]
async fn a_batch_for_a_server_that_is_gone_takes_one_deadline_for_all() {
    let mut fake = Fake::start(1, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    fake.kill(1);
    let began = Instant::now();
    let client = client.with_deadline(Duration::from_millis(300));
    let found = client.batch_get((0..50).map(|n| format!("key{n}"))).await;
    assert!(found.len() == 50 && found.iter().all(Result::is_err), "{found:?}");
    let took = began.elapsed();
    assert!(took < Duration::from_secs(5), "fifty deadlines would take 15 s: {took:?}");
}

#[tokio::test]
async fn calls_to_a_server_that_is_gone_leave_room_for_others() {
    let mut fake = Fake::start(2, false).await;
    fake.state.lock().split(b"m");
    fake.state.lock().move_shard(b"z", 2);
    let builder = Client::builder().address(fake.router.as_str()).max_in_flight(4);
    let client = builder.deadline(Duration::from_secs(30)).connect().await.unwrap();
    client.put("a", "1").await.unwrap();
    fake.kill(2);
    let vain: Vec<_> = (0..8)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { client.get("z").await })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let quick = client.with_deadline(Duration::from_secs(10));
    assert_eq!(quick.get("a").await.unwrap().unwrap(), "1");
    vain.iter().for_each(tokio::task::JoinHandle::abort);
}

/// The server is busy, or the value large and the way long: every attempt takes longer than it should.
#[tokio::test]
async fn a_read_that_takes_long_is_answered() {
    let fake = Fake::start(1, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("k", "1").await.unwrap();
    for _ in 0..20 {
        fake.fault("get", Fault::Late(Duration::from_millis(2500)));
    }
    assert_eq!(client.get("k").await.unwrap().unwrap(), "1");
    assert_eq!(fake.calls("get"), 2, "the second one had the time");
}

/// One that takes calls and answers none, as with a disk that hangs.
#[tokio::test]
async fn calls_to_a_server_that_hangs_leave_room_for_others() {
    let fake = Fake::start(2, false).await;
    fake.state.lock().split(b"m");
    fake.state.lock().move_shard(b"z", 2);
    let builder = Client::builder().address(fake.router.as_str()).max_in_flight(4);
    let client = builder.deadline(Duration::from_secs(60)).connect().await.unwrap();
    client.put("a", "1").await.unwrap();
    let calls = fake.calls("put");
    let vain: Vec<_> = (0..4)
        .map(|n| {
            fake.fault("put", Fault::Hang);
            let client = client.clone();
            tokio::spawn(async move { client.put(format!("z{n}"), "1").await })
        })
        .collect();
    until(|| fake.calls("put") == calls + vain.len()).await;
    let quick = client.with_deadline(Duration::from_secs(20));
    assert_eq!(quick.get("a").await.unwrap().unwrap(), "1");
    assert!(vain.iter().all(|put| !put.is_finished()), "they have their deadline");
    vain.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn a_router_that_hangs_is_left_for_the_next_one() {
    let fake = Fake::start_named(1).await;
    // It takes connections, and says nothing.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((connection, _)) = silent.accept().await {
            held.push(connection);
        }
    });
    let addresses = [address, fake.router.clone()];
    let builder = Client::builder().addresses(&addresses[..]).deadline(Duration::from_millis(2500));
    let (client, proxied) =
        tokio::join!(builder.clone().connect(), builder.through_proxy().connect());
    fake.fault("get", Fault::Refuse(tonic::Status::data_loss("of the second router")));
    assert_eq!(proxied.unwrap().get("k").await.unwrap_err().kind(), ErrorKind::DataLoss);
    let client = client.unwrap();
    client.put("k", "1").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap(), "1");
    assert!(!fake.state.lock().named.is_empty(), "its writes have names all the same");
}

#[tokio::test]
async fn a_deadline_in_another_age_is_none() {
    let fake = Fake::start(1, false).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    let patient = client.with_deadline(Duration::from_millis(u64::MAX));
    assert_eq!(patient.get("k").await.unwrap(), None);
}
