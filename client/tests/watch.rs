//! Watches: complete and in order, over splits, merges and moves, and on from a token.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use vmemkv_client::{Change, Changes, Client, ErrorKind};

use crate::fake::{Fake, MAX_STREAMS};

async fn next(changes: &mut Changes) -> Change {
    changes.next().await.unwrap().unwrap()
}

fn put(key: &str, value: &str) -> Change {
    Change { key: Bytes::from(key.to_owned()), value: Some(Bytes::from(value.to_owned())) }
}

#[tokio::test]
async fn changes_come_as_they_happen() {
    let fake = Fake::start(1, true).await;
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    client.put("a", "before").await.unwrap();
    let mut changes = client.watch("a".."c").await.unwrap();
    let start = changes.token();
    client.put("a", "1").await.unwrap();
    assert_eq!(next(&mut changes).await, put("a", "1"));
    client.put("c", "outside").await.unwrap();
    client.delete("a").await.unwrap();
    assert_eq!(next(&mut changes).await, Change { key: "a".into(), value: None });
    let token = changes.token();
    drop(changes);
    client.put("b", "2").await.unwrap();
    let mut changes = client.watch_from("a".."c", token.clone()).await.unwrap();
    assert_eq!(next(&mut changes).await, put("b", "2"));
    // A part of the range, from the beginning on.
    let mut changes = client.watch_from("b".."c", start).await.unwrap();
    assert_eq!(next(&mut changes).await, put("b", "2"));
    for wrong in [client.watch_from("a".."d", token).await, client.watch("b".."a").await] {
        assert_eq!(wrong.unwrap_err().kind(), ErrorKind::InvalidArgument);
    }
}

#[tokio::test]
async fn a_watch_follows_its_range_wherever_the_shards_go() {
    let fake = Fake::start(3, false).await;
    fake.fill(100);
    fake.cut(&["key00020", "key00050", "key00051"]);
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    let mut changes = client.watch(..).await.unwrap();
    let mut token = Bytes::new();
    let mut seen = Vec::new();
    for n in 0..100u64 {
        let key = format!("key{:05}", n * 37 % 100);
        client.put(&key, "x").await.unwrap();
        if n % 2 == 0 {
            let mut state = fake.state.lock();
            match n % 3 {
                0 => state.split(key.as_bytes()),
                1 => state.move_shard(key.as_bytes(), n / 6 % 3 + 1),
                _ => state.merge(key.as_bytes()),
            }
        }
        if n % 10 == 9 {
            // What is written last is seen, and with it all before.
            while !seen.contains(&key) {
                let change = next(&mut changes).await;
                seen.push(String::from_utf8(change.key.to_vec()).unwrap());
            }
        }
        if n == 49 {
            token = changes.token();
            assert!(!token.is_empty());
        }
    }
    while seen.len() < 100 {
        seen.push(String::from_utf8(next(&mut changes).await.key.to_vec()).unwrap());
    }
    seen.sort_unstable();
    seen.dedup();
    assert_eq!(seen.len(), 100, "each once");
    // From the middle on: nothing is missing, whatever comes again.
    let mut again = client.watch_from(.., token).await.unwrap();
    let mut missing: Vec<_> = (50..100).map(|n| format!("key{:05}", n * 37 % 100)).collect();
    while !missing.is_empty() {
        let change = next(&mut again).await;
        missing.retain(|key| key.as_bytes() != change.key);
    }
}

#[tokio::test]
async fn who_takes_nothing_holds_no_server_and_misses_nothing() {
    let fake = Fake::start(2, false).await;
    fake.cut(&["m"]);
    let client = Client::connect(fake.router.as_str()).await.unwrap();
    let changes = client.watch(..).await.unwrap();
    assert_eq!(fake.state.lock().watching, 2);
    let mut keys: Vec<String> = (0..20).map(|n| format!("{}{n:02}", ["a", "z"][n % 2])).collect();
    for key in &keys {
        client.put(key, "x").await.unwrap();
    }
    // Longer than anybody is waited for.
    let mut rounds = 0;
    while fake.state.lock().watching > 0 {
        rounds += 1;
        assert!(rounds < 500, "it holds on to servers");
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(11)).await;
        tokio::time::resume();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    client.put("b", "x").await.unwrap();
    keys.push("b".to_owned());
    let seen = changes.take(keys.len()).map(|change| change.unwrap().key);
    let mut seen: Vec<Bytes> = seen.collect().await;
    seen.sort_unstable();
    keys.sort_unstable();
    assert_eq!(seen, keys);
}

#[tokio::test]
async fn watches_leave_room_for_each_other_and_for_calls() {
    let fake = Fake::start(1, false).await;
    let builder = Client::builder().address(fake.router.as_str()).connections_per_node(1);
    let client = builder.connect().await.unwrap();
    let watches = (0..MAX_STREAMS + 20).map(|_| client.watch("a".."b"));
    let _watches = futures::future::try_join_all(watches).await.unwrap();
    assert_eq!(client.get("k").await.unwrap(), None);
}
