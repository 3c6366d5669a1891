//! vmemkv, called by its Rust client: with the shard map, and with an id for each write.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use vmemkv_client::{Client, Operation};

use super::work::{KEYS_PER_FRAME, Op, Work, check_value};

/// One connection's work, by a client of its own that knows the router at `address`.
pub(super) async fn run(address: &str, work: &mut Work) -> Result<()> {
    let client = Client::builder().address(address).connections_per_node(1).connect().await?;
    let (op, value_bytes) = (work.plan.op, work.plan.value_bytes);
    work.by_frames(|keys, values| call(&client, op, keys, values, value_bytes)).await
}

/// How many keys were answered.
async fn call(
    client: &Client,
    op: Op,
    keys: Vec<Bytes>,
    values: Vec<Bytes>,
    value_bytes: usize,
) -> Result<usize> {
    let check =
        |found: Option<Bytes>| check_value(&found.context("a key is missing")?, value_bytes);
    match op {
        Op::Get => check(client.get(&keys[0]).await?).map(|()| 1),
        Op::Put => Ok(client.put(&keys[0], values[0].clone()).await.map(|()| 1)?),
        Op::BatchGet => count(client.batch_get(keys).await, |found| check(found?)),
        Op::BatchPut => {
            let puts: Vec<_> =
                keys.iter().zip(values).map(|(key, value)| Operation::put(key, value)).collect();
            count(client.batch_put(puts).await, |written| {
                ensure!(written?.applied, "a write was not applied");
                Ok(())
            })
        }
        Op::Scan => {
            let entries = client.scan(keys[0].clone()..).limit(KEYS_PER_FRAME).collect().await?;
            count(entries, |entry| check_value(&entry.value, value_bytes))
        }
    }
}

/// How many results there are, if all pass the check.
fn count<T>(results: Vec<T>, check: impl Fn(T) -> Result<()>) -> Result<usize> {
    results.into_iter().try_fold(0, |passed, result| check(result).map(|()| passed + 1))
}
