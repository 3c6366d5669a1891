//! A client that asks as fast as it can, with hundreds of calls under way, does not stop the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::task::JoinSet;

use crate::harness::{Fixture, eventually, get, put};

const UNDER_WAY: u64 = 300;

#[tokio::test(flavor = "multi_thread")]
async fn another_connection_is_neither_refused_nor_left_behind() {
    let fixture = Fixture::start().await;
    let (hot, mut other) = (fixture.client().await, fixture.client().await);
    let (rounds, mut flood) = (Arc::new(AtomicU64::new(0)), JoinSet::<()>::new());
    for number in 0..UNDER_WAY {
        let (mut hot, rounds, key) = (hot.clone(), Arc::clone(&rounds), format!("hot{number}"));
        flood.spawn(async move {
            loop {
                hot.put(put(&key, vec![1; 2000])).await.unwrap();
                hot.get(get(&key)).await.unwrap();
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    eventually(async || rounds.load(Ordering::Relaxed) > UNDER_WAY).await;
    // The flood is the clock: as fast or slow as the machine is.
    let before = rounds.load(Ordering::Relaxed);
    for number in 0..20 {
        other.put(put("other", vec![number])).await.unwrap();
        assert_eq!(
            other.get(get("other")).await.unwrap().into_inner().value.unwrap()[..],
            [number]
        );
    }
    let of_each = (rounds.load(Ordering::Relaxed) - before) / UNDER_WAY;
    assert!(of_each <= 5 * 20, "each hot caller had {of_each} rounds while the other had 20");
    assert!(flood.try_join_next().is_none(), "the flood has ended");
}
