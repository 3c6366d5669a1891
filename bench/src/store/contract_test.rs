//! What the bench relies on in every store, ours and those rivals that are built in.

use std::path::Path;

use super::{Store, StoreChoice, StoreName};

fn stores() -> Vec<StoreName> {
    let names = ["vmemkv", "vmemkv:baseline", "rocksdb", "rocksdb-blobdb", "lmdb"];
    let all = names.iter().flat_map(|name| {
        name.parse::<StoreChoice>().map(|choice| choice.stores().to_vec()).expect("a store")
    });
    all.filter(|store| store.check_built().is_ok()).collect()
}

/// Calls `test` with each store, open in a directory of its own.
fn each(test: impl Fn(Box<dyn Store>, &dyn Fn() -> Box<dyn Store>)) {
    for name in stores() {
        eprintln!("{}", name.name());
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("dir");
        let open = || name.open(&Path::new(dir.path()).join("data")).expect("open");
        test(open(), &open);
    }
}

fn get(store: &dyn Store, key: &[u8]) -> Option<Vec<u8>> {
    let mut found = None;
    let is_there = store.get(key, &mut |value| found = Some(value.to_vec())).expect("get");
    assert_eq!(is_there, found.is_some());
    found
}

#[test]
fn writes_keep_their_conditions() {
    each(|store, _| {
        assert!(!store.update(b"key", b"early").expect("update"));
        assert!(!store.delete(b"key").expect("delete"));
        assert_eq!(get(store.as_ref(), b"key"), None);
        assert!(store.insert(b"key", b"first").expect("insert"));
        assert!(!store.insert(b"key", b"second").expect("insert again"));
        assert_eq!(get(store.as_ref(), b"key").as_deref(), Some(&b"first"[..]));
        assert!(store.update(b"key", &[7; 70_000]).expect("update"));
        assert_eq!(get(store.as_ref(), b"key"), Some(vec![7; 70_000]));
        assert!(store.delete(b"key").expect("delete"));
        assert_eq!((get(store.as_ref(), b"key"), store.count().expect("count")), (None, 0));
        store.close().expect("close");
    });
}

#[test]
fn what_was_loaded_and_what_was_written_is_there_after_a_reopen() {
    let pair = |i: u32| (format!("key{i:05}").into_bytes(), vec![i as u8; 1 + i as usize % 1500]);
    each(|store, reopen| {
        // Backwards: no store may count on an order.
        store.load((0..3000).rev().map(pair).collect()).expect("load");
        store.unload((0..1000).map(|i| pair(3 * i).0).collect()).expect("unload");
        store.settle().expect("settle");
        store.rest().expect("rest");
        store.close().expect("close");
        let store = reopen();
        store.warm_up_writes().expect("warm up");
        assert_eq!(store.count().expect("count"), 2000);
        assert!(store.insert(b"new", b"value").expect("insert"));
        store.close().expect("close");
        let store = reopen();
        assert_eq!(get(store.as_ref(), b"new").as_deref(), Some(&b"value"[..]));
        for i in (0..3000).step_by(7) {
            let (key, value) = pair(i);
            assert_eq!(get(store.as_ref(), &key), (i % 3 != 0).then_some(value), "{i}");
        }
        let pairs: Vec<_> = (0..300).map(pair).collect();
        let keys: Vec<&[u8]> = pairs.iter().map(|(key, _)| &key[..]).collect();
        let mut bytes = 0;
        let found = store.get_each(&keys, &mut |value| bytes += value.len()).expect("get each");
        let expected = pairs.iter().zip(0..).filter(|(_, i)| i % 3 != 0);
        assert_eq!((found, bytes), (200, expected.map(|((_, value), _)| value.len()).sum()));
        store.close().expect("close");
    });
}

#[test]
fn scans_are_in_order_and_end_at_their_limit() {
    let key = |i: u8| vec![b'k', i];
    each(|store, _| {
        store.load((0..200).map(|i| (key(i), vec![i; 300])).collect()).expect("load");
        let scan = |start: u8, limit| {
            let mut entries = Vec::new();
            let read = &mut |key: &[u8], value: &[u8]| entries.push((key.to_vec(), value.to_vec()));
            let count = store.scan(&key(start), limit, read).expect("scan");
            assert_eq!(count, entries.len());
            entries
        };
        let expected: Vec<_> = (50..150).map(|i| (key(i), vec![i; 300])).collect();
        assert_eq!(scan(50, 100), expected);
        assert_eq!(scan(195, 100).len(), 5);
        assert!(scan(201, 100).is_empty());
        store.close().expect("close");
    });
}

#[test]
fn a_defragment_keeps_what_is_there() {
    let pair = |i: u32| (format!("key{:04}", i * 617 % 1009).into_bytes(), vec![i as u8; 300]);
    each(|store, reopen| {
        store.load((0..1009).map(pair).collect()).expect("load");
        store.unload((0..500).map(|i| pair(i).0).collect()).expect("unload");
        store.settle().expect("settle");
        store.defragment().expect("defragment");
        let store = reopen();
        for (i, (key, value)) in (0..1009).map(pair).enumerate() {
            assert_eq!(get(store.as_ref(), &key), (i >= 500).then_some(value), "{i}");
        }
        store.close().expect("close");
    });
}
