//! Measured processes: this program started again, under a memory limit if asked for.
//!
//! Invariants: a measured process does one task and answers on its standard output, one JSON object
//! a line; it ends when its standard input does, so it never outlives the run; one that the kernel
//! killed for memory is reported as that, never as a figure.

mod cgroup;
pub(crate) mod page_cache;
pub(crate) mod swap;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, set_parent_process_death_signal, waitid,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use cgroup::Cgroup;
pub(crate) use cgroup::own_limit_bytes;
use swap::Swap;

use crate::task::Task;

/// Exit status of a measured process whose starter is gone.
const ORPHANED: i32 = 3;
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The usual limit.
pub(crate) const MEMORY_LIMIT_BYTES: u64 = 1 << 30;
/// The usual swap file.
pub(crate) const SWAP_FILE_BYTES: u64 = 8 << 30;

/// What limits a measured process.
#[derive(Clone, Debug)]
pub(crate) struct Limit {
    /// Most memory in bytes, page cache included.
    pub(crate) memory_bytes: u64,
    /// Size of the swap file for a machine without swap; 0 = no swap at all.
    pub(crate) swap_bytes: u64,
    /// Where the swap file goes.
    pub(crate) dir: PathBuf,
}

/// What the limit was and how near the process came.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LimitReport {
    /// Most memory in bytes, page cache included.
    pub(crate) memory_limit_bytes: u64,
    /// The most that was used; null where the kernel does not say.
    pub(crate) memory_peak_bytes: Option<u64>,
    /// The most that was in swap, seen every 100 ms; null where the kernel does not say.
    pub(crate) swap_peak_bytes: Option<u64>,
    /// Size of the swap file that was made for the run; 0 = the machine has swap, or none was
    /// wanted.
    pub(crate) swap_file_bytes: u64,
    /// `v1` or `v2`.
    pub(crate) cgroup: String,
}

impl LimitReport {
    /// A line for people.
    pub(crate) fn text(&self) -> String {
        let mebibytes = |bytes: Option<u64>| match bytes {
            Some(bytes) => format!("{} MiB", bytes >> 20),
            None => "unknown".to_owned(),
        };
        format!(
            "memory limit {} MiB (cgroup {}): peak {}, swap {}",
            self.memory_limit_bytes >> 20,
            self.cgroup,
            mebibytes(self.memory_peak_bytes),
            mebibytes(self.swap_peak_bytes)
        )
    }
}

/// A running measured process.
pub(crate) struct Measured {
    child: Child,
    /// A byte lets the process go on, the end ends it.
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    limits: Option<Limits>,
}

/// The limit's own resources, in the order in which they go.
struct Limits {
    watch: Watch,
    cgroup: Arc<Cgroup>,
    swap_bytes: u64,
    _swap: Option<Arc<Swap>>,
}

impl Measured {
    /// Starts the task in a process of its own.
    pub(crate) fn start(task: &Task, limit: Option<&Limit>) -> Result<Self> {
        note_interrupts();
        // What is started after Ctrl-C may wait for what has ended by it.
        check_interrupt()?;
        let limits = limit.map(Limits::make).transpose()?;
        let program = std::env::current_exe().context("find the path of this program")?;
        let mut command = Command::new(program);
        command.arg("measured").arg("--task").arg(serde_json::to_string(task)?);
        if let Some(limits) = &limits {
            command.arg("--cgroup").arg(limits.cgroup.path());
        }
        if matches!(task, Task::Cell { .. }) {
            // It is stopped in turns. When the shell of a run ends, the kernel hangs up on a group with stopped
            // members, and lets them all go on.
            command.process_group(0);
        }
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("start the measured process")?;
        let input = child.stdin.take().context("the measured process has no input")?;
        let output = child.stdout.take().context("the measured process has no output")?;
        Ok(Self { child, input, output: BufReader::new(output), limits })
    }

