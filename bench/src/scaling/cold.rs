//! Reads from the disk by few threads: how busy batches and scans keep the device, beside fio.
//!
//! Invariant: the goal is a share of what fio makes on a file that it has for itself. A virtual drive is not equally fast
//! for all files, so fio reads the store's own too: that figure tells the drive's part in a miss from the engine's.

use std::path::Path;

use anyhow::Result;

use super::fio::Fio;
use super::rounds::{Form, OURS};
use super::{BATCH, Figure, Rounds};
use crate::corpus::Corpus;
use crate::probe::{PAGE_BYTES, ReadProbe};
use crate::runner::{Limit, MEMORY_LIMIT_BYTES, SWAP_FILE_BYTES};
use crate::workload::{Cell, Flavour, Scenario, Workload};

/// Too few to keep a device busy by waiting for one read each.
const THREADS: usize = 2;
/// Reads that are to be under way, and the share of fio's rate at that depth.
const DEPTH: usize = 16;
const SHARE_OF_FIO: f64 = 0.7;

pub(super) fn measure(rounds: &Rounds<'_>) -> Result<Vec<Figure>> {
    let disk = ReadProbe::new(&rounds.scratch.path("reads"), PAGE_BYTES)?;
    let on_new_file = Fio::of_file(disk.path())?;
    let fio = |data: &Path| {
        Ok([on_new_file.reads_per_s(DEPTH)?, Fio::of_values(data)?.reads_per_s(DEPTH)?])
    };
    let (memory_bytes, swap_bytes) = (MEMORY_LIMIT_BYTES, SWAP_FILE_BYTES);
    let limit = Limit { memory_bytes, swap_bytes, dir: rounds.dir.to_owned() };
    let gets = rounds.cell(Scenario::Ltm1Kb, Workload::GetHitUniform);
    let scans = Cell { workload: Workload::ScanUniform, flavour: Flavour::Field, ..gets };
    // Keys came in random order, so each value is a read of its own, until a rest has put them in order.
    // Then a scan has fewer reads to make than are to be under way: those figures have no goal.
    let cases = [
        ("1kb-ltm batch get", gets, BATCH, false),
        ("1kb-ltm scan, values scattered", scans, 1, false),
        ("1kb-ltm scan, values in order", scans, 1, true),
    ];
    let mut figures = Vec::new();
    for (title, cell, batch, rested) in cases {
        eprintln!("{title}");
        let corpus = Corpus { rested, ..Corpus::of(&cell, OURS) };
        let forms = [Form { threads: THREADS, batch }];
        let (windows, [fio, fio_on_values]) =
            rounds.measure_on(&corpus, cell, &forms, Some(&limit), fio)?;
        let reads = windows[0].median(|window| window.device_reads as f64 / window.seconds);
        let in_flight = windows[0].median(|window| window.reads_in_flight.unwrap_or(f64::NAN));
        let share = Figure::new(format!("{title}: share of fio at depth {DEPTH}"), reads / fio);
        let in_flight = Figure::new(format!("{title}: reads under way, on average"), in_flight);
        figures.extend([
            Figure::new(format!("{title}: operations a second"), windows[0].ops_per_s()),
            Figure::new(format!("{title}: device reads a second"), reads),
            Figure::new(format!("{title}: fio's reads, a new file"), fio),
            Figure::new(format!("{title}: fio's reads, the store's files"), fio_on_values),
        ]);
        figures.extend(match rested {
            true => [share, in_flight],
            false => [share.at_least(SHARE_OF_FIO), in_flight.at_least(DEPTH as f64)],
        });
    }
    Ok(figures)
}
