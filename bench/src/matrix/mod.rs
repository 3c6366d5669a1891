//! `matrix`: every cell on every store, into one results file that a later run goes on with.
//!
//! Invariants: the file has each cell as soon as it is measured; a store that failed is in it as a
//! failure; data of a group of cells goes when the group is done.

mod demand;
mod estimate;
mod others;
mod wanted;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::Serialize;

use crate::args::{Place, seconds};
use crate::compare::{BUDGET_BYTES, Compared, Comparison, Contestant, NamedChoice};
use crate::corpus::{self, Corpus};
use crate::output::{self, Report};
use crate::results::{
    Commits, Environment, MeasuredCell, MeasuredStore, Origin, OtherResult, Results,
};
use crate::runner::{self, Limit, MEMORY_LIMIT_BYTES, SWAP_FILE_BYTES};
use crate::verdict::Verdict;
use crate::workload::{After, Cell, Flavour, MIN_RECORDS, Scenario, Touch, Workload, name};

use demand::Demand;
use estimate::Estimate;
use wanted::Wanted;

/// The seeds' threads, and 2.
const THREADS: [u16; 5] = [1, 2, 4, 16, 32];
const QUICK_THREADS: [u16; 1] = [16];
const QUICK_MEMORY_LIMIT_BYTES: u64 = 512 << 20;
const STORES: &str = "vmemkv,vmemkv:baseline,vmemkv:bf,vmemkv:pinrandom,vmemkv:pinseq,\
                      rocksdb,rocksdb-blobdb,lmdb";
const QUICK_STORES: &str = "vmemkv,rocksdb:seed,rocksdb-blobdb:seed,lmdb:seed";

/// Every cell of the matrix on every store, then the other measurements; resumable.
///
/// Goes on with what `--out` lacks, so it may be stopped at any time. All of it takes days on a small
/// machine: `--quick` takes three quarters of an hour, and flags choose a part. Corpora are removed
/// when their cells are done. Ends with the cells that were won, and those that were lost.
#[derive(Args, Debug)]
pub(crate) struct MatrixArguments {
    /// 16 threads, the seeds' flavour, vmemkv and rivals as the seeds set them, small corpora, one short
    /// round; other flags change that
    #[arg(long)]
    quick: bool,
    /// The results file: made, or filled up
    #[arg(long, value_name = "FILE", default_value = "results.json")]
    out: PathBuf,
    /// Also take over what this results file has and `--out` lacks, such as a store measured elsewhere
    #[arg(long, value_name = "FILE")]
    merge: Vec<PathBuf>,
    /// Measure again what another commit of vmemkv has measured, and what has failed
    #[arg(long)]
    anew: bool,
    /// With --anew: keep what the commits from this one (say, the engine's last change) up to the program's own
    /// have measured, unless their sources were changed
    #[arg(long, value_name = "COMMIT", requires = "anew")]
    since: Option<String>,
    /// Begin nothing new after so many minutes
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    minutes: Option<u64>,
    /// Only cells, none of the other measurements (`splits`, `jobs` and so on); implied by --quick and
    /// by every flag that chooses cells
    #[arg(long)]
    cells_only: bool,
    /// Only these flavours
    #[arg(long, value_enum, value_delimiter = ',')]
    flavour: Vec<Flavour>,
    /// Only these scenarios
    #[arg(long, value_enum, value_delimiter = ',')]
    scenario: Vec<Scenario>,
    /// Only these workloads
    #[arg(long, value_enum, value_delimiter = ',')]
    workload: Vec<Workload>,
    /// Threads that issue operations [default: 1,2,4,16,32]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: Vec<u16>,
    /// The stores, ours first [default: the variants of vmemkv, and all rivals in both configurations]
    #[arg(long, value_delimiter = ',')]
    stores: Vec<NamedChoice>,
    /// How often each store is measured in a cell [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,
    /// Length of the timed windows [default: 5, ycsb-e 30]
    #[arg(long, value_parser = seconds)]
    seconds: Option<f64>,
    /// Records of each corpus [default: by scenario]
    #[arg(long, value_parser = clap::value_parser!(u64).range(MIN_RECORDS..=1 << 32))]
    records: Option<u64>,
    /// How values are read
    #[arg(long, value_enum, default_value = "line")]
    touch: Touch,
    /// Let each store do this job before it is measured
    #[arg(long, value_enum)]
    after: Option<After>,
    /// Memory limit of the scenarios that are larger than memory, in bytes [default: 1 GiB]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(16 << 20..))]
    memory_limit: Option<u64>,
    /// Swap file for them on a machine without swap; 0 = no swap at all
    #[arg(long, value_name = "BYTES", default_value_t = SWAP_FILE_BYTES)]
    swap_bytes: u64,
    /// Disk for all data of a cell: fewer stores take turns where their copies would pass it
    #[arg(long, value_name = "BYTES", default_value_t = BUDGET_BYTES)]
    disk_bytes: u64,
    #[command(flatten)]
    place: Place,
}

