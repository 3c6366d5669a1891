//! Servers that are slow or lost: callers hear what the others have done.

use super::*;

#[tokio::test]
async fn a_lost_server_fails_only_its_own_keys_of_a_batch() {
    let mut set = set().await;
    set.fake.kill(2);
    let (client, keys) = (set.client.with_deadline(Duration::from_secs(3)), [10, 30, 11].map(key));
    let puts = keys.iter().map(|key| Operation::put(key, "x"));
    let (found, written) = tokio::join!(client.batch_get(&keys), client.batch_put(puts));
    assert!(found.iter().map(Result::is_ok).eq([true, false, true]), "{found:?}");
    assert!(written.iter().map(Result::is_ok).eq([true, false, true]), "{written:?}");
}

#[tokio::test]
async fn results_do_not_wait_for_a_lost_server() {
    let mut set = set().await;
    set.fake.kill(2);
    let keys = vec![key(10).into(), key(30).into()];
    let frame = v1::BatchGetRequest { keys, ..Default::default() };
    let mut answers = set.kv.batch_get(iter([frame])).await.unwrap().into_inner();
    let first = answers.message().await.unwrap().unwrap();
    assert_eq!((first.results.len(), first.done), (1, false));
}

#[tokio::test]
async fn a_range_may_take_longer_to_delete_than_one_call() {
    let set = set().await;
    (0..21).for_each(|_| set.fake.fault("delete_range", Fault::Late(Duration::from_millis(170))));
    let client = set.client.with_deadline(Duration::from_secs(3));
    assert_eq!(client.delete_range(..).await.unwrap(), 200);
}

#[tokio::test]
async fn a_lost_server_is_not_waited_for_with_each_segment() {
    let mut set = set().await;
    set.fake.kill(2);
    let client = set.client.with_deadline(Duration::from_secs(2));
    let puts = (0..100).map(|n| Operation::put_if_absent(key(30 + n / 2), "x"));
    let results = tokio::time::timeout(Duration::from_secs(15), client.batch_put(puts)).await;
    assert!(results.unwrap().iter().all(Result::is_err));
}
