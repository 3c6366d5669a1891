//! When records go to the device before their sync, and what a failure of that means.

use std::sync::Arc;

use super::ValueLog;
use super::value_log_test::{Bench, open};
use crate::error::{ErrorKind, Result};
use crate::io::Disk;
use crate::io::testing::{Fault, FaultDisk, Operation};
use crate::types::Value;

fn on_a_fault_disk(bench: &Bench) -> (ValueLog, Arc<FaultDisk>) {
    let faults = FaultDisk::new(Arc::clone(&bench.disk));
    let disk: Arc<dyn Disk> = faults.clone();
    (open(&disk, &[]), faults)
}

fn store(log: &ValueLog, len: usize) {
    log.store_once(b"key", Value::lasting(&vec![7; len])).unwrap().count();
}

/// Seals copies of 1 MiB in all, and checks what the file has.
fn copy(log: &ValueLog, record_bytes: u64, is_urgent: bool) -> Result<()> {
    let mut batch = log.begin_copy(Vec::new());
    let mut slots = Vec::new();
    for number in 0..(1 << 20) / record_bytes {
        let slot = batch.place(record_bytes)?;
        batch.slot(slot).fill(number as u8 + 1);
        slots.push(slot);
    }
    let mut told = [0; 2];
    batch.seal(is_urgent, &mut |written, handed| told = [told[0] + written, told[1] + handed])?;
    assert!(told == [1 << 20; 2], "{told:?}");
    for slot in slots {
        let (at, mut read) = (slot.location, vec![0; record_bytes as usize]);
        log.read_segment(log.segment_of(at), log.offset_in_segment(at), &mut read)?;
        assert!(read == batch.slot(slot), "{at:?}");
    }
    Ok(())
}

#[test]
fn large_values_hand_over_each_piece_that_they_complete() {
    for (len, values, handed) in [(65_536, 3, 0), (65_536, 16, 4), (1 << 20, 2, 2), (8000, 99, 0)] {
        let bench = Bench::new();
        let (log, faults) = on_a_fault_disk(&bench);
        (0..values).for_each(|_| store(&log, len));
        assert_eq!(faults.count(Operation::BeginWriteBack), handed, "{values} of {len} bytes");
    }
}

#[test]
fn no_sync_succeeds_after_values_could_not_be_handed_over() {
    let bench = Bench::new();
    let (log, faults) = on_a_fault_disk(&bench);
    faults.inject(Fault::new(&[Operation::BeginWriteBack], libc::EIO));
    store(&log, 1 << 20);
    assert_eq!(log.unsynced.sync(&|| Ok(())).unwrap_err().kind(), ErrorKind::ReadOnly);
}

#[test]
fn copies_are_written_by_the_page_unless_large_and_only_urgent_large_ones_do_not_wait() {
    let operations = |record_bytes, is_urgent| {
        let bench = Bench::new();
        let (log, faults) = on_a_fault_disk(&bench);
        copy(&log, record_bytes, is_urgent).unwrap();
        let kinds = [Operation::Write, Operation::BeginWriteBack, Operation::Sync];
        kinds.map(|kind| faults.count(kind))
    };
    // One write is the segment's header.
    assert_eq!([false, true].map(|is_urgent| operations(8192, is_urgent)), [[257, 0, 5]; 2]);
    assert_eq!(operations(65_536, false), [6, 0, 5]);
    assert_eq!(operations(65_536, true), [6, 5, 1]);
}

#[test]
fn copies_that_could_not_be_handed_over_are_a_failed_sync() {
    let bench = Bench::new();
    let (log, faults) = on_a_fault_disk(&bench);
    faults.inject(Fault::new(&[Operation::BeginWriteBack], libc::EIO).at(2));
    assert!(copy(&log, 65_536, true).is_err());
    assert!(log.sync_has_failed());
}
