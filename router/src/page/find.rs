//! Where a key is: the query of `/locate.json`, and its answer.
//!
//! Invariants: the key is one that a client could use (1 to 4096 bytes); any bytes can be asked for, as hex
//! or percent-encoded.

use percent_encoding::percent_decode_str;
use serde::Serialize;
use vmemkv_proto::limits::MAX_KEY_BYTES;

use crate::state::{ClusterState, hex};
use crate::text;

/// What a query must look like.
const USAGE: &str = "ask with ?key=TEXT, or with ?hex= and two digits for each byte";

/// Where a key is.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Place {
    key: String,
    shard_id: String,
    epoch: u64,
    /// The keys of the shard.
    range: String,
    node_id: String,
    address: String,
    map_version: u64,
}

/// The key that a query asks for, or why it asks for none.
pub(super) fn key_of(query: &str) -> Result<Vec<u8>, String> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let found = pairs.filter(|(name, _)| ["key", "hex"].contains(name)).collect::<Vec<_>>();
    let &[(name, value)] = found.as_slice() else { return Err(USAGE.to_owned()) };
    let bytes: Vec<u8> = percent_decode_str(value).collect();
    let key = if name == "key" {
        bytes
    } else {
        let digits = std::str::from_utf8(&bytes).ok().and_then(|digits| hex::decode(digits.trim()));
        digits.ok_or_else(|| "this is not hex: two digits for each byte".to_owned())?
    };
    match key.len() {
        0 => Err("a key has at least one byte".to_owned()),
        1..=MAX_KEY_BYTES => Ok(key),
        more => Err(format!("a key has at most {MAX_KEY_BYTES} bytes, not {more}")),
    }
}

/// Where a key is; `None`: there is no shard yet.
pub(super) fn place(state: &ClusterState, key: &[u8]) -> Option<Place> {
    let shard = state.shards.locate(key)?;
    Some(Place {
        key: text::key(key),
        shard_id: shard.shard_id.to_string(),
        epoch: shard.epoch,
        range: text::range(&shard.start, &shard.end),
        node_id: shard.owner.to_string(),
        address: text::cut(state.nodes.address(shard.owner)),
        map_version: state.cluster.map_version,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_text_or_hex() {
        assert_eq!(key_of("key=planet%2Fmars").unwrap(), b"planet/mars");
        // A plus is a plus: this is no form.
        assert_eq!(key_of("x=1&key=a+b%26%ff").unwrap(), b"a+b&\xff");
        assert_eq!(key_of("hex=61fF").unwrap(), b"a\xff");
        assert_eq!(key_of("hex=%2061%20").unwrap(), b"a");
    }

    #[test]
    fn what_is_no_key_is_refused_with_a_reason() {
        let long = format!("key={}", "a".repeat(MAX_KEY_BYTES + 1));
        for (query, reason) in [
            ("", "?key=TEXT"),
            ("key", "?key=TEXT"),
            ("key=a&hex=61", "?key=TEXT"),
            ("key=", "at least one byte"),
            ("hex=", "at least one byte"),
            ("hex=6", "not hex"),
            ("hex=%ff", "not hex"),
            (long.as_str(), "at most 4096 bytes, not 4097"),
        ] {
            let refused = key_of(query).unwrap_err();
            assert!(refused.contains(reason), "{query:.20}: {refused}");
        }
    }
}
