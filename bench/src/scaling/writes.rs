//! Durable inserts: more threads, and what a single writer waits for beside the disk.

use anyhow::Result;

use super::rounds::Form;
use super::{Figure, Rounds};
use crate::compare::Physical;
use crate::probe::{PAGE_BYTES, SyncProbe};
use crate::workload::{Cell, Scenario, Workload};

const THREADS: [usize; 5] = [1, 2, 4, 16, 32];
/// The median of a single writer over that of a bare write and `fdatasync`.
const OVER_A_SYNC: f64 = 1.3;

pub(super) fn measure(rounds: &Rounds<'_>) -> Result<Vec<Figure>> {
    let cell = rounds.cell(Scenario::Mem1Kb, Workload::Insert);
    let forms = THREADS.map(|threads| Form { threads, batch: 1 });
    let syncs = SyncProbe::new(&rounds.scratch.path("syncs"), PAGE_BYTES)?;
    let (windows, sync_us) = rounds.measure(cell, &forms, None, || Ok(syncs.measure()?.p50_us))?;
    let alone_us = windows[0].median(|window| window.p50_us);
    let mut figures = vec![
        Figure::new("write and fdatasync of a page: median, us", sync_us),
        Figure::new("1kb-mem insert, 1 thread: median over that", alone_us / sync_us)
            .at_most(OVER_A_SYNC),
    ];
    let mut with_fewer = None;
    for (threads, windows) in THREADS.into_iter().zip(windows) {
        let (title, rate) = (format!("1kb-mem insert by {threads}"), windows.ops_per_s());
        let figure = Figure::new(format!("{title}: a second"), rate);
        figures.push(match with_fewer.replace(rate) {
            Some(least) => figure.at_least(least),
            None => figure,
        });
        let limit = Physical::measure(&Cell { threads, ..cell }, &rounds.scratch)?;
        if let Some(Physical::Writes(most)) = limit {
            figures.push(Figure::new(format!("{title}: share of the disk's limit"), rate / most));
        }
    }
    Ok(figures)
}