/// What the subcommand reports; the figures are in the results file.
#[derive(Clone, Debug, Serialize)]
struct MatrixResult {
    /// Entries that were measured or taken over now.
    measured: usize,
    /// Those that are still missing, because the time was up.
    left: usize,
    /// What failed or was not as it should be.
    problems: Vec<String>,
    #[serde(flatten)]
    verdict: Verdict,
}

/// Runs the subcommand; false if a store failed or did not hold what it should.
pub(crate) fn run(arguments: &MatrixArguments) -> Result<bool> {
    let kept = Commits::of_flags(arguments.anew, arguments.since.as_deref())?;
    let mut results = Results::read_or_empty(&arguments.out)?;
    let after = arguments.after.map(name);
    ensure!(
        results.cells.is_empty() || results.after == after,
        "{} has cells with another --after: name another --out",
        arguments.out.display()
    );
    results.after = after;
    let foreign = arguments.merge.iter().map(|path| Results::read(path));
    let foreign = foreign.collect::<Result<Vec<_>>>()?;
    let measured = foreign.iter().map(|one| results.merge(one.clone())).sum();
    results.write(&arguments.out)?;
    let dir = corpus::open_directory(&arguments.place.dir)?;
    let environment = results.position_of(Environment::of(&dir));
    let mut run = Run {
        arguments,
        kept,
        contestants: arguments.contestants()?,
        dir,
        environment,
        ends: arguments.minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes)),
        results,
        foreign,
        measured,
        left: 0,
        problems: Vec::new(),
    };
    run.cells()?;
    if arguments.is_everything() {
        run.others()?;
    }
    let result = MatrixResult {
        measured: run.measured,
        left: run.left,
        problems: run.problems,
        verdict: Verdict::of(&run.results),
    };
    output::write(&result, arguments.place.json.as_deref())?;
    Ok(result.problems.is_empty())
}

impl MatrixArguments {
    fn wanted(&self) -> Wanted {
        let (flavours, threads) = match self.quick {
            true => (&[Flavour::Seed][..], &QUICK_THREADS[..]),
            false => (&[][..], &THREADS[..]),
        };
        let or = |given: &[u16], usual: &[u16]| {
            if given.is_empty() { usual.to_vec() } else { given.to_vec() }
        };
        Wanted {
            flavours: if self.flavour.is_empty() {
                flavours.to_vec()
            } else {
                self.flavour.clone()
            },
            scenarios: self.scenario.clone(),
            workloads: self.workload.clone(),
            threads: or(&self.threads, threads),
            records: self.records,
            seconds: self.seconds,
            touch: self.touch,
            is_quick: self.quick,
        }
    }

    fn contestants(&self) -> Result<Vec<Contestant>> {
        if !self.stores.is_empty() {
            return Contestant::all(&self.stores);
        }
        let usual = if self.quick { QUICK_STORES } else { STORES };
        let usual = usual.split(',').map(str::parse).collect::<Result<Vec<NamedChoice>, _>>();
        Contestant::all(&usual.map_err(anyhow::Error::msg)?)
    }

