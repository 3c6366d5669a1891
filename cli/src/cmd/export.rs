//! `vmemkv export`: writes keys and values to a file, in byte order.
//!
//! Invariants: FILE appears, whole and synced, when the export is done; until then it is FILE.partial,
//! which `--resume` cuts back to its last whole record and goes on behind.

use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::PathBuf;

use clap::Args;
use futures::TryStreamExt as _;
use vmemkv_client::KeyRange;

use crate::context::{Context, client_failure};
use crate::failure::{Failure, Result};
use crate::output::bytes_text;
use crate::process::EndSignals;
use crate::range::RangeArgs;
use crate::transfer::{
    FormatArgs, Origin, PartialFile, Progress, RecordWriter, WriteError, expiry_ms, write_failure,
};

/// What is written to the output at once.
const BUFFER_BYTES: usize = 256 << 10;

const EXAMPLES: &str = "\
Writes to FILE.partial and renames it when it is complete. `--resume` goes on with what an
interrupted export has left, if anything; FILE.vmemkv-export says of which cluster, keys and format
that is, and others are refused. Writes that run meanwhile are in the file or not.
Data that is not UTF-8 needs --encoding hex or base64. Of a key that expires JSON lines say when,
as \"expiry_ms\" (milliseconds since 1970); CSV and TSV do not: after an import it stays.
A terminal is shown control characters as escapes: to keep an export, run it without one (no -t).

Examples:
  vmemkv export all.jsonl
  vmemkv export users.tsv --format tsv --prefix user:
  vmemkv export - --encoding base64 | gzip > all.jsonl.gz";

/// Flags of `vmemkv export`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ExportArgs {
    /// The file, replaced if it exists; `-`: stdout
    #[arg(value_name = "FILE|-")]
    pub file: PathBuf,
    /// The keys.
    #[command(flatten)]
    pub range: RangeArgs,
    /// The file's format.
    #[command(flatten)]
    pub format: FormatArgs,
    /// Go on with an export that was interrupted
    #[arg(long)]
    pub resume: bool,
}

/// What has been written.
#[derive(Debug, Default)]
struct Tally {
    entries: u64,
    bytes: u64,
    /// Entries that were in the partial file.
    skipped: u64,
    /// Entries that expire although the file does not say so.
    expire: u64,
    /// An entry cannot be written in this encoding: going on would not help.
    is_unwritable: bool,
}

/// Runs the command.
pub async fn run(args: &ExportArgs, context: &Context) -> Result {
    args.format.check()?;
    let range = args.range.to_range(args.format.encoding)?;
    let to_stdout = matches!(args.file.to_str(), Some("-" | "/dev/stdout" | "/dev/fd/1"));
    // A file behind a descriptor is the shell's: it is not replaced.
    let is_descriptor =
        ["/dev/stderr", "/dev/fd", "/proc"].iter().any(|it| args.file.starts_with(it));
    let special =
        is_descriptor || fs::metadata(&args.file).is_ok_and(|metadata| !metadata.is_file());
    if args.resume && (to_stdout || special) {
        return Err(Failure::usage("only an export to a file can be resumed"));
    }
    let mut progress = Progress::start("export", context.output, None);
    let mut tally = Tally::default();
    if to_stdout || special {
        let (is_terminal, output): (_, Box<dyn Write + Send>) = if to_stdout {
            (context.output.stdout_is_terminal(), Box::new(io::stdout()))
        } else {
            let file = OpenOptions::new().write(true).append(is_descriptor).open(&args.file);
            let file = file.map_err(|error| write_failure(&args.file, &error))?;
            (file.is_terminal(), Box::new(file))
        };
        let output = BufWriter::with_capacity(BUFFER_BYTES, output);
        let mut writer = RecordWriter::new(output, args.format).on_terminal(is_terminal);
        writer.header().map_err(|error| write_failure(&args.file, &error))?;
        write(args, context, range, &mut writer, &mut tally, &mut progress).await?;
        writer.flush().map_err(|error| write_failure(&args.file, &error))?;
    } else {
        to_file(args, context, range, &mut tally, &mut progress).await?;
    }
    progress.finish();
    if tally.expire > 0 {
        context.output.note(format!(
            "warning: keys that expire: {}. This format does not say when, so after an import they stay for \
             good; --format jsonl says it",
            tally.expire
        ));
    }
    report(context, to_stdout, &tally, progress.seconds())
}

