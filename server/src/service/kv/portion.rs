//! Portions: as many operations of a frame as the rates of its caller's token and of its keys let pass at a time.
//!
//! Invariants: without a rate a frame is one portion; a portion is empty only if its frame is; who may not have a key, or
//! still waits for its token, uses up nothing of a prefix or of a [throttle](crate::throttles).

use bytes::Bytes;
use vmemkv_engine::KeyRange;
use vmemkv_proto::v1;
use vmemkv_proto::v1::batch_operation::Operation;
use vmemkv_secure::Role;

use super::caller::Caller;
use super::write;

/// An operation of a frame.
pub(super) trait Keyed: Sync {
    /// What its caller needs for its key.
    const ROLE: Role;

    fn key(&self) -> &[u8];

    /// The size of the value that it writes.
    fn value_bytes(&self) -> usize {
        0
    }
}

impl Keyed for Bytes {
    const ROLE: Role = Role::Read;

    fn key(&self) -> &[u8] {
        self
    }
}

impl Keyed for v1::BatchOperation {
    const ROLE: Role = Role::Write;

    fn key(&self) -> &[u8] {
        write::key_of(self)
    }

    fn value_bytes(&self) -> usize {
        if let Some(Operation::Put(put)) = &self.operation { put.value.len() } else { 0 }
    }
}

/// Waits until the first of the operations that are `left` may be done; answers how many.
pub(super) async fn next<K: Keyed>(caller: &Caller, left: &[K]) -> usize {
    let of_token = &left[..caller.access.portion(left.len())];
    let end = caller.node.rates.end_of_portion(&allowed(caller, of_token));
    whole(caller, &left[..end.unwrap_or(of_token.len())]).await
}

/// The same for all of them at once, however long others then have to wait.
pub(super) async fn whole<K: Keyed>(caller: &Caller, operations: &[K]) -> usize {
    caller.access.pace(operations.len()).await;
    let turns = caller.node.rates.frame(&allowed(caller, operations).map(|(_, key)| key));
    turns.wait().await;
    if K::ROLE == Role::Write {
        let within = |range: &KeyRange| {
            let keys = allowed(caller, operations).filter(|(_, key)| range.contains(key));
            keys.map(|(place, key)| key.len() + operations[place].value_bytes()).sum()
        };
        caller.node.throttles.bytes(within).await;
    }
    operations.len()
}

/// The keys that the caller may have, with their places.
fn allowed<'a, K: Keyed>(
    caller: &Caller,
    operations: &'a [K],
) -> impl Iterator<Item = (usize, &'a [u8])> + Clone {
    let keys = operations.iter().map(K::key).enumerate();
    keys.filter(|(_, key)| caller.access.key(K::ROLE, key).is_ok())
}