    fn limit(&self, cell: &Cell, dir: &Path) -> Option<Limit> {
        let usual = if self.quick { QUICK_MEMORY_LIMIT_BYTES } else { MEMORY_LIMIT_BYTES };
        cell.scenario.is_larger_than_memory().then(|| Limit {
            memory_bytes: self.memory_limit.unwrap_or(usual),
            swap_bytes: self.swap_bytes,
            dir: dir.to_owned(),
        })
    }

    fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { 3 })
    }

    fn is_everything(&self) -> bool {
        let chooses = !(self.flavour.is_empty()
            && self.scenario.is_empty()
            && self.workload.is_empty()
            && self.threads.is_empty());
        !(self.quick || self.cells_only || chooses)
    }
}

/// A run of the subcommand.
struct Run<'a> {
    arguments: &'a MatrixArguments,
    kept: Commits,
    /// Those of every cell, without figures.
    contestants: Vec<Contestant>,
    /// Of all data.
    dir: PathBuf,
    /// Position of this machine in the results.
    environment: usize,
    /// Nothing begins afterwards.
    ends: Option<Instant>,
    results: Results,
    /// Those of `--merge`.
    foreign: Vec<Results>,
    measured: usize,
    left: usize,
    problems: Vec<String>,
}

impl Run<'_> {
    fn cells(&mut self) -> Result<()> {
        let stores: Vec<_> = self.contestants.iter().map(Contestant::measured).collect();
        let mut groups = self.arguments.wanted().groups();
        for group in &mut groups {
            group.retain(|cell| {
                let limit = self.arguments.limit(cell, &self.dir);
                let demand = Demand {
                    cell,
                    stores: &stores,
                    rounds: self.arguments.rounds() as usize,
                    memory_limit_bytes: limit.map(|limit| limit.memory_bytes),
                    kept: &self.kept,
                    anew: self.arguments.anew,
                };
                let found = demand.find(&self.results);
                if found.is_some_and(|found| !found.stores.iter().all(MeasuredStore::is_sound)) {
                    self.problems.push(format!("{} (--anew measures it again)", title(cell)));
                }
                found.is_none()
            });
        }
        let total: usize = groups.iter().map(Vec::len).sum();
        let (began, mut estimate, mut done) = (Instant::now(), Estimate::default(), 0);
        for (position, group) in groups.iter().enumerate() {
            for (number, cell) in group.iter().enumerate() {
                if self.is_over() {
                    self.left = total - done;
                    return Ok(());
                }
                let later = groups[position + 1..].iter().flatten();
                let rest = estimate.of(group[number..].iter().chain(later));
                eprintln!("{}", heading(cell, done + 1, total, began.elapsed(), rest));
                let cell_began = Instant::now();
                self.cell(cell)?;
                estimate.add(cell, cell_began.elapsed());
                done += 1;
            }
            self.remove_data(group)?;
        }
        Ok(())
    }

    /// Measures a cell. One that cannot be measured keeps nobody from the next, perhaps hours later.
    fn cell(&mut self, cell: &Cell) -> Result<()> {
        match self.compared(cell) {
            Ok(cell) => self.results.put(cell),
            Err(error) => {
                runner::check_interrupt()?;
                let problem = format!("{}: {error:#}", title(cell));
                eprintln!("vmemkv-bench: {problem}");
                self.problems.push(problem);
                return Ok(());
            }
        }
        self.measured += 1;
        // It has taken the place of what was merged into it.
        for foreign in &self.foreign {
            self.results.merge(foreign.clone());
        }
        self.results.write(&self.arguments.out)
    }

    /// Refuses to replace a cell by one that lacks a store: its figures may have taken hours.
    fn check_nothing_is_lost(&self, cell: &Cell) -> Result<()> {
        let names = |results: &Results| -> Vec<String> {
            let stores = results.cell(cell).into_iter().flat_map(|known| &known.stores);
            stores.map(|store| format!("{}:{}", store.store, store.config)).collect()
        };
        let mut lost = names(&self.results);
        let measured = self.contestants.iter().map(Contestant::full_name);
        let kept: Vec<_> = measured.chain(self.foreign.iter().flat_map(names)).collect();
        lost.retain(|name| !kept.contains(name));
        ensure!(
            lost.is_empty() || self.arguments.anew,
            "the results have it with {} too: name them, or another --out, or give them up by --anew",
            lost.join(", ")
        );
        Ok(())
    }

    fn compared(&mut self, cell: &Cell) -> Result<MeasuredCell> {
        self.check_nothing_is_lost(cell)?;
        let Self { arguments, dir, .. } = &*self;
        let comparison = Comparison {
            cell: *cell,
            after: arguments.after,
            rounds: arguments.rounds(),
            seconds: Some(cell.seconds),
            limit: arguments.limit(cell, dir),
            disk_bytes: arguments.disk_bytes,
            dir,
        };
        let command = comparison.command(&self.contestants);
        let compared = comparison.run(self.contestants.clone())?;
        let Compared { cell, contestants, physical, is_sound } = &compared;
        let first = contestants.first().and_then(|one| one.failure.as_ref());
        ensure!(
            contestants.iter().any(|one| one.failure.is_none()),
            "no store could be measured: {}",
            first.map_or("there is none", String::as_str)
        );
        let measured = MeasuredCell {
            scenario: name(cell.scenario),
            workload: name(cell.workload),
            flavour: name(cell.flavour),
            threads: cell.threads,
            records: cell.records,
            seconds: cell.seconds,
            stores: contestants.iter().map(Contestant::measured).collect(),
            disk_limit: *physical,
            origin: Origin::now(command, self.environment),
        };
        if !is_sound {
            self.problems.push(title(cell));
        }
        Ok(measured)
    }

    fn others(&mut self) -> Result<()> {
        for name in others::NAMES {
            let is_there = self
                .results
                .others
                .iter()
                .any(|known| known.name == name && self.kept.include(&known.origin));
            if is_there {
                continue;
            }
            if self.is_over() {
                self.left += 1;
                continue;
            }
            eprintln!("{name}");
            match others::run(name, &self.dir) {
                Ok(result) => {
                    let origin = Origin::now(others::command(name), self.environment);
                    self.results.put_other(OtherResult { name: name.into(), result, origin });
                    self.measured += 1;
                    self.results.write(&self.arguments.out)?;
                }
                Err(error) => {
                    runner::check_interrupt()?;
                    self.problems.push(format!("{error:#}"));
                }
            }
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.ends.is_some_and(|ends| Instant::now() >= ends)
    }

    /// Removes the corpora of a group of cells.
    fn remove_data(&self, group: &[Cell]) -> Result<()> {
        for cell in group.iter().filter(|cell| cell.loaded_records() > 0) {
            for one in &self.contestants {
                for corpus in Corpus::of(cell, one.store).with_that_of(one.store) {
                    corpus.remove(&self.dir).context("remove a corpus")?;
                }
            }
        }
        Ok(())
    }
}

/// The line above a cell.
fn heading(
    cell: &Cell,
    number: usize,
    of: usize,
    took: Duration,
    rest: Option<Duration>,
) -> String {
    let minutes = |time: Duration| time.as_secs().div_ceil(60);
    let rest = rest.map_or(String::new(), |rest| format!(", about {} left", minutes(rest)));
    format!("cell {number} of {of}: {} ({} min so far{rest})", title(cell), minutes(took),)
}

fn title(cell: &Cell) -> String {
    let Cell { flavour, scenario, workload, threads, .. } = *cell;
    format!("{} {} {}, {threads} threads", name(flavour), name(scenario), name(workload))
}

impl Report for MatrixResult {
    fn text(&self) -> String {
        let mut text = self.verdict.summary();
        if self.left > 0 {
            text += &format!("\n{} still to be measured: run the command again", self.left);
        }
        for problem in &self.problems {
            text += &format!("\nnot sound: {problem}");
        }
        text
    }
}
