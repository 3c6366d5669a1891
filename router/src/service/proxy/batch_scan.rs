//! BatchScan: many scans over one stream.
//!
//! Invariants: requests are checked in their order, and an error ends the scan of its id only; at
//! most [`SCANS_IN_FLIGHT`] scans run per stream, further ones wait in the transport; all share one
//! bounded queue, so a slow reader stalls this stream and nothing else; a message that cannot be read, or the
//! deadline, ends the stream, once the scans before it have ended.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::StreamExt as _;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::channel;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};
use vmemkv_client::{Deadline, Dispatcher};
use vmemkv_proto::v1;
use vmemkv_secure::{Access, Holding};
use vmemkv_trace::Timed;

use super::STEP;
use super::outlet::{Outlet, pass, spawn_for};
use crate::service::time_left::{late, time_left};

/// Scans of one stream under way at once.
const SCANS_IN_FLIGHT: u32 = 16;
/// Messages that wait for the transport, of all scans together.
const MESSAGES_WAITING: usize = 2;

type Out = Outlet<v1::BatchScanResponse>;

/// Runs the scans of a stream.
pub(super) fn serve(
    dispatcher: Dispatcher,
    request: Request<Streaming<v1::BatchScanRequest>>,
) -> ReceiverStream<Result<v1::BatchScanResponse, Status>> {
    let (deadline, access) = (time_left(&request), Access::of(&request));
    let holding = Holding::of(request.extensions());
    let mut requests = request.into_inner();
    let (out, answers) = channel(MESSAGES_WAITING);
    spawn_for(out, |out| async move {
        let places = Arc::new(Semaphore::new(SCANS_IN_FLIGHT as usize));
        loop {
            // The semaphore is never closed.
            let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
            let next = tokio::select! {
                biased;
                () = out.closed() => return,
                () = deadline.passed_by() => Err(late()),
                next = requests.message() => next,
            };
            match next {
                Ok(Some(request)) => {
                    drop(holding.take_request());
                    let id = request.id;
                    let (begin, scan) = access.scan_of_batch(request);
                    let scan = match scan {
                        Ok(scan) => scan.into_wire(),
                        Err(error) => {
                            send_error(&out, id, begin, error.to_wire()).await;
                            continue;
                        }
                    };
                    let dispatcher = dispatcher.clone();
                    let (access, holding) = (access.clone(), holding.clone());
                    spawn_for(out.clone(), |out| async move {
                        let paced = async {
                            // A scan whose time is up says so itself.
                            tokio::select! {
                                () = access.pace(1) => {}
                                () = deadline.passed_by() => {}
                            }
                            run(&dispatcher, id, begin, scan, deadline, &holding, &out).await;
                        };
                        tokio::select! {
                            () = paced => {}
                            () = out.closed() => {}
                        }
                        drop(place);
                    });
                }
                Ok(None) => return,
                Err(status) => {
                    drop(place);
                    // The scans before it first: each of them ends, by itself or with its caller.
                    let _all = places.acquire_many(SCANS_IN_FLIGHT).await;
                    let _ = out.send(Err(status)).await;
                    return;
                }
            }
        }
    });
    ReceiverStream::new(answers)
}

async fn run(
    dispatcher: &Dispatcher,
    id: u64,
    begin: Bytes,
    scan: v1::ScanRequest,
    deadline: Deadline,
    holding: &Holding,
    out: &Out,
) {
    // Until something is delivered, the scan has come as far as its beginning.
    let mut covered = begin;
    let mut timed = Timed::frame(1);
    let mut chunks = dispatcher.scan(scan, deadline, STEP);
    let error = loop {
        let Some(chunk) = chunks.next().await else { return };
        timed.answered();
        let v1::ScanResponse { entries, covered_to, done } = match chunk {
            Ok(chunk) => chunk,
            Err(error) => break error.to_wire(),
        };
        // A copy: the original shares the memory of its whole message.
        let reached = Bytes::copy_from_slice(&covered_to);
        let answer = v1::BatchScanResponse { id, entries, covered_to, done, error: None };
        match pass(holding, out, answer).await {
            Ok(()) if done => return,
            Ok(()) => covered = reached,
            Err(refused) => break refused.to_wire(),
        }
    };
    // First: the caller may never take the error.
    drop(chunks);
    send_error(out, id, covered, error).await;
}

async fn send_error(out: &Out, id: u64, covered_to: Bytes, error: v1::Error) {
    let error = Some(error);
    let last = v1::BatchScanResponse { id, entries: Vec::new(), covered_to, done: true, error };
    let _ = out.send(Ok(last)).await;
}
