//! Rewriting shards in key order in the background: when their scans pay for disorder, and when the
//! engine rests.
//!
//! Invariants: it runs on the thread that reclaims space, between two looks of that one, and ends
//! when space is to be reclaimed, when writers are slowed, and when the engine closes; it asks
//! nothing of shards while others work and no scan waits for the disk.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::api::{Continue, DefragmentOptions, DefragmentReport, DefragmentStep};
use crate::core::Core;
use crate::error::Result;
use crate::index::{Bundle, Layout, Shard};
use crate::jobs::Wanted;
use crate::jobs::order_policy::{
    LEAST_SLICE_BYTES, Scanned, choose, has_room_at_rest, slice_bytes, waits_for_rest,
};
use crate::jobs::pace::Pace;
use crate::jobs::reclaim_policy::decide;
use crate::jobs::rest::Rest;

/// So many entries of a scan disturb a rest like one operation.
const ENTRIES_AN_OPERATION: u64 = 100;
/// Time between two looks at the shards.
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);
/// The same after a failure.
const AFTER_FAILURE: Duration = Duration::from_secs(10);
/// The part of the time that a rewrite takes while others work: nobody waits for it.
const DUTY: f64 = 0.1;

/// What the thread remembers between two looks.
#[derive(Debug)]
pub(super) struct Orderer {
    /// Not before.
    look_at: Instant,
    /// Cold jumps of all scans when the shards were last looked at.
    seen: u64,
    /// A shard was due, and had to wait.
    waits: bool,
    rest: Rest,
    /// Records were moved at rest, and no checkpoint was asked for since.
    has_moved: bool,
}

impl Orderer {
    pub(super) fn new(now: Instant) -> Self {
        Self { look_at: now, seen: 0, waits: false, rest: Rest::new(now), has_moved: false }
    }

    /// Works on the shard that needs it most, if one does; whether it has.
    pub(super) fn step(&mut self, core: &Core, now: Instant) -> bool {
        if now < self.look_at {
            return false;
        }
        self.look_at = now + BETWEEN_LOOKS;
        let scanned = core.store.counters.snapshot().scan_entries / ENTRIES_AN_OPERATION;
        let rests = self.rest.look(core.foreground_operations() + scanned, now);
        match self.paid_for(core, now) {
            Some(shard) => self.rewrite(core, &shard, now).is_some(),
            None => rests && self.step_at_rest(core, now),
        }
    }

    /// The shard whose scans pay most for disorder, if a rewrite of one is due.
    fn paid_for(&mut self, core: &Core, now: Instant) -> Option<Arc<Shard>> {
        let jumps = core.store.counters.snapshot().scan_cold_jumps;
        if jumps == std::mem::replace(&mut self.seen, jumps) && !self.waits {
            return None;
        }
        let table = core.store.table.load_full();
        let facts: Vec<Scanned> = table.shards().iter().map(|shard| scanned(shard, now)).collect();
        let shard = choose(&facts).map(|number| Arc::clone(&table.shards()[number]));
        self.waits = shard.is_some();
        shard
    }

    /// Looks at a shard, or rewrites one that was found scattered.
    fn step_at_rest(&mut self, core: &Core, now: Instant) -> bool {
        let Some(shard) = core.next_at_rest() else {
            if std::mem::take(&mut self.has_moved) {
                // It frees what was emptied, and a crash no longer undoes the work.
                core.requests.checkpoint(Wanted::Now);
            }
            return false;
        };
        let fair = Layout::Fair(shard.revision.last());
        let known = *shard.cold_scans.layout.lock();
        let layout = if known == Layout::Scattered {
            self.rewrite_at_rest(core, &shard, now, fair)
        } else {
            core.is_scattered(&shard).map(|is| if is { Layout::Scattered } else { fair })
        };
        let Some(layout) = layout else { return false };
        *shard.cold_scans.layout.lock() = layout;
        self.look_at = now;
        true
    }

    /// How a scattered shard lies after a rewrite; `None`: that has to wait.
    fn rewrite_at_rest(
        &mut self,
        core: &Core,
        shard: &Shard,
        now: Instant,
        fair: Layout,
    ) -> Option<Layout> {
        // What was written since the last one cannot be moved.
        if core.store.value_log.tail_bytes_since_base() >= LEAST_SLICE_BYTES
            && slice_bytes(&core.order_room()).is_some()
            && let Err(error) = core.checkpoint()
        {
            tracing::warn!(%error, "a checkpoint before putting records in order failed");
            self.look_at = now + AFTER_FAILURE;
            return None;
        }
        let report = self.rewrite(core, shard, now)?;
        let has_moved = report.records_moved > 0;
        self.has_moved |= has_moved;
        match (is_cut(&report) || core.is_copied(), has_moved) {
            (true, false) => None,
            (true, true) => Some(Layout::Scattered),
            // Some may have been passed over: the next look tells.
            (false, true) => Some(Layout::Unknown),
            (false, false) => Some(fair),
        }
    }

