//! GetStats: the engine's statistics as messages.
//!
//! Invariant: every field of the messages is named here, without a default for the rest, so that a new
//! one has to be filled; nothing is made up.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use vmemkv_engine::{CheckpointReport, InstanceInfo, InstanceState, ShardInfo, State, Stats};
use vmemkv_proto::{ApiError, v1};

use crate::disk_usage;
use crate::io_pool::Class;
use crate::node::Node;
use crate::ownership::{ShardState, ShardTable};

/// Most shards that an answer lists; with it an answer stays below the limit of stock clients.
const SHARDS_MAX: usize = 10_000;
/// Most bytes of bounds that an answer lists.
const BOUND_BYTES_MAX: usize = 2 << 20;

/// What the service knows by itself.
struct Service {
    uptime: Duration,
    /// Frames of BatchPut.
    batches: u64,
    table: Arc<ShardTable>,
}

/// The statistics of a node.
pub(super) async fn get_stats(
    node: &Arc<Node>,
    with_shards: bool,
) -> Result<v1::GetStatsResponse, ApiError> {
    let engine = node.engine()?;
    let job = move || {
        let copies = with_shards.then(|| (engine.shards(), engine.instances()));
        (engine.stats(), copies.unwrap_or_default())
    };
    let (stats, (shards, instances)) = node.pool.run(Class::Read, job).await?;
    let service = Service {
        uptime: node.uptime(),
        batches: node.metrics.batch_put_frames.load(Ordering::Relaxed),
        table: node.ownership.table(),
    };
    Ok(to_wire(&stats, &shards, &instances, &service))
}

/// The names of all states.
pub(crate) const STATE_NAMES: [&str; 4] = ["healthy", "read-only", "disk-full", "memory-full"];

/// The name of a state, as heartbeats, statistics and metrics say it.
pub(crate) fn state_name(state: &State) -> &'static str {
    STATE_NAMES[match state {
        State::Healthy => 0,
        State::ReadOnly { .. } => 1,
        State::DiskFull => 2,
        State::MemoryFull => 3,
    }]
}

fn to_wire(
    stats: &Stats,
    shards: &[ShardInfo],
    instances: &[InstanceInfo],
    service: &Service,
) -> v1::GetStatsResponse {
    let (shards, shards_left_out) = listed(shards, instances, &service.table);
    v1::GetStatsResponse {
        state: state_name(&stats.state).to_owned(),
        state_reason: reason(stats),
        uptime_ms: u64::try_from(service.uptime.as_millis()).unwrap_or(u64::MAX),
        lsn: Some(v1::LsnStats {
            checkpoint: stats.wal.checkpoint_lsn.0,
            durable: stats.wal.durable_lsn.0,
            appended: stats.wal.appended_lsn.0,
        }),
        operations: Some(operations(stats, service.batches)),
        reorganize: Some(v1::ReorganizeStats {
            count: stats.counters.reorganizes,
            total_us: stats.counters.reorganize_us,
            last_us: stats.last_reorganize_us,
            max_freeze_us: stats.counters.freeze_max_us,
            splits: stats.counters.shard_splits,
            merges: stats.counters.shard_merges,
            split_merge_total_us: stats.counters.shard_changes_us,
        }),
        checkpoint: Some(v1::CheckpointStats {
            count: stats.counters.checkpoints,
            failed: stats.counters.checkpoints_failed,
            last_us: stats.last_checkpoint.duration_us,
            total_us: stats.counters.checkpoint_us,
            last_phases: Some(phases(&stats.last_checkpoint)),
            t1_bytes_written: stats.counters.checkpoint_index_bytes,
        }),
        defragment: Some(v1::DefragmentStats {
            cycles: stats.counters.defragments,
            records_moved: stats.counters.defragment_records,
            bytes_moved: stats.counters.defragment_copied_bytes,
            segments_freed: stats.counters.value_segments_freed,
            total_us: stats.counters.defragment_us,
            order_runs: stats.counters.order_runs,
            order_bytes: stats.counters.order_bytes,
            order_total_us: stats.counters.order_us,
            order_last_us: stats.last_order_us,
        }),
        stalls: Some(stalls(stats)),
        wal: Some(wal(stats)),
        t1: Some(t1(stats)),
        t2: Some(v1::T2Stats {
            segments: stats.value_log.segments,
            base_bytes: stats.value_log.base_bytes,
            tail_bytes: stats.value_log.tail_bytes,
            live_bytes: stats.value_log.live_bytes,
            dead_bytes: stats.value_log.dead_bytes,
            disk_bytes: stats.value_log.disk_bytes,
            large_value_bytes: stats.value_log.large_bytes,
            compressed_from_bytes: stats.counters.compressed_from_bytes,
            compressed_to_bytes: stats.counters.compressed_to_bytes,
        }),
        disk: Some(disk(stats)),
        shards,
        shards_left_out,
    }
}

