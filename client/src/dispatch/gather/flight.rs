//! One frame under way: from those who share it to the result of each.
//!
//! Invariants: each caller gets the result of its own operation, or what became of the frame; a frame
//! that nobody waits for any more ends.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures::stream::StreamExt as _;
use vmemkv_proto::v1;

use super::caller::Caller;
use crate::deadline::Deadline;
use crate::dispatch::core::Core;
use crate::dispatch::failure::Failure;
use crate::dispatch::frame::{FrameKind, hints, nonsense};
use crate::dispatch::hear::{Awaited, hear};

/// Sends a frame, and tells its callers.
pub(super) async fn fly<K: FrameKind>(core: Arc<Core>, callers: Vec<Caller<K>>) {
    let mut callers = VecDeque::from(callers);
    if let Err(failure) = exchange(&core, &mut callers).await {
        for caller in callers {
            caller.answer(Err(failure.clone()));
        }
    }
}

/// The failure is that of the callers that are left.
async fn exchange<K: FrameKind>(
    core: &Core,
    callers: &mut VecDeque<Caller<K>>,
) -> Result<(), Failure> {
    let Some(route) = callers.front().map(|caller| Arc::clone(&caller.route)) else {
        return Ok(());
    };
    let connecting = core.connect(&route, latest(callers));
    let Some(connection) = unless_gone(callers, pin!(connecting)).await else { return Ok(()) };
    let connection = connection?;
    callers.retain(Caller::take);
    if callers.is_empty() {
        return Ok(());
    }
    let deadline = latest(callers);
    let patience = callers.iter().map(|caller| caller.patience).max();
    let awaited = Awaited { name: K::NAME, write: K::WRITE, patience };
    let ops = callers.iter().map(|caller| caller.op.clone()).collect();
    let routes = hints(callers.iter().map(|caller| &*caller.route));
    let names = names(callers);
    let sent = pin!(K::send(&connection, ops, routes, names, deadline, None));
    let sent = hear(&connection, awaited, deadline, sent);
    let Some(answers) = unless_gone(callers, pin!(sent)).await else { return Ok(()) };
    let mut answers = answers?;
    let mut came = 0;
    let mut last = None;
    while !callers.is_empty() {
        let next = pin!(async { answers.next().await.transpose() });
        let said = hear(&connection, awaited, deadline, next);
        let Some(said) = unless_gone(callers, pin!(said)).await else { return Ok(()) };
        match said.map_err(|failure| failure.half_way(K::WRITE && came > 0))? {
            Some((first, results)) if first == came && results.len() <= callers.len() => {
                came += results.len() as u64;
                hand_out(core, callers, results, &mut last);
            }
            _ => return Err(nonsense::<K>()),
        }
    }
    Ok(())
}

/// When the last caller stops waiting.
fn latest<K: FrameKind>(callers: &VecDeque<Caller<K>>) -> Deadline {
    callers.iter().map(|caller| caller.deadline).reduce(Deadline::max).unwrap_or_default()
}

/// What `work` gives, unless all callers go before.
async fn unless_gone<K: FrameKind, T>(
    callers: &mut VecDeque<Caller<K>>,
    work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    let all_gone = async {
        for caller in callers {
            caller.gone().await;
        }
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = all_gone => None,
    }
}

/// The names of a frame's operations, which are their own: as if it were a part of a larger frame, whose
/// serials count up from the lowest here.
fn names<K: FrameKind>(callers: &VecDeque<Caller<K>>) -> K::Extra {
    let mut extra = K::Extra::default();
    let ids = || callers.iter().filter_map(|caller| caller.id);
    let lowest = |a: v1::RequestId, b: v1::RequestId| v1::RequestId {
        session: a.session,
        serial: a.serial.min(b.serial),
        ack_below: a.ack_below.min(b.ack_below),
    };
    let Some(base) = ids().reduce(lowest) else { return extra };
    K::name(&mut extra, Some(base));
    let offsets: Vec<_> = ids().map(|id| (id.serial - base.serial) as usize).collect();
    K::part(&extra, &offsets)
}

/// Gives the first callers their results. `last` is the last error of the frame.
fn hand_out<K: FrameKind>(
    core: &Core,
    callers: &mut VecDeque<Caller<K>>,
    results: Vec<K::Result>,
    last: &mut Option<v1::Error>,
) {
    // Before anybody tries again: servers name shards in the first errors only.
    for routing in results.iter().filter_map(K::error).filter_map(|error| error.routing.as_ref()) {
        core.table.learn(&routing.shards, routing.map_version);
    }
    let count = results.len();
    for (caller, result) in callers.drain(..count).zip(results) {
        let Some(mut error) = K::error(&result).cloned() else {
            caller.answer(Ok(result));
            continue;
        };
        // They leave out texts too. What has the same code has nearly always the same reason.
        if let Some(last) =
            last.take().filter(|last| error.message.is_empty() && last.code == error.code)
        {
            error.message = last.message;
        }
        caller.answer(Err(Failure::of_wire(&error, K::WRITE)));
        *last = Some(error);
    }
}