    /// Puts a shard in order, unless that has to wait, or fails.
    fn rewrite(&mut self, core: &Core, shard: &Shard, now: Instant) -> Option<DefragmentReport> {
        if core.defragmenting.is_locked() {
            // By a call that may take long.
            return None;
        }
        if slice_bytes(&core.order_room()).is_none() {
            if core.store.value_log.empty_bytes() > 0 {
                // Only a checkpoint frees what rewrites and defragments have emptied.
                core.requests.checkpoint(Wanted::Now);
            }
            return None;
        }
        match core.order_shard(shard, now) {
            Ok(report) => {
                let DefragmentReport { records_moved, duration_us, .. } = report;
                tracing::debug!(shard = %shard.id, records_moved, duration_us, "put in order");
                Some(report)
            }
            Err(error) => {
                tracing::warn!(shard = %shard.id, %error, "putting records in order failed");
                self.look_at = now + AFTER_FAILURE;
                None
            }
        }
    }
}

impl Core {
    /// See [`Stats::shards_to_order`](crate::Stats::shards_to_order).
    pub(crate) fn shards_to_order(&self) -> u64 {
        if !self.store.options.background || !self.orders_at_rest() {
            return 0;
        }
        self.store.table.load().shards().iter().filter(|shard| is_waiting(shard)).count() as u64
    }

    fn orders_at_rest(&self) -> bool {
        let (live, options) = (self.store.value_log.stats().live_bytes, &self.store.options);
        live >= options.order_at_rest_bytes
            && has_room_at_rest(&self.order_room(), live, options.dead_space_percent)
    }

    /// Whether a backup or the move of a shard is under way. That is work, and a backup keeps records where they are.
    fn is_copied(&self) -> bool {
        self.backups.is_running() || self.space.keeps_log_for_a_copy()
    }

    /// The first shard that waits for a rest, and can be worked on.
    fn next_at_rest(&self) -> Option<Arc<Shard>> {
        let table = self.store.table.load_full();
        // Records of one that is frozen would be shadowed one by one, and only some of them.
        let is_next = |shard: &&Arc<Shard>| is_waiting(shard) && shard.load().frozen.is_none();
        let shard = table.shards().iter().find(is_next)?;
        (!self.is_copied() && self.orders_at_rest()).then(|| Arc::clone(shard))
    }

    /// Looks at where the records of a shard lie, politely. `None`: writers need this thread, or the engine closes.
    fn is_scattered(&self, shard: &Shard) -> Option<bool> {
        let pace = Pace::new(self, &|| DUTY);
        let disorder = self.disorder_of(&shard.range, &|_| {
            pace.step(0);
            let ends = self.requests.is_closed() || self.space.slows_writers();
            if ends { Continue::No } else { Continue::Yes }
        })?;
        Some(disorder.is_scattered())
    }

    /// Puts the records of one shard in order, politely.
    fn order_shard(&self, shard: &Shard, now: Instant) -> Result<DefragmentReport> {
        let duty = || if self.space.holds_up_writers() { 1.0 } else { DUTY };
        let pace = Pace::new(self, &duty);
        let jumps = shard.cold_scans.take();
        let options = DefragmentOptions::default();
        let began = Instant::now();
        let result = self.put_in_order(&options, &shard.range, &|progress| {
            pace.step(progress.device_bytes);
            let ends = self.requests.is_closed()
                || self.space.slows_writers()
                || progress.step == DefragmentStep::Done && self.wants_space();
            if ends { Continue::No } else { Continue::Yes }
        });
        let report = result?;
        let is_cut = is_cut(&report);
        if is_cut {
            // Paid for, and not had.
            let records = entries(&shard.load()).max(1);
            let left = records.saturating_sub(report.records_moved) as f64 / records as f64;
            shard.cold_scans.add((jumps as f64 * left) as u64);
        }
        if !is_cut || report.records_moved > 0 {
            shard.cold_scans.rewritten(report.records_moved, now + began.elapsed());
        }
        Ok(report)
    }

    /// Whether there is dead space to reclaim now.
    fn wants_space(&self) -> bool {
        decide(&self.situation()).defragment.is_some()
    }
}

fn is_cut(report: &DefragmentReport) -> bool {
    report.cancelled || report.short_of_space
}

fn is_waiting(shard: &Shard) -> bool {
    let layout = *shard.cold_scans.layout.lock();
    shard.gate.serves() && waits_for_rest(layout, shard.revision.last(), entries(&shard.load()))
}

fn scanned(shard: &Shard, now: Instant) -> Scanned {
    let jumps = shard.cold_scans.jumps();
    if jumps == 0 {
        return Scanned::default();
    }
    let bundle = shard.load();
    if bundle.frozen.is_some() {
        // Its records would be shadowed one by one, and only some of them.
        return Scanned::default();
    }
    let rewrites = shard.cold_scans.settle(shard.revision.last());
    Scanned {
        jumps,
        bytes: shard.live_bytes(),
        entries: entries(&bundle),
        unpaid: rewrites.unpaid,
        since_last: rewrites.last.map(|last| now.saturating_duration_since(last)),
    }
}

fn entries(bundle: &Bundle) -> u64 {
    (bundle.sorted.live() + bundle.append_entries()) as u64
}

#[cfg(test)]
#[path = "orderer_test.rs"]
mod orderer_test;