/// Why writes are not taken; empty when they are.
fn reason(stats: &Stats) -> String {
    match &stats.state {
        State::ReadOnly { reason } => reason.clone(),
        State::DiskFull => "the disk is full: puts are refused until space returns".to_owned(),
        State::MemoryFull => format!(
            "the index takes {} of its memory_budget_bytes = {}: new keys are refused",
            stats.index.memory_bytes, stats.index.budget_bytes
        ),
        State::Healthy => String::new(),
    }
}

fn operations(stats: &Stats, batches: u64) -> v1::OperationStats {
    let counters = &stats.counters;
    v1::OperationStats {
        puts: counters.puts,
        inserts: counters.inserts,
        in_place_updates: counters.updates_in_place,
        deletes: counters.deletes,
        range_deletes: counters.range_deletes,
        batches,
        conditions_failed: counters.conditions_failed,
        get_hits: counters.gets_hit,
        get_misses: counters.gets_miss,
        cold_reads: stats.value_log.cold_reads,
        pending_reads: counters.reads_waited,
        scans: counters.scan_chunks,
        scanned_entries: counters.scan_entries,
        corrupt_reads: counters.corrupt_reads,
        expired: counters.expired,
    }
}

/// The phases of a checkpoint.
pub(super) fn phases(report: &CheckpointReport) -> v1::CheckpointPhases {
    v1::CheckpointPhases {
        freeze_us: report.freeze_us,
        base_us: report.base_us,
        wait_durable_us: report.wait_durable_us,
        sync_values_us: report.sync_values_us,
        write_index_us: report.write_index_us,
        manifest_us: report.manifest_us,
        recycle_us: report.recycle_us,
    }
}

/// What writers have waited for.
fn stalls(stats: &Stats) -> v1::StallStats {
    let counters = &stats.counters;
    let append_region = counters.stalls_append + counters.slowed_append;
    let wal_ring = stats.wal.stalls;
    let value_log = counters.stalls_disk + counters.stalls_debt;
    v1::StallStats {
        count: append_region + wal_ring + value_log,
        total_us: counters.stalls_append_us
            + counters.slowed_append_us
            + stats.wal.stall_us
            + counters.stalls_disk_us
            + counters.stalls_debt_us,
        append_region,
        wal_ring,
        value_log,
        disk_refusals: counters.refused_disk,
        memory_refusals: counters.memory_refusals,
    }
}

fn wal(stats: &Stats) -> v1::WalStats {
    let wal = &stats.wal;
    v1::WalStats {
        records: wal.records,
        bytes: wal.bytes,
        fsyncs: wal.fsyncs,
        records_per_fsync: ratio(wal.records, wal.fsyncs),
        fsync_total_us: wal.fsync_us,
        fsync_max_us: wal.fsync_max_us,
        segments: wal.segments,
        free_segments: wal.recycled_segments,
        disk_bytes: wal.disk_bytes,
        replay_bytes: wal.appended_lsn.0.saturating_sub(wal.checkpoint_lsn.0),
    }
}

