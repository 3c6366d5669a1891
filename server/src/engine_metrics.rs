//! The engine's figures for Prometheus.
//!
//! Invariant: an engine has the same series whatever it does, and has done.

use std::fmt::Write as _;

use vmemkv_engine::{State, Stats};

use crate::disk_usage;
use crate::service::node_admin::{STATE_NAMES, state_name};

/// Writes the figures in Prometheus' text format.
pub(crate) fn write(stats: &Stats, out: &mut String) {
    write_state(stats, out);
    write_operations(stats, out);
    write_jobs(stats, out);
    write_stalls(stats, out);
    write_sizes(stats, out);
}

fn write_state(stats: &Stats, out: &mut String) {
    let is_healthy = u64::from(stats.state == State::Healthy);
    gauge(out, "healthy", "1 if reads and writes of all kinds are taken.", is_healthy);
    head(out, "state", "gauge", "1 for the state that the engine is in.");
    for name in STATE_NAMES {
        let is_it = u64::from(state_name(&stats.state) == name);
        let _ = writeln!(out, "vmemkv_engine_state{{state=\"{name}\"}} {is_it}");
    }
}

fn write_operations(stats: &Stats, out: &mut String) {
    let done = &stats.counters;
    for (name, help, value) in [
        ("puts", "Keys set.", done.puts),
        ("deletes", "Keys removed.", done.deletes),
        ("expired", "Keys removed because their time had come.", done.expired),
        ("get_hits", "Reads that found a key.", done.gets_hit),
        ("get_misses", "Reads of a missing key.", done.gets_miss),
        ("cold_reads", "Reads of one key that went to the disk.", stats.value_log.cold_reads),
        ("scan_entries", "Entries delivered by scans.", done.scan_entries),
        ("scan_cold_jumps", "Waits of scans for the disk, estimated.", done.scan_cold_jumps),
        ("scan_fetched", "Values that scans asked the disk for ahead.", done.scan_fetched),
        ("corrupt_reads", "Reads of records that are damaged.", done.corrupt_reads),
        ("compressed_from_bytes", "Compressed values, before.", done.compressed_from_bytes),
        ("compressed_to_bytes", "Compressed values, as stored.", done.compressed_to_bytes),
        ("memory_refusals", "New keys refused for want of memory.", done.memory_refusals),
        ("disk_refusals", "Writes refused for want of disk space.", done.refused_disk),
    ] {
        counter(out, name, help, value);
    }
}

fn write_jobs(stats: &Stats, out: &mut String) {
    let done = &stats.counters;
    for (name, help, value) in [
        ("reorganizes", "Merges of recent keys into sorted ones.", done.reorganizes),
        ("shard_splits", "Shards split.", done.shard_splits),
        ("shard_merges", "Pairs of shards merged.", done.shard_merges),
        ("checkpoints", "Checkpoints.", done.checkpoints),
        ("checkpoints_failed", "Checkpoints that failed.", done.checkpoints_failed),
        ("checkpoint_index_bytes", "Index written by them.", done.checkpoint_index_bytes),
        ("defragments", "Rounds of reclaiming dead space.", done.defragments),
        ("defragment_copied_bytes", "Live records that they moved.", done.defragment_copied_bytes),
        ("defragment_freed_bytes", "Dead space that they freed.", done.defragment_freed_bytes),
        ("order_runs", "Times that records were put in key order.", done.order_runs),
        ("order_bytes", "Records that were put in key order.", done.order_bytes),
    ] {
        counter(out, name, help, value);
    }
    for (name, help, us) in [
        ("reorganize", "Time in reorganizes.", done.reorganize_us),
        ("shard_change", "Time in splits and merges.", done.shard_changes_us),
        ("checkpoint", "Time in checkpoints.", done.checkpoint_us),
        ("defragment", "Time in defragments, pauses included.", done.defragment_us),
        ("order", "Time of putting records in key order, pauses included.", done.order_us),
    ] {
        seconds(out, name, help, us);
    }
    let longest = "The longest that a job has held up writers.";
    head(out, "freeze_max_seconds", "gauge", longest);
    let _ = writeln!(out, "vmemkv_engine_freeze_max_seconds {}", done.freeze_max_us as f64 / 1e6);
}

/// What writers have waited for, by cause.
fn write_stalls(stats: &Stats, out: &mut String) {
    let done = &stats.counters;
    head(out, "stall_seconds_total", "counter", "Time that writers have waited, by what for.");
    for (cause, us) in [
        ("append region", done.stalls_append_us + done.slowed_append_us),
        ("log", stats.wal.stall_us),
        ("disk space", done.stalls_disk_us + done.stalls_debt_us),
    ] {
        let seconds = us as f64 / 1e6;
        let _ = writeln!(out, "vmemkv_engine_stall_seconds_total{{cause=\"{cause}\"}} {seconds}");
    }
}

fn write_sizes(stats: &Stats, out: &mut String) {
    let (wal, index, values) = (&stats.wal, &stats.index, &stats.value_log);
    counter(out, "wal_fsyncs", "Syncs of the log.", wal.fsyncs);
    seconds(out, "wal_fsync", "Time in them.", wal.fsync_us);
    counter(out, "wal_bytes", "Log written.", wal.bytes);
    let disk = disk_usage::measure(&stats.disk);
    let replay = wal.appended_lsn.0.saturating_sub(wal.checkpoint_lsn.0);
    for (name, help, value) in [
        ("wal_replay_bytes", "Log that a restart would read.", replay),
        ("disk_capacity_bytes", "What the engine may use of its disk.", disk.capacity_bytes),
        ("disk_free_bytes", "What is left of that.", disk.free_bytes),
        (
            "keys",
            "Keys, deleted ones included until a merge.",
            index.sorted_entries + index.append_entries,
        ),
        (
            "append_entries",
            "Recent keys, not merged into the sorted ones yet.",
            index.append_entries,
        ),
        ("frozen_entries", "Of those, keys that are being merged.", index.frozen_entries),
        ("value_live_bytes", "Records that keys point to.", values.live_bytes),
        ("value_dead_bytes", "Space of records that no key points to.", values.dead_bytes),
        (
            "shards_to_order",
            "Shards that are looked at, and put in key order if need be, when the server rests.",
            stats.shards_to_order,
        ),
        ("index_bytes", "Memory of the index.", index.memory_bytes),
        ("index_budget_bytes", "What it may take.", index.budget_bytes),
    ] {
        gauge(out, name, help, value);
    }
}

fn head(out: &mut String, name: &str, kind: &str, help: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(out, "# HELP vmemkv_engine_{name} {help}\n# TYPE vmemkv_engine_{name} {kind}");
}

fn gauge(out: &mut String, name: &str, help: &str, value: u64) {
    head(out, name, "gauge", help);
    let _ = writeln!(out, "vmemkv_engine_{name} {value}");
}

fn counter(out: &mut String, name: &str, help: &str, value: u64) {
    let name = format!("{name}_total");
    head(out, &name, "counter", help);
    let _ = writeln!(out, "vmemkv_engine_{name} {value}");
}

fn seconds(out: &mut String, name: &str, help: &str, us: u64) {
    let name = format!("{name}_seconds_total");
    head(out, &name, "counter", help);
    let _ = writeln!(out, "vmemkv_engine_{name} {}", us as f64 / 1e6);
}