    /// The next answer; an error if the process ended instead.
    pub(crate) fn answer<T: DeserializeOwned>(&mut self) -> Result<T> {
        // Ctrl-C does not reach one that has a group of its own.
        while !self.answers_within(LOOK_EVERY) {
            check_interrupt()?;
        }
        let mut line = String::new();
        self.output.read_line(&mut line).context("read from the measured process")?;
        if line.is_empty() {
            let status = self.child.wait().context("wait for the measured process")?;
            note_interrupt(status);
            let limits = self.limits.as_ref();
            if let Some(limits) = limits.filter(|limits| limits.cgroup.memory_use().kills > 0) {
                let limit = limits.cgroup.limit_bytes();
                bail!("the measured process was killed for memory (limit {limit} bytes)");
            }
            if let Some(signal) = status.signal() {
                bail!("the measured process was killed by signal {signal}");
            }
            bail!("the measured process failed ({status})");
        }
        serde_json::from_str(&line).with_context(|| format!("the measured process said {line:?}"))
    }

    /// Whether [`answer`](Self::answer) has something to say before `time` is over. A signal ends the wait early.
    pub(crate) fn answers_within(&self, time: Duration) -> bool {
        let output = &mut [PollFd::new(self.output.get_ref(), PollFlags::IN)];
        !self.output.buffer().is_empty() || poll(output, time.try_into().ok().as_ref()) == Ok(1)
    }

    /// Ends its wait in [`reply_and_wait`].
    pub(crate) fn let_go_on(&mut self) -> Result<()> {
        self.input.write_all(b"\n").context("the measured process has ended")
    }

    /// Stops it, and waits until all its threads stand still or it has ended.
    pub(crate) fn stop(&self) -> Result<()> {
        let process = Pid::from_child(&self.child);
        kill_process(process, Signal::STOP).context("stop the measured process")?;
        let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(process), until).map(drop).context("wait for the measured process")
    }

    /// Takes back [`stop`](Self::stop).
    pub(crate) fn resume(&self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::CONT)
            .context("resume the measured process")
    }

    /// Lets it go on without its limit. What that did until now, if there was one.
    pub(crate) fn lift_limit(&self) -> Result<Option<LimitReport>> {
        let Some(limits) = &self.limits else { return Ok(None) };
        let report = limits.report();
        limits.cgroup.lift()?;
        Ok(Some(report))
    }

    /// Its process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills it with SIGKILL, as a crash would.
    pub(crate) fn kill(mut self) -> Result<()> {
        self.child.kill().context("kill the measured process")?;
        self.child.wait().context("wait for the measured process")?;
        Ok(())
    }

    /// Waits for its end. What the limit did, if there was one.
    pub(crate) fn finish(mut self) -> Result<Option<LimitReport>> {
        let status = self.child.wait().context("wait for the measured process")?;
        if !status.success() {
            bail!("the measured process failed ({status})");
        }
        Ok(self.limits.as_ref().map(Limits::report))
    }
}

