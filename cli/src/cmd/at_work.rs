//! Signs of life of a command that cannot know how far it has come.
//!
//! Invariant: they go to stderr, and asking the cluster for one never holds up the work.

use std::pin::pin;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use vmemkv_client::Client;

use crate::context::{Context, client_failure};
use crate::failure::Result;
use crate::output::printable;

const NOTE_EVERY: Duration = Duration::from_secs(10);

/// What `work` gives. Says meanwhile that the command `verb` goes on, and what is wrong with the cluster, if it may ask.
pub(super) async fn at_work<T>(
    verb: &str,
    context: &Context,
    client: &Client,
    work: impl Future<Output = vmemkv_client::Result<T>>,
) -> Result<T> {
    let (mut work, began) = (pin!(work), Instant::now());
    loop {
        let problem = async {
            sleep(NOTE_EVERY).await;
            client.cluster_status().await.ok()?.problems.into_iter().next()
        };
        let problem = tokio::select! {
            done = &mut work => return done.map_err(client_failure),
            problem = problem => problem,
        };
        let seconds = began.elapsed().as_secs();
        context.output.note(match problem {
            _ if context.output.is_json() => {
                json!({ "waited_s": seconds, "problem": problem }).to_string()
            }
            Some(problem) => format!("{verb}: {seconds} s so far; {}", printable(&problem)),
            None => format!("{verb}: {seconds} s so far"),
        });
    }
}
