//! The status page on the HTTP port: for people who look at a cluster without a manual.
//!
//! Invariants: it only reads; every answer has a bounded size, and is made anew at most once in
//! [`FRESH_FOR`], however many look at it, and less often the more shards there are; a router that does not lead shows what the leader knows, or says
//! that it does not know it; nothing is loaded from elsewhere.

mod band;
mod collect;
mod find;
mod history;
mod render;
mod status;
mod summary;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::MissedTickBehavior;
use vmemkv_proto::ApiError;

use self::history::History;
use self::status::Status;
use crate::clock::Clock;
use crate::service::forward::Leader;
use crate::service::problems::Problem;
use crate::service::status::StatusView;
use crate::state::hex;

/// How long an answer is given again.
const FRESH_FOR: Duration = Duration::from_millis(900);
/// How much longer for each shard: all of them are looked at for an answer, and for a point of the history,
/// which takes a hundredth of that.
const FOR_EACH_SHARD: Duration = Duration::from_micros(10);
/// How long the leader may take for its page.
const LEADER_PATIENCE: Duration = Duration::from_secs(3);
/// When to ask again for what only the leader knows.
const RETRY_AFTER_MS: u64 = 200;

/// What the page is made of; cheap to clone.
#[derive(Clone)]
pub(crate) struct Page {
    inner: Arc<Inner>,
}

struct Inner {
    view: StatusView,
    leader: Leader,
    clock: Arc<dyn Clock>,
    history: Mutex<History>,
    /// The last answer that this router has made as the leader. Held while a new one is made: the others wait
    /// for it.
    own: tokio::sync::Mutex<Option<Made>>,
    /// The same of what another leader has said. Apart, so that nobody waits here for a leader that is gone.
    told: tokio::sync::Mutex<Option<Made>>,
}

/// An answer.
struct Made {
    at: Duration,
    /// The term in which this router led then, if it did.
    term: Option<u64>,
    status: Arc<Status>,
}

impl Page {
    pub(crate) fn new(view: StatusView, leader: Leader, clock: Arc<dyn Clock>) -> Self {
        let (own, told) = (tokio::sync::Mutex::default(), tokio::sync::Mutex::default());
        let history = Mutex::default();
        Self { inner: Arc::new(Inner { view, leader, clock, history, own, told }) }
    }

    /// Keeps the history until it is dropped.
    pub(crate) async fn run(self) {
        let Inner { view, clock, history, .. } = &*self.inner;
        let mut ticks = tokio::time::interval(history::EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            if let Some(term) = view.leads_in() {
                let found = view.requests_per_second();
                history.lock().add(term, clock.now(), found);
                tokio::time::sleep(self.each_shard()).await;
            }
        }
    }

    /// The page and what it asks for.
    pub(crate) fn routes(self) -> Router {
        Router::new()
            .route("/", get(page))
            .route("/status.json", get(status_json))
            .route("/locate.json", get(locate_json))
            .with_state(self)
    }

    /// What this router knows as the leader. UNAVAILABLE: it does not lead.
    pub(crate) async fn own_status(&self) -> Result<Arc<Status>, ApiError> {
        let refuse = || ApiError::unavailable("this router does not lead", RETRY_AFTER_MS);
        let term = self.inner.view.leads_in().ok_or_else(refuse)?;
        Ok(self.made_in(term).await)
    }

    async fn made_in(&self, term: u64) -> Arc<Status> {
        let mut own = self.inner.own.lock().await;
        self.renewed(&mut own, Some(term), async { self.make(Some(term), None) }).await
    }

    /// For all shards together.
    fn each_shard(&self) -> Duration {
        let shards = self.inner.view.state.read(|state| state.shards.len());
        FOR_EACH_SHARD * u32::try_from(shards).unwrap_or(u32::MAX)
    }

    /// What the page shows: what the leader knows, if it can be had.
    async fn status(&self) -> Arc<Status> {
        let Inner { view, leader, told, .. } = &*self.inner;
        if let Some(term) = view.leads_in() {
            return self.made_in(term).await;
        }
        let mut told = told.lock().await;
        let make = async {
            let answer = tokio::time::timeout(LEADER_PATIENCE, leader.page()).await;
            let answer = answer.map_err(|_| "no answer in time".to_owned());
            let answer = answer.and_then(|answer| answer.map_err(|error| error.message));
            let read = answer.and_then(|json| {
                serde_json::from_slice::<Status>(&json).map_err(|error| error.to_string())
            });
            match read {
                Ok(status) => Status {
                    router_id: view.router_id().to_string(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                    ..status
                },
                Err(reason) => self.make(None, Some(reason)),
            }
        };
        self.renewed(&mut told, None, make).await
    }

    /// The last answer if it is fresh, or else a new one.
    async fn renewed(
        &self,
        made: &mut Option<Made>,
        term: Option<u64>,
        make: impl Future<Output = Status>,
    ) -> Arc<Status> {
        let clock = &self.inner.clock;
        if let Some(last) = made
            && last.term == term
            && clock.now().saturating_sub(last.at) < FRESH_FOR.max(self.each_shard())
        {
            return Arc::clone(&last.status);
        }
        let status = Arc::new(make.await);
        *made = Some(Made { at: clock.now(), term, status: Arc::clone(&status) });
        status
    }

    /// What this router knows by itself. `silent`: why the leader has said nothing.
    fn make(&self, term: Option<u64>, silent: Option<String>) -> Status {
        let Inner { view, clock, history, .. } = &*self.inner;
        // Without a leader that is the problem, and is among the others.
        let silent = silent.filter(|_| view.knows_leader());
        let history =
            term.map(|term| history.lock().of_term(term, clock.now())).unwrap_or_default();
        let more = silent.map(|reason| Problem::leader_silent(&reason));
        Status { history, ..collect::status(view, term.is_some(), more) }
    }
}

async fn page(State(page): State<Page>) -> Response {
    let nonce = hex::encode(&rand::random::<[u8; 16]>());
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let status = page.status().await;
    let html = render::page(&status, &nonce);
    closed(([(header::CONTENT_SECURITY_POLICY, policy)], Html(html)))
}

async fn status_json(State(page): State<Page>) -> Response {
    closed(Json(&*page.status().await))
}

async fn locate_json(State(page): State<Page>, RawQuery(query): RawQuery) -> Response {
    let refuse = |code: StatusCode, reason: &str| closed((code, Json(json!({ "error": reason }))));
    let key = match find::key_of(query.as_deref().unwrap_or_default()) {
        Ok(key) => key,
        Err(reason) => return refuse(StatusCode::BAD_REQUEST, &reason),
    };
    match page.inner.view.state.read(|state| find::place(state, &key)) {
        Some(place) => closed(Json(place)),
        None => refuse(StatusCode::NOT_FOUND, "no server has registered yet: no key is served"),
    }
}

/// An answer that is not kept, not guessed at and not told to others.
fn closed(answer: impl IntoResponse) -> Response {
    let headers = [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, answer).into_response()
}
