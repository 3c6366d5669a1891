//! Writes with request ids: retried after unknown outcomes, and applied once.

use std::time::Duration;

use futures::future::join_all;
use tonic::Status;
use vmemkv_client::{ApiError, Client, ErrorKind, IncrementOptions, Operation};

use crate::fake::{Fake, Fault, until};

async fn named(nodes: u64) -> (Fake, Client) {
    let fake = Fake::start_named(nodes).await;
    let client = Client::builder().address(fake.router.as_str()).deadline(Duration::from_secs(3));
    (fake, client.connect().await.unwrap())
}

fn lost() -> Fault {
    Fault::ApplyThen(Status::unavailable("who knows"))
}

#[tokio::test]
async fn m16_a_lost_answer_is_asked_for_again_and_applied_once() {
    let (fake, client) = named(1).await;
    fake.fault("put", lost());
    fake.fault("put", lost());
    let written = client.put_if_absent("k", "1").await.unwrap();
    assert!(written.applied, "the answer of the first attempt");
    assert_eq!((fake.calls("put"), fake.state.lock().applied.len()), (3, 1));
    fake.fault("delete", lost());
    assert!(client.delete("k").await.unwrap(), "it was there");
    let named = fake.state.lock().named.clone();
    let first = named[0].serial;
    let serials: Vec<_> =
        named.iter().map(|id| (id.serial - first, id.ack_below - first)).collect();
    assert_eq!(serials, [(0, 0), (0, 0), (0, 0), (1, 1), (1, 1)]);
    assert!(named.iter().all(|id| id.session == named[0].session && id.session != 0));
}

#[tokio::test]
async fn m16_an_increment_counts_once_however_often_it_is_sent() {
    let (fake, client) = named(1).await;
    fake.fault("increment", lost());
    fake.fault("increment", lost());
    assert_eq!(client.increment("n", 5).await.unwrap(), 5);
    assert_eq!((fake.calls("increment"), fake.state.lock().applied.len()), (3, 1));
    let calls = (0..50).map(|_| client.increment("n", -1));
    let mut values: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    values.sort_unstable();
    assert!(values.into_iter().eq(-45..5), "each has a value of its own");
    let options = IncrementOptions::new().initial(100);
    assert_eq!(client.increment_with("other", 1, options).await.unwrap(), 101);
    client.put("text", "1").await.unwrap();
    let refused = client.increment("text", 1).await.unwrap_err();
    assert_eq!((refused.kind(), refused.is_unknown()), (ErrorKind::FailedPrecondition, false));
}

#[tokio::test]
async fn a_range_is_not_deleted_again_where_its_shard_was_split() {
    let (fake, client) = named(1).await;
    for key in ["a", "b", "m", "n"] {
        client.put(key, "old").await.unwrap();
    }
    fake.fault("delete_range", Fault::ApplyThenSplit("m"));
    assert_eq!(client.delete_range("a".."z").await.unwrap(), 4);
    assert_eq!(client.get("m").await.unwrap().as_deref(), Some(&b"new"[..]));
}

#[tokio::test]
async fn a_batch_asks_again_for_what_was_lost() {
    let (fake, client) = named(2).await;
    fake.state.lock().split(b"k5");
    fake.state.lock().move_shard(b"k5", 2);
    let operations = || (0..10).map(|n| Operation::put_if_absent(format!("k{n}"), "v"));
    fake.fault("batch_put", lost());
    fake.fault("batch_put", Fault::FailAll(ApiError::new(ErrorKind::Unavailable, "who knows")));
    for result in client.batch_put(operations()).await {
        assert!(result.unwrap().applied);
    }
    assert_eq!(fake.state.lock().applied.len(), 10);
    let serials: std::collections::HashSet<_> =
        fake.state.lock().results.keys().map(|(_, serial)| *serial).collect();
    assert_eq!(serials.len(), 10, "each operation has a name of its own");
}