fn t1(stats: &Stats) -> v1::T1Stats {
    let index = &stats.index;
    let keys = index.sorted_entries + index.append_entries;
    v1::T1Stats {
        keys,
        append_entries: index.append_entries,
        frozen_entries: index.frozen_entries,
        sorted_entries: index.sorted_entries,
        bytes: index.memory_bytes,
        sorted_bytes: index.sorted_bytes,
        append_bytes: index.append_bytes,
        filter_bytes: index.filter_bytes,
        bytes_per_key: ratio(index.memory_bytes, keys),
        inline_entries: index.inline_entries,
        budget_bytes: index.budget_bytes,
        file_bytes: stats.disk.index_file_bytes,
    }
}

fn disk(stats: &Stats) -> v1::DiskStats {
    let usage = disk_usage::measure(&stats.disk);
    v1::DiskStats {
        used_bytes: usage.used_bytes,
        free_bytes: usage.free_bytes,
        capacity_bytes: usage.capacity_bytes,
        soft_reserve_bytes: stats.disk.soft_reserve_bytes,
        hard_reserve_bytes: stats.disk.hard_reserve_bytes,
    }
}

/// The shards that are served and the copies that are not, in key order, as many as fit an answer; and how many do not.
fn listed(
    shards: &[ShardInfo],
    all: &[InstanceInfo],
    table: &ShardTable,
) -> (Vec<v1::ShardStats>, u64) {
    let mut states = HashMap::new();
    for owned in table.shards() {
        for name in owned.names() {
            states.entry(name.shard_id).or_insert(owned.state);
        }
    }
    let served: HashSet<_> = shards.iter().map(|shard| shard.instance.0).collect();
    let others = all.iter().filter(|copy| !served.contains(&copy.instance.0)).map(copy_to_wire);
    let shards = shards.iter().map(|shard| shard_to_wire(shard, states.get(&shard.id.0).copied()));
    let mut listed: Vec<_> = shards.chain(others).collect();
    listed.sort_by(|a, b| a.start.cmp(&b.start));
    let mut bounds = 0;
    let fits = |shard: &&v1::ShardStats| {
        bounds += shard.start.len() + shard.end.len();
        bounds <= BOUND_BYTES_MAX
    };
    let fitting = listed.iter().take(SHARDS_MAX).take_while(fits).count();
    let left_out = listed.drain(fitting..).len();
    (listed, left_out as u64)
}

/// A copy that is on its way here, or from here.
fn copy_to_wire(copy: &InstanceInfo) -> v1::ShardStats {
    let state = match copy.state {
        // Since the shards were looked at.
        InstanceState::Own => "own",
        InstanceState::Import => "import",
        InstanceState::Ready => "ready",
        InstanceState::Sealed => "sealed",
    };
    v1::ShardStats {
        shard_id: copy.shard.0,
        start: copy.range.start.clone().into(),
        end: copy.range.end.clone().into(),
        keys: 0,
        append_entries: 0,
        instance: copy.instance.0,
        revision: copy.revision.0,
        t1_bytes: 0,
        live_bytes: copy.live_bytes,
        epoch: copy.epoch,
        state: state.to_owned(),
    }
}

fn shard_to_wire(shard: &ShardInfo, state: Option<ShardState>) -> v1::ShardStats {
    let state = match state {
        Some(ShardState::Serving) => "own",
        Some(ShardState::Unconfirmed) => "ready",
        Some(ShardState::Sealed) => "sealed",
        Some(ShardState::WithoutData) | None => "",
    };
    v1::ShardStats {
        shard_id: shard.id.0,
        start: shard.range.start.clone().into(),
        end: shard.range.end.clone().into(),
        keys: shard.keys,
        append_entries: shard.append_entries,
        instance: shard.instance.0,
        revision: shard.revision.0,
        t1_bytes: shard.index_bytes,
        live_bytes: shard.live_bytes,
        epoch: shard.epoch,
        state: state.to_owned(),
    }
}

fn ratio(of: u64, per: u64) -> f64 {
    if per == 0 { 0.0 } else { of as f64 / per as f64 }
}

#[cfg(test)]
#[path = "stats_test.rs"]
mod stats_test;
