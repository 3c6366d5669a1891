//! `vmemkv watch`: follows the changes of a range.
//!
//! Invariants: a change is printed when it comes; a token is printed, or kept in the file, after all changes
//! before it, so that a later watch misses none. Some may come again.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use futures::{FutureExt as _, TryStreamExt as _};
use vmemkv_client::{Change, Changes};

use crate::context::{Context, client_failure};
use crate::encoding::Encoding;
use crate::failure::{Failure, Result};
use crate::output::{Lines, Output};
use crate::process::EndSignals;
use crate::range::RangeArgs;

/// How often the file is written while changes come without a pause.
const KEEP_EVERY: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Prints put, the key and the value, or delete and the key, with tabs between them, from now on until
it is interrupted or --timeout is over. Then it says which token leads on from there. A terminal is
shown control characters as escapes; a pipe gets them as they are.

With --json the first line has the kind \"begin\": what is written after it is seen. Each line has a
token, from which a later watch goes on; of a range in several shards some changes before it may
come again.

Examples:
  vmemkv watch --prefix user:
  vmemkv watch --from 0a1b              go on from the token of an earlier watch
  vmemkv watch --keep seen.token        go on where the last watch with this file was";

/// Flags of `vmemkv watch`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct WatchArgs {
    /// The keys.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Go on from this token of an earlier watch of these keys
    #[arg(long, value_name = "TOKEN")]
    pub from: Option<String>,
    /// Keep the last token in this file, and go on from what it has (unless --from is given)
    #[arg(long, value_name = "FILE")]
    pub keep: Option<PathBuf>,
    /// How keys and values are written
    #[arg(long, value_enum, default_value_t, value_name = "ENCODING")]
    pub encoding: Encoding,
}

/// Runs the command.
pub async fn run(args: &WatchArgs, context: &Context) -> Result {
    let began = Instant::now();
    let range = args.range.to_range(args.encoding)?;
    let token = beginning(args)?;
    if range.is_empty() {
        return Ok(());
    }
    let mut signals = EndSignals::listen()?;
    let client = context.client().await?;
    let changes = client.watch_from(range, token).await.map_err(client_failure)?;
    let lines = context.output.writer();
    let kept = args.keep.as_deref().map(|path| (path, Instant::now()));
    let mut watch = Watch { args, output: context.output, changes, lines, kept, stuck_at: None };
    let ended = {
        let time = async {
            match context.globals.timeout {
                Some(time) => tokio::time::sleep(time.saturating_sub(began.elapsed())).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            ended = watch.follow() => ended,
            _ = signals.next() => Ok(()),
            () = time => Ok(()),
        }
    };
    if ended.as_ref().is_err_and(Failure::is_broken_pipe) {
        return ended;
    }
    watch.rest()?;
    if !context.output.is_json() {
        context.output.note(format!("to go on from here: --from {}", watch.token()));
    }
    ended
}

/// The token to go on from; empty: from now on.
fn beginning(args: &WatchArgs) -> Result<Bytes> {
    let (flag, text) = match (&args.from, &args.keep) {
        (Some(token), _) => ("--from".to_owned(), token.clone()),
        (None, Some(path)) => match std::fs::read_to_string(path) {
            Ok(text) => (path.display().to_string(), text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Bytes::new()),
            Err(error) => {
                return Err(Failure::io(format_args!("read {}", path.display()), &error));
            }
        },
        (None, None) => return Ok(Bytes::new()),
    };
    if text.trim().is_empty() {
        // It would mean: from now on, and pass over what has changed since.
        return Err(Failure::usage(format!("{flag}: there is no token in it"))
            .with_hint("leave it out to watch from now on"));
    }
    Ok(Encoding::Hex.decode(&flag, text.trim()).map_err(Failure::usage)?.into())
}

struct Watch<'a> {
    args: &'a WatchArgs,
    output: Output,
    changes: Changes,
    lines: Lines,
    /// Where the token is kept, and when it was written last.
    kept: Option<(&'a Path, Instant)>,
    /// The token before a change that could not be printed.
    stuck_at: Option<Bytes>,
}

impl Watch<'_> {
    async fn follow(&mut self) -> Result {
        if self.output.is_json() {
            self.event("begin", None, None)?;
        }
        self.rest()?;
        loop {
            // While entries are at hand nothing else here waits, and only a wait lets --timeout end it.
            tokio::task::consume_budget().await;
            let before = self.changes.token();
            let next = match self.changes.try_next().now_or_never() {
                Some(next) => next,
                None => {
                    self.rest()?;
                    self.changes.try_next().await
                }
            };
            let Some(change) = next.map_err(client_failure)? else { return Ok(()) };
            self.print(&change).inspect_err(|_| self.stuck_at = Some(before))?;
            if self.kept.is_some_and(|(_, last)| last.elapsed() > KEEP_EVERY) {
                self.rest()?;
            }
        }
    }

    fn print(&mut self, change: &Change) -> Result {
        let text = |what: &str, bytes: &[u8]| {
            self.args.encoding.encode(what, bytes).map_err(Failure::failed)
        };
        let key = text("the key", &change.key)?;
        let value = change.value.as_ref().map(|value| text("the value", value)).transpose()?;
        let kind = if value.is_some() { "put" } else { "delete" };
        if self.output.is_json() {
            return self.event(kind, Some(&key), value.as_deref());
        }
        self.lines.line(&self.output.fields([kind, &key].into_iter().chain(value.as_deref())))
    }

    fn event(&mut self, kind: &str, key: Option<&str>, value: Option<&str>) -> Result {
        let token = self.token();
        let event = serde_json::json!({ "kind": kind, "key": key, "value": value, "token": token });
        self.lines.line(&event.to_string())
    }

    fn token(&self) -> String {
        hex::encode(self.stuck_at.clone().unwrap_or_else(|| self.changes.token()))
    }

    /// Shows what was printed, then keeps the token.
    fn rest(&mut self) -> Result {
        self.lines.flush()?;
        let token = self.token();
        let Some((path, last)) = &mut self.kept else { return Ok(()) };
        let mut new = path.as_os_str().to_owned();
        new.push(".new");
        std::fs::write(&new, token + "\n")
            .and_then(|()| std::fs::rename(&new, *path))
            .map_err(|error| Failure::io(format_args!("write {}", path.display()), &error))?;
        *last = Instant::now();
        Ok(())
    }
}