/// One write of a frame is told that the session is forgotten, another one nothing: what is in doubt is
/// not sent again without its name.
#[tokio::test]
async fn what_is_in_doubt_keeps_its_name_beside_a_forgotten_session() {
    let (fake, client) = named(1).await;
    let puts = || ["a", "b"].map(|key| Operation::put(key, "1"));
    fake.fault("batch_put", Fault::ForgetThenLose);
    let results = client.batch_put(puts()).await;
    assert!(results[0].as_ref().unwrap().applied, "sent again in another session");
    assert!(results[1].as_ref().unwrap_err().is_unknown(), "{results:?}");
    let applied = fake.state.lock().applied.clone();
    assert_eq!(applied, ["b", "a"], "once each");
}

#[tokio::test]
async fn a_batch_gets_over_the_refusal_of_its_names_in_every_answer() {
    for (nodes, knows_request_ids) in [(1, true), (3, true), (3, false)] {
        let (fake, client) = named(nodes).await;
        fake.cut(&["1", "2"]);
        let puts = || (0..9).map(|n| Operation::put(format!("{}", n % 3), format!("{n}")));
        // It learns the owners, and that they keep the order of a key.
        assert!(client.batch_put(puts()).await.iter().all(Result::is_ok));
        {
            let mut state = fake.state.lock();
            (state.knows_request_ids, state.forgotten) = (knows_request_ids, u64::MAX);
            state.put_chunk = 2;
            state.applied.clear();
        }
        let results = client.batch_put(puts()).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        let state = fake.state.lock();
        assert_eq!(state.applied.len(), 9, "once each");
        assert_eq!(state.data.values().collect::<Vec<_>>(), ["6", "7", "8"]);
    }
}

#[tokio::test]
async fn a_write_without_a_name_is_not_sent_again_when_it_is_aborted() {
    let (fake, client) = named(1).await;
    for _ in 0..2 {
        fake.fault("batch_put", Fault::FailAll(ApiError::new(ErrorKind::Aborted, "forgotten")));
    }
    let results = client.batch_put([Operation::put("k", "1")]).await;
    assert!(results[0].as_ref().unwrap_err().is_unknown());
    assert_eq!(fake.calls("batch_put"), 2);
}

#[tokio::test]
async fn m10_nothing_is_retried_for_another_generation_of_the_data() {
    let (fake, client) = named(1).await;
    client.put("k", "0").await.unwrap();
    for batch in [false, true] {
        let method = if batch { "batch_put" } else { "put" };
        let calls = fake.calls(method);
        fake.fault(method, Fault::Hang);
        let waiting = {
            let client = client.clone();
            tokio::spawn(async move {
                if batch {
                    let put = Operation::put("k", "1");
                    return client.batch_put([put]).await.remove(0).map(drop);
                }
                client.put("k", "1").await
            })
        };
        until(|| fake.calls(method) > calls).await;
        waiting.abort();
        // Applied, the answer lost; every other attempt is refused until the data is given up.
        fake.fault(method, lost());
        for _ in 0..100 {
            fake.fault(method, Fault::Refuse(ApiError::unavailable("later", 50).to_status()));
        }
        let applied = fake.state.lock().applied.len();
        let given_up = async {
            until(|| fake.state.lock().applied.len() > applied).await;
            let mut state = fake.state.lock();
            state.faults.clear();
            state.data.clear();
            state.results.clear();
            for shard in &mut state.shards {
                shard.epoch += 1 << 48;
            }
            state.changed();
        };
        let put = async {
            if batch {
                let put = Operation::put("k", "1");
                return client.batch_put([put]).await.remove(0).map(drop);
            }
            client.put("k", "1").await
        };
        let (error, ()) = tokio::join!(put, given_up);
        assert!(error.unwrap_err().is_unknown());
        assert_eq!(fake.state.lock().applied.len(), applied + 1, "not on the new data");
        assert!(fake.state.lock().data.is_empty());
    }
    client.put("k", "2").await.unwrap();
}

