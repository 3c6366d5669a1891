//! The cluster in a sentence, and in a few facts.
//!
//! Invariants: it is said to be healthy only if there is no problem; what is not known is said to be so.

use super::status::{Figures, Listed, Operation, Router, Status};
use crate::service::problems::Problem;
use crate::text::{bytes, count, counted};

/// How the cluster is, in a sentence. `serving`: servers that are up. `silent`: those that have not reported yet.
pub(super) fn headline(problems: &Listed<Problem>, serving: usize, silent: usize) -> String {
    match problems.count() {
        0 if silent == 1 => "Not known yet: 1 server has not reported.".to_owned(),
        0 if silent > 0 => {
            format!("Not known yet: {} have not reported.", counted(silent as u64, "server"))
        }
        0 if serving == 1 => "Healthy: 1 server serves all keys.".to_owned(),
        0 => format!("Healthy: {} serve all keys.", counted(serving as u64, "server")),
        1 => "Not healthy: 1 problem needs you.".to_owned(),
        more => format!("Not healthy: {} problems need you.", count(more as u64)),
    }
}

/// What there is, in names and texts. `shards`: how many there are.
pub(super) fn facts(
    status: &Status,
    figures: Option<Figures>,
    shards: usize,
) -> Vec<(String, String)> {
    let known = |text: fn(Figures) -> String| figures.map_or_else(|| "not known".to_owned(), text);
    let facts = [
        ("Servers", count(status.nodes.count() as u64)),
        ("Shards", count(shards as u64)),
        ("Keys", known(|figures| count(figures.keys))),
        ("Live data", known(|figures| bytes(figures.live_bytes))),
        ("Operations", running(&status.running)),
        ("Routers", routers(&status.routers)),
    ];
    facts.map(|(name, text)| (name.to_owned(), text)).into()
}

fn running(operations: &Listed<Operation>) -> String {
    match operations.count() {
        0 => "none".to_owned(),
        some => format!("{} running", count(some as u64)),
    }
}

fn routers(routers: &[Router]) -> String {
    let leads = routers.iter().any(|router| router.state == "leads");
    format!("{}{}", routers.len(), if leads { "" } else { ", none leads" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_without_problems_is_healthy() {
        let problems = |count| Listed::at_most(1, (0..count).map(|_| Problem::default()));
        assert_eq!(headline(&problems(0), 1, 0), "Healthy: 1 server serves all keys.");
        assert_eq!(headline(&problems(0), 3, 0), "Healthy: 3 servers serve all keys.");
        assert_eq!(headline(&problems(1), 3, 2), "Not healthy: 1 problem needs you.");
        assert_eq!(headline(&problems(5), 3, 0), "Not healthy: 5 problems need you.");
    }

    #[test]
    fn a_leader_that_has_heard_nobody_claims_nothing() {
        let none = Listed::default();
        assert_eq!(headline(&none, 3, 1), "Not known yet: 1 server has not reported.");
        assert_eq!(headline(&none, 3, 3), "Not known yet: 3 servers have not reported.");
    }

    #[test]
    fn what_is_not_known_is_no_zero() {
        let text = |figures, name: &str| {
            let facts = facts(&Status::default(), figures, 1_000);
            facts.into_iter().find(|fact| fact.0 == name).unwrap().1
        };
        assert_eq!(
            (text(None, "Keys"), text(None, "Live data")),
            ("not known".into(), "not known".into())
        );
        let figures = Some(Figures { keys: 0, live_bytes: 2048, requests_per_second: 0.0 });
        assert_eq!(
            (text(figures, "Keys"), text(figures, "Live data")),
            ("0".into(), "2.0 KiB".into())
        );
        assert_eq!(text(figures, "Shards"), "1,000");
        assert_eq!(text(figures, "Routers"), "0, none leads");
    }
}
