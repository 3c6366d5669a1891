//! What the flusher writes ahead of time, which only speed would show.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Wal;
use super::reference::{SyncValues, no_values};
use super::testing::{options, os_disk, replay, write};
use crate::io::Disk;
use crate::io::testing::{FaultDisk, Operation};

/// A log that writes no zeros ahead, as on a full disk.
fn start(faults: &Arc<FaultDisk>, sync_values: SyncValues) -> Wal {
    let disk: Arc<dyn Disk> = faults.clone();
    let wal = replay(&disk, 0, 0).unwrap().start(&options(), sync_values).unwrap();
    wal.gather(1);
    wal
}

#[test]
fn a_group_that_enters_a_page_blanks_it_first() {
    let dir = tempfile::tempdir().unwrap();
    let faults = FaultDisk::new(os_disk(&dir));
    let wal = start(&faults, no_values());
    let writes = |_| {
        let before = faults.count(Operation::Write);
        write(&wal, b"short").unwrap();
        faults.count(Operation::Write) - before
    };
    assert_eq!([0, 1, 2].map(writes), [2, 1, 1]);
}

#[test]
fn records_go_to_the_device_before_their_values_are_synced() {
    let dir = tempfile::tempdir().unwrap();
    let faults = FaultDisk::new(os_disk(&dir));
    let handed = Arc::new(AtomicU64::new(0));
    let (disk, seen) = (Arc::clone(&faults), Arc::clone(&handed));
    let sync_values = move |first: &dyn Fn() -> _| {
        let before = disk.count(Operation::BeginWriteBack);
        let result = first();
        seen.fetch_add(disk.count(Operation::BeginWriteBack) - before, Ordering::Relaxed);
        result
    };
    write(&start(&faults, Box::new(sync_values)), b"value").unwrap();
    assert_eq!(handed.load(Ordering::Relaxed), 1);
}