#[tokio::test]
async fn a_refusal_after_a_lost_answer_says_nothing_of_the_first_attempt() {
    let (fake, client) = named(1).await;
    let client = client.with_deadline(Duration::from_secs(1));
    fake.fault("put", lost());
    for _ in 0..50 {
        fake.fault("put", Fault::Refuse(ApiError::unavailable("no lease", 20).to_status()));
    }
    let error = client.put("k", "1").await.unwrap_err();
    assert!(error.is_unknown(), "{error}");
    fake.state.lock().faults.clear();
    fake.fault("put", lost());
    let refused = ApiError::new(ErrorKind::InvalidArgument, "no").with_not_applied();
    fake.fault("put", Fault::Refuse(refused.to_status()));
    assert!(client.put("k", "2").await.unwrap_err().is_unknown());
}

#[tokio::test]
async fn m23_writes_of_a_key_follow_one_another() {
    let (fake, client) = named(1).await;
    fake.fault("put", Fault::Refuse(ApiError::unavailable("later", 30).to_status()));
    let first = client.put("k", "1");
    let second = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        client.put("k", "2").await
    };
    let (first, second) = tokio::join!(first, second);
    first.unwrap();
    second.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap(), "2", "the first was not retried last");
}

#[tokio::test]
async fn servers_that_do_not_know_ids_get_none() {
    let (fake, client) = named(1).await;
    fake.state.lock().knows_request_ids = false;
    let results = client.batch_put((0..3).map(|n| Operation::put(format!("b{n}"), "v"))).await;
    assert!(results.into_iter().all(|result| result.unwrap().applied));
    client.put("k", "1").await.unwrap();
    assert_eq!(fake.state.lock().applied.len(), 4);
    let calls = fake.calls("put");
    fake.fault("put", lost());
    assert!(client.put("k", "2").await.unwrap_err().is_unknown());
    assert_eq!(fake.calls("put"), calls + 1, "as before");
}

#[tokio::test]
async fn refusals_of_ids_are_known_when_they_are_too_many_to_have_a_text() {
    let keys = || (0..1000).map(|n| format!("key{n}"));
    for as_batch in [true, false] {
        let (fake, client) = named(1).await;
        fake.state.lock().knows_request_ids = false;
        let failed = if as_batch {
            let results = client.batch_put(keys().map(|key| Operation::put(key, "v"))).await;
            results.iter().filter(|result| result.is_err()).count()
        } else {
            let results = join_all(keys().map(|key| client.put(key, "v"))).await;
            results.iter().filter(|result| result.is_err()).count()
        };
        assert_eq!((failed, fake.state.lock().applied.len()), (0, 1000), "as a batch: {as_batch}");
    }
}

#[tokio::test]
async fn a_forgotten_session_is_left_for_a_new_one() {
    let (fake, client) = named(1).await;
    client.put("k", "1").await.unwrap();
    let old = fake.state.lock().named[0].session;
    fake.state.lock().forgotten = old;
    client.put("k", "2").await.unwrap();
    assert!(fake.state.lock().named.last().unwrap().session > old);
    let now = fake.state.lock().named.last().unwrap().session;
    fake.state.lock().forgotten = now;
    let results = client.batch_put((0..3).map(|n| Operation::put(format!("b{n}"), "v"))).await;
    assert!(results.into_iter().all(|result| result.unwrap().applied));
    client.put("k", "2").await.unwrap();
    assert!(fake.state.lock().named.last().unwrap().session > now);
    // With an attempt in doubt it stays in doubt.
    let now = fake.state.lock().named.last().unwrap().session;
    fake.fault("put", Fault::Refuse(Status::unavailable("who knows")));
    fake.state.lock().forgotten = now;
    assert!(client.put("k", "3").await.unwrap_err().is_unknown());
    assert_eq!(client.get("k").await.unwrap().unwrap(), "2");
}
