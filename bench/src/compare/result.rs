//! What a comparison found: the fastest rival, and how much faster ours is.
//!
//! Invariants: a rival is as fast as the faster of its configurations; what was not measured is null,
//! never 0.

use anyhow::{Context, Result};
use serde::Serialize;

use super::comparison::Compared;
use super::contestant::Contestant;
use super::limit::Shares;
use super::ratio::Ratio;
use crate::output::Report;
use crate::results::MeasuredStore;
use crate::runner::LimitReport;
use crate::workload::{After, name};

/// What the subcommand reports.
#[derive(Clone, Debug, Serialize)]
pub(super) struct CompareResult {
    scenario: String,
    workload: String,
    flavour: String,
    threads: usize,
    records: u64,
    /// The shortest window.
    seconds: f64,
    /// The job that each store did before.
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<String>,
    ours_ops_per_s: f64,
    /// Its `store` and `config` in `stores`.
    fastest_rival: Option<String>,
    fastest_rival_config: Option<String>,
    fastest_rival_ops_per_s: Option<f64>,
    /// To the fastest rival, so the smaller of the two that follow.
    ratio: Option<f64>,
    ratio_low: Option<f64>,
    ratio_high: Option<f64>,
    /// To the fastest rival that is not tuned.
    seed_ratio: Option<f64>,
    /// To the fastest rival that is not set as the seeds have it.
    tuned_ratio: Option<f64>,
    /// Whether every store held what it should, in every round.
    verified: bool,
    stores: Vec<StoreResult>,
    /// What the disk could do, if that bounds the cell.
    limit: Option<Shares>,
}

/// Of one store.
#[derive(Clone, Debug, Serialize)]
struct StoreResult {
    store: String,
    config: String,
    version: String,
    /// The median.
    ops_per_s: Option<f64>,
    rounds: Vec<f64>,
    /// Why there are no more rounds.
    failure: Option<String>,
    /// Larger than memory: the limit, and what the round nearest to the median used.
    #[serde(flatten)]
    memory: Option<LimitReport>,
}

impl CompareResult {
    /// Of what was measured, ours first. Other variants of ours are no rivals, unless there is nothing
    /// else to compare with.
    pub(super) fn new(compared: &Compared, after: Option<After>) -> Result<Self> {
        let Compared { cell, contestants, physical, .. } = compared;
        let (ours, others) = contestants.split_first().context("no store was measured")?;
        if let Some(failure) = &ours.failure {
            anyhow::bail!("{} has no figure: {failure}", ours.full_name());
        }
        let mut rivals: Vec<_> = others.iter().filter(|one| one.name != ours.name).collect();
        if rivals.is_empty() {
            rivals = others.iter().collect();
        }
        let our_rates = ours.rates();
        let fastest = |without: &str| {
            let rivals = rivals.iter().filter(|one| one.configuration != without);
            let rates = rivals.filter_map(|&one| Some((one, one.speed()?)));
            rates.max_by(|(_, a), (_, b)| a.total_cmp(b))
        };
        let ratio_to = |rival: &Contestant| Ratio::new(&our_rates, &rival.rates());
        let ratio_without = |without| Some(ratio_to(fastest(without)?.0)?.value);
        let rival = fastest("");
        let ratio = rival.and_then(|(rival, _)| ratio_to(rival));
        let verified = contestants.iter().flat_map(|one| &one.results).all(|run| run.verified);
        Ok(Self {
            scenario: name(cell.scenario),
            workload: name(cell.workload),
            flavour: name(cell.flavour),
            threads: cell.threads,
            records: cell.records,
            seconds: cell.seconds,
            after: after.map(name),
            ours_ops_per_s: ours.speed().context("nothing was measured")?,
            fastest_rival: rival.map(|(rival, _)| rival.name.clone()),
            fastest_rival_config: rival.map(|(rival, _)| rival.configuration.to_owned()),
            fastest_rival_ops_per_s: rival.map(|(_, rate)| rate),
            ratio: ratio.map(|ratio| ratio.value),
            ratio_low: ratio.map(|ratio| ratio.low),
            ratio_high: ratio.map(|ratio| ratio.high),
            seed_ratio: ratio_without("tuned"),
            tuned_ratio: ratio_without("seed"),
            verified,
            stores: contestants.iter().map(StoreResult::new).collect(),
            limit: physical.and_then(|physical| {
                let rival = rival.map_or(&[][..], |(rival, _)| &rival.results);
                physical.shares(&ours.results, rival)
            }),
        })
    }
}

impl StoreResult {
    fn new(contestant: &Contestant) -> Self {
        let MeasuredStore {
            store, config, version, ops_per_s, rounds, failure, median_round, ..
        } = contestant.measured();
        let memory = median_round.and_then(|round| round.limit);
        Self { store, config, version, ops_per_s, rounds, failure, memory }
    }
}

impl Report for CompareResult {
    fn text(&self) -> String {
        let mut text = format!(
            "{} {} {}, {} threads, {} records; operations a second, median and rounds:\n",
            self.scenario, self.workload, self.flavour, self.threads, self.records
        );
        for store in &self.stores {
            let name = format!("{}:{}", store.store, store.config);
            let median = store.ops_per_s.map_or("failed".into(), |rate| format!("{rate:.0}"));
            let rounds: Vec<_> = store.rounds.iter().map(|rate| format!("{rate:.0}")).collect();
            text += &format!("{name:24} {median:>12}   {}\n", rounds.join(" "));
            if let Some(memory) = &store.memory {
                text += &format!("{:40}{}\n", "", memory.text());
            }
        }
        if let Some(limit) = &self.limit {
            text += &format!("{}\n", limit.text());
        }
        if !self.verified {
            text += "NOT VERIFIED\n";
        }
        let known = |ratio: Option<f64>| ratio.map_or("none".into(), |ratio| format!("{ratio:.2}"));
        text += &match (&self.fastest_rival, &self.fastest_rival_config) {
            (Some(rival), Some(config)) => format!(
                "ratio to {rival}:{config}, the fastest rival: {} (95 %: {} to {}); seed {}, tuned {}",
                known(self.ratio),
                known(self.ratio_low),
                known(self.ratio_high),
                known(self.seed_ratio),
                known(self.tuned_ratio)
            ),
            _ => "no rival was measured, so there is no ratio".into(),
        };
        text
    }
}

#[cfg(test)]
#[path = "result_test.rs"]
mod tests;
