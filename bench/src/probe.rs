//! What the machine does without a store: syncs of a file, random reads of the disk, random reads of memory.
//!
//! Invariants: files are written and synced before they are timed, so nothing timed needs new space; reads of the
//! disk go past the page cache.

use std::fs::{File, OpenOptions};
use std::hint::black_box;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use memmap2::{Advice, MmapMut};
use rand::RngExt as _;

use crate::histogram::Latencies;
use crate::random::{Stream, generator};

/// What a disk reads or writes at least.
pub(crate) const PAGE_BYTES: usize = 4096;
const HUGE_PAGE_BYTES: usize = 2 << 20;
const SYNCED_BYTES: usize = 64 << 20;
/// Much more than a device keeps in its own memory.
const READ_BYTES: usize = 1 << 30;
/// Much more than a processor's caches hold.
const MEMORY_BYTES: usize = 256 << 20;
const LENGTH: Duration = Duration::from_secs(1);

/// One write after another over a file, each synced.
pub(crate) struct SyncProbe {
    file: File,
    piece: Vec<u8>,
}

/// What a [`SyncProbe`] found.
pub(crate) struct Syncs {
    pub(crate) per_s: f64,
    /// The median of a write with its sync.
    pub(crate) p50_us: f64,
}

impl SyncProbe {
    /// For writes of the whole pages that hold `bytes`.
    pub(crate) fn new(path: &Path, bytes: usize) -> Result<Self> {
        let bytes = bytes.max(1).next_multiple_of(PAGE_BYTES);
        Ok(Self { file: written(path, SYNCED_BYTES.max(2 * bytes))?, piece: vec![7; bytes] })
    }

    /// Writes and syncs for a second.
    pub(crate) fn measure(&self) -> Result<Syncs> {
        let bytes = self.piece.len() as u64;
        eprintln!("measuring the disk: writes of {bytes} bytes and a sync");
        let places = self.file.metadata()?.len() / bytes;
        let (began, mut latencies) = (Instant::now(), Latencies::new()?);
        while began.elapsed() < LENGTH {
            let write_began = Instant::now();
            self.file.write_all_at(&self.piece, latencies.count() % places * bytes)?;
            self.file.sync_data()?;
            latencies.record(write_began.elapsed());
        }
        let per_s = latencies.count() as f64 / began.elapsed().as_secs_f64();
        Ok(Syncs { per_s, p50_us: latencies.quantile_us(0.5) })
    }
}

/// Reads at random places of a file.
pub(crate) struct ReadProbe {
    path: PathBuf,
    bytes: usize,
}

impl ReadProbe {
    /// For reads of `bytes`, which are whole pages.
    pub(crate) fn new(path: &Path, bytes: usize) -> Result<Self> {
        written(path, READ_BYTES)?;
        Ok(Self { path: path.to_owned(), bytes })
    }

    /// The file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads a second of so many threads, each of which waits for its read.
    pub(crate) fn by_threads(&self, threads: usize) -> Result<f64> {
        let Self { path, bytes } = self;
        eprintln!("measuring the disk: random reads of {bytes} bytes");
        let file = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path)?;
        sum_of_threads(threads, |thread| {
            let mut buffer = MmapMut::map_anon(bytes + 2 * HUGE_PAGE_BYTES)?;
            // A virtual drive fills scattered pages half as fast. Where this is refused, it is for the stores too.
            let _ = buffer.advise(Advice::HugePage);
            let start = buffer.as_ptr().align_offset(HUGE_PAGE_BYTES);
            // Its page fault is not timed.
            buffer[start..start + bytes].fill(1);
            let mut random = generator(Stream::Verify, thread);
            times_per_s(|| {
                let offset = random.random_range(0..READ_BYTES / bytes) * bytes;
                Ok(file.read_exact_at(&mut buffer[start..start + bytes], offset as u64)?)
            })
        })
    }
}

/// Reads at random places of memory, each waiting for the one before, as those of a look-up do.
pub(crate) struct MemoryProbe(Vec<u64>);

impl MemoryProbe {
    pub(crate) fn new() -> Self {
        let mut random = generator(Stream::Verify, 0);
        Self((0..MEMORY_BYTES / size_of::<u64>()).map(|_| random.random()).collect())
    }

    /// Reads a second of so many threads.
    pub(crate) fn by_threads(&self, threads: usize) -> Result<f64> {
        const BETWEEN_LOOKS_AT_THE_CLOCK: usize = 1024;
        let stretches = sum_of_threads(threads, |thread| {
            let (mut at, mut step) = (thread, 0);
            times_per_s(|| {
                for _ in 0..BETWEEN_LOOKS_AT_THE_CLOCK {
                    // Without the step the way would soon be a circle that fits the cache.
                    step += 1;
                    at = (self.0[at] as usize).wrapping_add(step) % self.0.len();
                }
                black_box(at);
                Ok(())
            })
        })?;
        Ok(stretches * BETWEEN_LOOKS_AT_THE_CLOCK as f64)
    }
}

/// A file of random bytes on the disk.
fn written(path: &Path, bytes: usize) -> Result<File> {
    let context = || format!("write {}", path.display());
    let file = File::create(path).with_context(context)?;
    let mut piece = vec![0; 1 << 20];
    generator(Stream::Verify, 2).fill(&mut piece[..]);
    for offset in (0..bytes).step_by(piece.len()) {
        file.write_all_at(&piece, offset as u64).with_context(context)?;
    }
    file.sync_all().with_context(context)?;
    Ok(file)
}

fn times_per_s(mut once: impl FnMut() -> Result<()>) -> Result<f64> {
    let (began, mut times) = (Instant::now(), 0);
    while began.elapsed() < LENGTH {
        once()?;
        times += 1;
    }
    Ok(f64::from(times) / began.elapsed().as_secs_f64())
}

fn sum_of_threads(threads: usize, rate: impl Fn(usize) -> Result<f64> + Sync) -> Result<f64> {
    let rate = &rate;
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..threads).map(|thread| scope.spawn(move || rate(thread))).collect();
        threads.into_iter().map(|one| one.join().map_err(|_| anyhow!("a reader panicked"))?).sum()
    })
}
