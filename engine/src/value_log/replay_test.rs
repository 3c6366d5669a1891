//! What a replay needs of the value log: the room that its records had, and files that stay readable.

use std::sync::Arc;

use super::Location;
use super::once::Adopted;
use super::placement::PAGE;
use super::tail::Lane;
use super::value_log_test::{Bench, fill_segment, make_base, open};
use crate::io::Disk;
use crate::io::testing::{FaultDisk, Operation};
use crate::types::Value;

/// Replay takes all below a record that is written once for base, and would need as much room again for what is there.
#[test]
fn nothing_is_written_once_above_records_that_no_manifest_has() {
    for is_committed in [false, true] {
        let bench = Bench::new();
        let log = open(&bench.disk, &[]);
        let filled = log.segment_of(fill_segment(&log)[0]);
        if is_committed {
            make_base(&log, &[]);
        } else {
            log.publish_base(&log.begin_base(&[])).unwrap();
        }
        let at = log.store_once(b"key", Value::lasting(&[7; 600])).unwrap().count();
        assert_eq!(log.segment_of(Location(at.location)) == filled, is_committed);
    }
}

#[test]
fn the_segment_that_was_being_filled_is_remembered_among_many_that_are_nearly_full() {
    let mut lane = Lane::default();
    (0..200)
        .for_each(|segment| lane.add_room(segment, if segment == 100 { 1 << 20 } else { PAGE }));
    assert!(lane.with_room.len() < 100 && lane.with_room.contains(&(100, 1 << 20)));
}

/// After a sync that failed, both only look clean.
#[test]
fn the_header_of_a_new_segment_is_written_again_with_a_record_that_may_not_be_durable() {
    let bench = Bench::new();
    let value = Value::lasting(&[7; 600]);
    let at = open(&bench.disk, &[]).store_once(b"key", value).unwrap().count();
    let faults = FaultDisk::new(Arc::clone(&bench.disk));
    let log = open(&(faults.clone() as Arc<dyn Disk>), &[]);
    let mut adopted = Adopted::default();
    log.found_reference(&mut adopted, at, false).unwrap();
    log.adopt(&adopted).unwrap();
    assert_eq!(faults.count(Operation::Write), 2);
}
