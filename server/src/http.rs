//! The HTTP port: health for machines, metrics.
//!
//! Invariants: `/livez` says only that the process answers; `/readyz` says whether data is served, and why not;
//! `/healthz` says whether the engine takes writes.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State as Shared};
use axum::http::StatusCode;
use axum::routing::get;
use vmemkv_engine::State;
use vmemkv_proto::readiness::{self, Check};

use crate::engine_metrics;
use crate::node::Node;
use crate::server::Registration;
use crate::service::node_admin::state_name;

const INDEX: &str =
    "A server of vmemkv: /livez, /readyz, /healthz, /metrics. Routers have the status page.\n";

/// The routes of the HTTP port.
pub(crate) fn routes(node: Arc<Node>) -> Router {
    Router::new()
        .route("/", get(async || INDEX))
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/healthz", get(healthz))
        .route("/metrics", get(metrics))
        .with_state(node)
}

/// Why data is not served; none: it is.
pub(crate) fn not_ready(node: &Node) -> Option<String> {
    checks(node).into_iter().find_map(|(_, problem)| problem)
}

/// What it takes to serve data, in the order in which it comes about, and what is missing of it.
fn checks(node: &Node) -> [Check; 4] {
    let stops = node.stopping.is_cancelled();
    let registration = match &*node.registration.borrow() {
        Registration::Registered { .. } => None,
        Registration::Waiting { reason } if reason.is_empty() => {
            Some("not registered with a router yet".to_owned())
        }
        Registration::Waiting { reason } => Some(format!("not registered: {reason}")),
        Registration::Refused { reason } => Some(format!("refused: {reason}")),
    };
    let has_lease = node.ownership.has_lease();
    [
        ("process", stops.then(|| "the server is shutting down".to_owned())),
        ("engine", node.engine().err().map(|error| error.message)),
        ("registration", registration),
        ("lease", (!has_lease).then(|| "no lease: no router has renewed it".to_owned())),
    ]
}

async fn readyz(
    Shared(node): Shared<Arc<Node>>,
    RawQuery(query): RawQuery,
) -> (StatusCode, String) {
    let (is_ready, text) = readiness::page(&checks(&node), query.as_deref());
    (if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, text)
}

async fn healthz(Shared(node): Shared<Arc<Node>>) -> (StatusCode, String) {
    let problem = match node.engine() {
        Err(error) => Some(error.message),
        Ok(engine) => match engine.stats().state {
            State::Healthy => None,
            state => Some(format!("the engine is {}", state_name(&state))),
        },
    };
    match problem {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
    }
}

async fn metrics(Shared(node): Shared<Arc<Node>>) -> String {
    let mut text = String::new();
    node.metrics.write_prometheus(&mut text);
    let engine = node.engine();
    text.push_str("# TYPE vmemkv_loaded_ratio gauge\n");
    for (phase, ratio) in node.opening.ratios(engine.is_ok()) {
        let _ = writeln!(text, "vmemkv_loaded_ratio{{phase=\"{phase}\"}} {ratio}");
    }
    node.call_log.write_prometheus("vmemkv_rpc_slow_total", &mut text);
    let mut gauge = |name: &str, kind: &str, value: u64| {
        let _ = writeln!(text, "# TYPE vmemkv_{name} {kind}\nvmemkv_{name} {value}");
    };
    gauge("rpc_throttled_total", "counter", vmemkv_secure::Pace::throttled());
    for (name, kind, value) in node.buffers.figures() {
        gauge(&format!("rpc_{name}"), kind, value);
    }
    gauge("cold_read_limit", "gauge", node.pool.cold_limit.limit() as u64);
    gauge("ready", "gauge", u64::from(not_ready(&node).is_none()));
    gauge("lease_left_seconds", "gauge", node.ownership.lease_left().as_secs());
    gauge("shards", "gauge", node.ownership.table().shards().len() as u64);
    gauge("map_version", "gauge", node.ownership.table().map_version());
    if let Some(left) = node.wire.certificate_seconds_left() {
        gauge("certificate_seconds_left", "gauge", left);
    }
    text.push_str("# HELP vmemkv_job_running 1 while a job runs that an operator has started.\n");
    text.push_str("# TYPE vmemkv_job_running gauge\n");
    for (name, runs) in node.operator_jobs.list() {
        let _ = writeln!(text, "vmemkv_job_running{{kind=\"{name}\"}} {}", u64::from(runs));
    }
    if let Ok(engine) = engine {
        engine_metrics::write(&engine.stats(), &mut text);
    }
    text
}
