//! The HTTP port: health, figures for Prometheus, and the [page](crate::page) for people.
//!
//! Invariants: alive means that the process can go on, ready that it answers clients; both say why
//! not; these and the figures are open to everybody, the page to those who may read.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use tokio::sync::watch;
use vmemkv_proto::readiness::{self, Check};
use vmemkv_proto::v1;
use vmemkv_secure::Buffers;

use crate::page::Page;
use crate::raft::RaftNode;
use crate::service::method_counts::MethodCounts;
use crate::service::status::StatusView;

/// What the pages are made of; cheap to clone.
#[derive(Clone)]
pub(crate) struct HttpState {
    pub(crate) raft: RaftNode,
    pub(crate) view: StatusView,
    pub(crate) page: Page,
    pub(crate) counts: Arc<MethodCounts>,
    pub(crate) buffers: Arc<Buffers>,
    /// The gRPC port is served.
    pub(crate) serving: watch::Receiver<bool>,
}

/// The pages.
pub(crate) fn router(state: HttpState) -> Router {
    let page = state.raft.wire().guard_pages(state.page.clone().routes());
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/healthz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(state)
        .merge(page)
}

async fn livez(State(state): State<HttpState>) -> (StatusCode, String) {
    match state.raft.fatal() {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

/// What it takes to answer clients, in the order in which it comes about, and what is missing of it.
fn checks(state: &HttpState) -> [Check; 4] {
    let missing = |is_missing: bool, what: &str| is_missing.then(|| what.to_owned());
    [
        ("process", missing(state.raft.fatal().is_some(), "this router has failed")),
        ("group", state.raft.waits_for()),
        ("port", missing(!*state.serving.borrow(), "the gRPC port is not open")),
        ("leader", missing(state.raft.leader().is_none(), "the routers have no leader")),
    ]
}

async fn readyz(State(state): State<HttpState>, RawQuery(query): RawQuery) -> (StatusCode, String) {
    let (is_ready, text) = readiness::page(&checks(&state), query.as_deref());
    (if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, text)
}

async fn metrics(State(state): State<HttpState>) -> impl IntoResponse {
    let mut text = metrics_text(&state.view.cluster(), state.raft.id());
    state.counts.write_prometheus(&mut text);
    state.counts.log.write_prometheus("vmemkv_router_slow_total", &mut text);
    for (name, kind, value) in state.buffers.figures() {
        let _ = writeln!(text, "# TYPE vmemkv_router_{name} {kind}\nvmemkv_router_{name} {value}");
    }
    if let Some(left) = state.raft.wire().certificate_seconds_left() {
        let name = "vmemkv_router_certificate_seconds_left";
        let _ = writeln!(
            text,
            "# HELP {name} Until the certificate of this router ends.\n# TYPE {name} gauge\n{name} {left}"
        );
    }
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text)
}

fn metrics_text(status: &v1::GetClusterStatusResponse, router_id: u64) -> String {
    let nodes = status.nodes.unwrap_or_default();
    let mut text = String::new();
    let mut gauge = |name: &str, help: &str, values: &[(&str, u64)]| {
        // Writing to a string cannot fail.
        let _ =
            writeln!(text, "# HELP vmemkv_router_{name} {help}\n# TYPE vmemkv_router_{name} gauge");
        for (labels, value) in values {
            let _ = writeln!(text, "vmemkv_router_{name}{labels} {value}");
        }
    };
    gauge("healthy", "1 if nothing needs an operator.", &[("", u64::from(status.healthy))]);
    gauge("map_version", "The version of the shard map.", &[("", status.map_version)]);
    gauge("shards", "Shards in the map.", &[("", status.shards)]);
    gauge(
        "active_operations",
        "Splits, merges and moves that are under way.",
        &[("", status.active_operations)],
    );
    gauge(
        "has_leader",
        "1 if a leader is known.",
        &[("", u64::from(status.leader_router_id != 0))],
    );
    gauge(
        "leads",
        "1 if this router leads, and reaches a quorum.",
        &[("", u64::from(status.leader_router_id == router_id))],
    );
    gauge(
        "nodes",
        "Servers by state.",
        &[
            ("{state=\"up\"}", nodes.up),
            ("{state=\"draining\"}", nodes.draining),
            ("{state=\"down\"}", nodes.down),
            ("{state=\"removing\"}", nodes.removing),
            ("{state=\"removed\"}", nodes.removed),
        ],
    );
    text
}
