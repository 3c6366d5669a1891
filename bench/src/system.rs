//! What the operating system knows about this process and the disk under a directory.
//!
//! Invariant: a figure that the system does not give is an error or has a named substitute, never
//! a silent zero.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::syncs;

const TMPFS_MAGIC: i64 = 0x0102_1994;
const RAMFS_MAGIC: i64 = 0x8584_58f6;
const PAGE_BYTES: u64 = 4096;

/// The block device that holds a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Device {
    statistics: Option<PathBuf>,
}

impl Device {
    /// The device under `dir`; none for file systems without one, such as overlays.
    pub(crate) fn of(dir: &Path) -> Result<Self> {
        let device = fs::metadata(dir).with_context(|| format!("look at {}", dir.display()))?.dev();
        let (major, minor) = (libc::major(device), libc::minor(device));
        let path = PathBuf::from(format!("/sys/dev/block/{major}:{minor}/stat"));
        Ok(Self { statistics: path.exists().then_some(path) })
    }

    /// Where the number of device reads comes from.
    pub(crate) fn source(&self) -> &'static str {
        if self.statistics.is_some() { "device" } else { "process pages" }
    }

    /// Its name and, where the kernel knows it, its model.
    pub(crate) fn description(&self) -> Option<String> {
        // A partition has the model of the drive, which is the directory above it.
        let device = self.statistics.as_ref()?.parent()?.canonicalize().ok()?;
        let whole = if device.join("partition").exists() { device.parent()? } else { &device };
        let name = whole.file_name()?.to_str()?.to_owned();
        let model = fs::read_to_string(whole.join("device/model")).unwrap_or_default();
        Some(if model.is_empty() { name } else { format!("{name}, {}", model.trim()) })
    }

    /// Reads that the device has completed, of all processes.
    pub(crate) fn reads(&self) -> Option<DeviceReads> {
        Some(DeviceReads { count: self.statistic(0)?, under_way_ms: self.statistic(3)? })
    }

    /// Whether it has requests under way.
    pub(crate) fn is_busy(&self) -> bool {
        self.statistic(8).is_some_and(|requests| requests > 0)
    }

    /// Bytes that the device has written, of all processes.
    pub(crate) fn written_bytes(&self) -> Option<u64> {
        // Sectors, which are of 512 bytes there whatever the device's own are.
        Some(512 * self.statistic(6)?)
    }

    fn statistic(&self, position: usize) -> Option<u64> {
        let text = fs::read_to_string(self.statistics.as_ref()?).ok()?;
        text.split_whitespace().nth(position)?.parse().ok()
    }
}

/// Reads of a device.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct DeviceReads {
    pub(crate) count: u64,
    /// The times of all of them, added up.
    under_way_ms: u64,
}

impl DeviceReads {
    /// Adds those between two looks at the device.
    pub(crate) fn add(&mut self, before: Self, after: Self) {
        self.count += after.count.saturating_sub(before.count);
        self.under_way_ms += after.under_way_ms.saturating_sub(before.under_way_ms);
    }

    /// How many were under way on average, if they were those of so many seconds (Little's law).
    pub(crate) fn in_flight(self, seconds: f64) -> f64 {
        if seconds > 0.0 { self.under_way_ms as f64 / 1e3 / seconds } else { 0.0 }
    }
}

/// Resources used, since some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    /// Processor time of all threads of this process, in seconds.
    pub(crate) cpu_s: f64,
    /// Reads of the device by all processes; without a device, pages that this process read.
    pub(crate) device_reads: u64,
    /// Bytes that this process had read from a device.
    pub(crate) device_read_bytes: u64,
    /// Syncs of this process.
    pub(crate) syncs: u64,
}

impl Usage {
    /// Since the process started (the device: since the machine did).
    pub(crate) fn now(device: &Device) -> Self {
        let device_read_bytes = read_bytes();
        Self {
            cpu_s: cpu_seconds(),
            device_reads: device
                .reads()
                .map_or(device_read_bytes / PAGE_BYTES, |reads| reads.count),
            device_read_bytes,
            syncs: syncs::count(),
        }
    }

    /// The difference to an earlier look.
    pub(crate) fn since(self, earlier: &Self) -> Self {
        Self {
            cpu_s: self.cpu_s - earlier.cpu_s,
            device_reads: self.device_reads.saturating_sub(earlier.device_reads),
            device_read_bytes: self.device_read_bytes.saturating_sub(earlier.device_read_bytes),
            syncs: self.syncs - earlier.syncs,
        }
    }
}

/// Bytes that this process has read from devices; 0 where the system does not count them.
pub(crate) fn read_bytes() -> u64 {
    field("/proc/self/io", "read_bytes:").unwrap_or(0)
}

fn cpu_seconds() -> f64 {
    // SAFETY: a zeroed rusage is a valid value of a plain C struct, and getrusage only writes to
    // the one it is given.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    seconds(usage.ru_utime) + seconds(usage.ru_stime)
}

/// The memory that this process has, in bytes.
pub(crate) fn rss_bytes() -> Result<u64> {
    let kibibytes = field("/proc/self/status", "VmRSS:");
    Ok(1024 * kibibytes.context("/proc/self/status has no VmRSS")?)
}

/// The most memory that this process has had, in bytes.
pub(crate) fn peak_rss_bytes() -> Result<u64> {
    let kibibytes = field("/proc/self/status", "VmHWM:");
    Ok(1024 * kibibytes.context("/proc/self/status has no VmHWM")?)
}