async fn to_file(
    args: &ExportArgs,
    context: &Context,
    mut range: KeyRange,
    tally: &mut Tally,
    progress: &mut Progress,
) -> Result {
    let cluster_id = context.info(context.channel().await?).await?.cluster_id;
    let origin = Origin::new(cluster_id, &range, args.format);
    let partial = PartialFile::open(&args.file)?;
    let failure = |error: io::Error| write_failure(partial.path(), &error);
    let left = if args.resume { partial.left(&origin, &range, args.format)? } else { None };
    partial.begin(&origin, left.as_ref())?;
    let mut writer =
        RecordWriter::new(BufWriter::with_capacity(BUFFER_BYTES, partial.output()), args.format);
    match left {
        Some(left) => {
            tally.skipped = left.entries;
            range = KeyRange::new(after(&left.last_key).into(), range.into_wire().1);
        }
        None => writer.header().map_err(failure)?,
    }
    let resume = format!("{} is incomplete; --resume goes on with it", partial.path().display());
    context.say_at_timeout(Failure::timed_out("not done within --timeout").with_hint(&resume));
    let written = write(args, context, range, &mut writer, tally, progress).await;
    let written = written.and(writer.flush().map_err(failure));
    drop(writer);
    match written {
        Ok(()) => partial.finish(),
        Err(failure) if tally.is_unwritable || tally.skipped + tally.entries == 0 => {
            partial.discard().and(Err(failure))
        }
        Err(failure) => Err(failure.and_hint(resume)),
    }
}

async fn write<W: Write>(
    args: &ExportArgs,
    context: &Context,
    range: KeyRange,
    writer: &mut RecordWriter<W>,
    tally: &mut Tally,
    progress: &mut Progress,
) -> Result {
    if range.is_empty() {
        return Ok(());
    }
    let client = context.client().await?;
    let mut signals = EndSignals::listen()?;
    let mut entries = client.scan(range).stream();
    loop {
        // While entries are at hand nothing else here waits, and only a wait lets --timeout end it.
        tokio::task::consume_budget().await;
        let entry = tokio::select! {
            entry = entries.try_next() => entry.map_err(client_failure)?,
            name = signals.next() => {
                let message = format!("ended by {name} after {} entries", tally.entries);
                return Err(Failure::failed(message));
            }
        };
        let Some(entry) = entry else { return Ok(()) };
        let expiry_ms = expiry_ms(entry.expires);
        let written = writer.write(&entry.key, &entry.value, expiry_ms);
        let bytes = written.map_err(|error| match error {
            WriteError::Encoding(reason) => {
                tally.is_unwritable = true;
                Failure::failed(reason)
            }
            WriteError::Io(error) => write_failure(&args.file, &error),
        })?;
        tally.entries += 1;
        tally.bytes += bytes;
        tally.expire += u64::from(expiry_ms > 0 && !args.format.format.has_expiry());
        progress.update(tally.bytes, tally.entries);
    }
}

/// The first key behind `key`.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn report(context: &Context, to_stdout: bool, tally: &Tally, seconds: f64) -> Result {
    let text = if context.output.is_json() {
        serde_json::json!({
            "entries": tally.entries, "skipped": tally.skipped, "bytes": tally.bytes,
            "seconds": seconds,
        })
        .to_string()
    } else {
        let size = bytes_text(tally.bytes);
        let before = match tally.skipped {
            0 => String::new(),
            skipped => format!(" ({skipped} were written before)"),
        };
        format!("exported {} entries{before}, {size}, in {seconds:.1} s", tally.entries)
    };
    // Stdout holds the data then.
    if to_stdout {
        context.output.note(text);
        return Ok(());
    }
    context.output.line(text)
}