impl Drop for Measured {
    fn drop(&mut self) {
        // Only after an error is it still there; its group cannot go before it.
        if self.child.try_wait().is_ok_and(|status| status.is_none()) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Runs a task to its end: its one answer, and what the limit did.
pub(crate) fn run<T: DeserializeOwned>(
    task: &Task,
    limit: Option<&Limit>,
) -> Result<(T, Option<LimitReport>)> {
    let mut process = Measured::start(task, limit)?;
    let answer = process.answer()?;
    Ok((answer, process.finish()?))
}

impl Limits {
    fn make(limit: &Limit) -> Result<Self> {
        let without_swap = limit.swap_bytes == 0 && swap::is_there();
        let cgroup = Arc::new(Cgroup::make(limit.memory_bytes, without_swap)?);
        let swap = match limit.swap_bytes {
            0 => None,
            bytes => Swap::shared(&limit.dir, bytes)?,
        };
        let swap_bytes = swap.as_ref().map_or(0, |_| limit.swap_bytes);
        let watch = Watch::start(Arc::clone(&cgroup));
        Ok(Self { watch, cgroup, swap_bytes, _swap: swap })
    }

    fn report(&self) -> LimitReport {
        LimitReport {
            memory_limit_bytes: self.cgroup.limit_bytes(),
            memory_peak_bytes: self.cgroup.memory_use().peak_bytes,
            swap_peak_bytes: self.watch.swap_peak(),
            swap_file_bytes: self.swap_bytes,
            cgroup: self.cgroup.version().to_owned(),
        }
    }
}

/// Looks at the swap use of a group until it is dropped: kernels before 6.5 keep no peak.
struct Watch {
    shared: Arc<Watched>,
    thread: Option<JoinHandle<()>>,
}

struct Watched {
    /// Set once; the thread sees it at its next look. Orders nothing.
    is_over: AtomicBool,
    /// The peak plus 1; 0 = the kernel does not say. Orders nothing.
    swap_peak: AtomicU64,
}

impl Watch {
    fn start(cgroup: Arc<Cgroup>) -> Self {
        let shared =
            Arc::new(Watched { is_over: AtomicBool::new(false), swap_peak: AtomicU64::new(0) });
        let watched = Arc::clone(&shared);
        let thread = std::thread::spawn(move || {
            while !watched.is_over.load(Ordering::Relaxed) {
                if let Some(bytes) = cgroup.memory_use().swap_bytes {
                    watched.swap_peak.fetch_max(bytes + 1, Ordering::Relaxed);
                }
                std::thread::sleep(LOOK_EVERY);
            }
        });
        Self { shared, thread: Some(thread) }
    }

    fn swap_peak(&self) -> Option<u64> {
        self.shared.swap_peak.load(Ordering::Relaxed).checked_sub(1)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // It holds the group; one that panicked does not any more.
            let _ = thread.join();
        }
    }
}

/// Whether Ctrl-C was pressed, or a process that was started here was ended by it. Set once; orders nothing.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// To be told how a process ended that does part of a measurement.
pub(crate) fn note_interrupt(status: ExitStatus) {
    if status.signal() == Some(libc::SIGINT) {
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
    }
}

/// An error after Ctrl-C: whoever goes on after a failed measurement must not go on then.
pub(crate) fn check_interrupt() -> Result<()> {
    ensure!(!IS_INTERRUPTED.load(Ordering::Relaxed), "interrupted");
    Ok(())
}

/// Ctrl-C goes to the whole process group: the measured processes in it end, and from now on this one only notes it, to
/// report that, take back limits and remove copies. Programs that it starts do not inherit that.
pub(crate) fn note_interrupts() {
    extern "C" fn note(_signal: libc::c_int) {
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
    }
    // SAFETY: a handler may store to an atomic, and this one does nothing else.
    unsafe { libc::signal(libc::SIGINT, note as *const () as libc::sighandler_t) };
}

/// The measured process's side: enters the limit before it does anything else, and ends with the
/// process that started it.
pub(crate) fn enter(cgroup: Option<&Path>) -> Result<()> {
    // SAFETY: the default action installs no handler.
    unsafe { libc::signal(libc::SIGINT, libc::SIG_DFL) };
    cgroup.map_or(Ok(()), Cgroup::enter)?;
    std::thread::spawn(|| {
        // The pipe ends, or cannot be read, when nobody waits for us.
        while std::io::stdin().read_exact(&mut [0]).is_ok() {
            GO_ON.wait();
        }
        std::process::exit(ORPHANED);
    });
    Ok(())
}

/// Sends an answer to the process that started this one.
pub(crate) fn reply<T: Serialize>(answer: &T) -> Result<()> {
    let mut line = serde_json::to_string(answer)?;
    line.push('\n');
    let mut output = std::io::stdout().lock();
    output.write_all(line.as_bytes()).and_then(|()| output.flush()).context("answer")
}

/// Where the thread that reads the standard input meets the one in [`reply_and_wait`].
static GO_ON: Barrier = Barrier::new(2);

/// Sends an answer, and waits for [`Measured::let_go_on`].
pub(crate) fn reply_and_wait<T: Serialize>(answer: &T) -> Result<()> {
    reply(answer)?;
    GO_ON.wait();
    Ok(())
}

/// Has the kernel kill this process when the thread that started it ends: while it is stopped it reads no input.
pub(crate) fn end_with_the_starter() -> Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL)).context("ask to end with the run")
}

/// Waits to be killed.
pub(crate) fn wait_for_the_kill() -> ! {
    loop {
        std::thread::park();
    }
}
