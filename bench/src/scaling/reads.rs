//! Reads in memory: a second thread, and batches of keys.

use anyhow::Result;

use super::rounds::Form;
use super::{BATCH, Figure, Rounds};
use crate::probe::MemoryProbe;
use crate::workload::{Scenario, Workload, name};

/// Two threads over one; or else this share of what a loop that only reads memory gains.
const GAIN_OF_TWO: f64 = 1.8;
const SHARE_OF_THE_LOOP: f64 = 0.9;
/// A key of a batch over a single one, where values are in the index.
const GAIN_OF_A_BATCH: f64 = 1.8;

pub(super) fn measure(rounds: &Rounds<'_>) -> Result<Vec<Figure>> {
    let memory = MemoryProbe::new();
    let gain_of_the_loop = || Ok(memory.by_threads(2)? / memory.by_threads(1)?);
    let mut figures = Vec::new();
    for scenario in [Scenario::Mem8B, Scenario::Mem1Kb] {
        for workload in [Workload::GetHitUniform, Workload::ScanUniform] {
            let title = format!("{} {}", name(scenario), name(workload));
            eprintln!("{title}");
            let mut forms = vec![Form { threads: 1, batch: 1 }, Form { threads: 2, batch: 1 }];
            if (scenario, workload) == (Scenario::Mem8B, Workload::GetHitUniform) {
                forms.push(Form { threads: 2, batch: BATCH });
            }
            let cell = rounds.cell(scenario, workload);
            let (windows, of_the_loop) = rounds.measure(cell, &forms, None, gain_of_the_loop)?;
            let (one, two) = (windows[0].ops_per_s(), windows[1].ops_per_s());
            figures.extend([
                Figure::new(format!("{title}: a second, 1 thread"), one),
                Figure::new(format!("{title}: 2 threads over 1"), two / one)
                    .at_least(GAIN_OF_TWO.min(SHARE_OF_THE_LOOP * of_the_loop)),
                Figure::new(format!("{title}: the same of a bare loop of reads"), of_the_loop),
            ]);
            figures.extend(windows.get(2).map(|batches| {
                let name = format!("{title}: {BATCH} keys a call over 1");
                Figure::new(name, batches.ops_per_s() / two).at_least(GAIN_OF_A_BATCH)
            }));
        }
    }
    Ok(figures)
}