/// The memory that this process may use, page cache included: its control group's, or the machine's.
pub(crate) fn memory_bytes() -> Result<u64> {
    let kibibytes = field("/proc/meminfo", "MemTotal:");
    let machine = 1024 * kibibytes.context("/proc/meminfo has no MemTotal")?;
    Ok(crate::runner::own_limit_bytes().map_or(machine, |limit| limit.min(machine)))
}

/// Where the data of a file ends. Behind it there may be a hole much longer than the disk, if the
/// file is a store's map; space that is allocated counts as data.
pub(crate) fn end_of_data(file: &File) -> io::Result<u64> {
    let metadata = file.metadata()?;
    if 512 * metadata.blocks() >= metadata.len() {
        return Ok(metadata.len());
    }
    // SAFETY: moves the position of an open file; touches no memory.
    let seek = |from: i64, to: i32| unsafe { libc::lseek(file.as_raw_fd(), from, to) };
    let mut end = 0;
    loop {
        let data = seek(end, libc::SEEK_DATA);
        let hole = if data < 0 { data } else { seek(data, libc::SEEK_HOLE) };
        if hole < 0 {
            let error = io::Error::last_os_error();
            // From there on there is no data.
            let is_the_end = data < 0 && error.raw_os_error() == Some(libc::ENXIO);
            (&*file).rewind()?;
            return if is_the_end { Ok(end.unsigned_abs()) } else { Err(error) };
        }
        end = hole;
    }
}

/// The number behind `name` at the start of a line of `file`.
fn field(file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// What the file system has allocated to everything below `dir`. Files may go meanwhile.
pub(crate) fn disk_bytes(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir).with_context(|| format!("read {}", dir.display()))? {
        let entry = entry?;
        match entry.metadata() {
            Ok(found) if found.is_dir() => bytes += disk_bytes(&entry.path())?,
            Ok(found) => bytes += 512 * found.blocks(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).context(format!("look at {}", entry.path().display())),
        }
    }
    Ok(bytes)
}

/// Refuses a directory that lives in memory: nothing there would be durable.
pub(crate) fn refuse_memory_file_system(dir: &Path) -> Result<()> {
    let path = std::ffi::CString::new(dir.as_os_str().as_encoded_bytes())?;
    // SAFETY: a zeroed statfs is a valid value of a plain C struct; statfs reads the path, which
    // ends with a zero byte, and writes to the struct only.
    let (status, kind) = unsafe {
        let mut stat: libc::statfs = std::mem::zeroed();
        let status = libc::statfs(path.as_ptr(), &raw mut stat);
        (status, stat.f_type)
    };
    if status != 0 {
        let error = io::Error::last_os_error();
        return Err(error).with_context(|| format!("look at the file system of {}", dir.display()));
    }
    if is_memory(kind) {
        bail!("{} is on a file system in memory: choose a disk with --dir", dir.display());
    }
    Ok(())
}

fn is_memory(kind: i64) -> bool {
    kind == TMPFS_MAGIC || kind == RAMFS_MAGIC
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::Values;
    use crate::workload::Flavour;

    #[test]
    fn work_costs_processor_time() {
        let before = Usage::now(&Device::default());
        let mut sum = 0u64;
        while Usage::now(&Device::default()).since(&before).cpu_s < 0.02 {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        assert!(sum > 0);
    }

    #[test]
    fn a_hole_at_the_end_is_not_data() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("dir");
        let path = dir.path().join("file");
        fs::write(&path, vec![7; 100_000]).expect("write");
        let file = File::options().read(true).write(true).open(&path).expect("open");
        assert_eq!(end_of_data(&file).expect("whole"), 100_000);
        file.set_len(1 << 40).expect("grow");
        let end = end_of_data(&file).expect("with a hole");
        assert!((100_000..200_000).contains(&end), "{end}");
        assert_eq!((&file).stream_position().expect("position"), 0);
        file.set_len(0).expect("cut");
        file.set_len(1 << 40).expect("grow");
        assert_eq!(end_of_data(&file).expect("hole"), 0);
    }

    #[test]
    fn reads_in_flight_are_their_times_over_the_window() {
        let at = |count, under_way_ms| DeviceReads { count, under_way_ms };
        let mut reads = DeviceReads::default();
        reads.add(at(10, 500), at(30, 4500));
        reads.add(at(100, 9000), at(110, 13_000));
        assert_eq!((reads.count, reads.in_flight(2.0), reads.in_flight(0.0)), (30, 4.0, 0.0));
    }

    #[test]
    fn memory_is_seen() {
        assert!(peak_rss_bytes().expect("peak") > 1 << 20);
    }

    #[test]
    fn file_systems_in_memory_are_refused() {
        assert!(is_memory(TMPFS_MAGIC) && is_memory(RAMFS_MAGIC) && !is_memory(0xef53));
        let shared = Path::new("/dev/shm");
        if fs::read_to_string("/proc/mounts").is_ok_and(|m| m.contains("tmpfs /dev/shm ")) {
            assert!(refuse_memory_file_system(shared).is_err());
        }
        assert!(refuse_memory_file_system(Path::new("/nowhere/at/all")).is_err());
    }

    #[test]
    fn allocated_blocks_count_and_holes_do_not() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("dir");
        fs::create_dir(dir.path().join("inner")).expect("mkdir");
        let file = File::create(dir.path().join("inner/hole")).expect("create");
        file.set_len(1 << 30).expect("hole");
        // A file system may compress.
        let bytes = Values::of_size(1 << 16, Flavour::Field).loaded(1);
        fs::write(dir.path().join("full"), bytes).expect("write");
        File::open(dir.path().join("full")).expect("open").sync_all().expect("sync");
        let bytes = disk_bytes(dir.path()).expect("bytes");
        assert!(((1 << 16)..(1 << 20)).contains(&bytes), "{bytes}");
    }
}
