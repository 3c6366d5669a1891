//! What the ApexStore analysis recommends to ApexStore, our answers, and the benches that show
//! them.
//!
//! Invariant: an answer says what is done and measured, never how it came out: figures do that.

use super::rows::{LATENCY, SECTIONS, Section};

/// One of them.
pub(super) struct Recommendation {
    pub(super) recommended: &'static str,
    pub(super) answer: &'static str,
    /// Names as those of rows.
    pub(super) benches: &'static [&'static str],
}

/// A page at the start of a long scan, and what one far behind it takes for each microsecond of that.
pub(super) const PAGES: [&str; 2] = ["pagination_first_page", "pagination_page_n_per_us"];

/// In the seed's order.
pub(super) static RECOMMENDATIONS: [Recommendation; 5] = [
    Recommendation {
        recommended: "Batch commits: gather operations before a sync of the log",
        answer: "A batch is one record of the log and waits for one sync. Writers that wait at the \
                 same time share a sync: an iteration of `write_shared_sync` is a durable put by \
                 each of 1 or 16 threads.",
        benches: &["write_batch_1000", "write_shared_sync/1", "write_shared_sync/16"],
    },
    Recommendation {
        recommended: "A log for each column family, so that a flush does not rewrite the log",
        answer: "A flush neither reads nor rewrites the log: a checkpoint lets go of whole \
                 segments. `flush_after_log` flushes 1,000 new records behind 16 and behind 128 \
                 MiB of log.",
        benches: &["memtable_flush_8/8", "flush_after_log/16", "flush_after_log/128"],
    },
    Recommendation {
        recommended: "A faster memtable: a skip list",
        answer: "The append region is a skip list, for scans, with a hash index, for reads. \
                 `read_recent` is `read_memtable` with 500,000 records.",
        benches: &["read_memtable/10000", "read_recent/500000"],
    },
    Recommendation {
        recommended: "Keep bloom filters instead of building them anew",
        answer: "A filter is built once, by the merge that makes its sorted region; writes leave \
                 it alone. `filter_kept` looks for 1,000 missing keys among 100,000 records, \
                 without and with a write before each time.",
        benches: &["bloom_filter/100000", "filter_kept/quiet", "filter_kept/after_write"],
    },
    Recommendation {
        recommended: "More entries in the block index, for range scans",
        answer: "Every key is in memory and in order: a scan seeks its first key and reads no \
                 value before it. A page begins where the last one ended.",
        benches: &["range_scan_100/100", "scan_limit_100", "scan_pagination/100"],
    },
];

/// Every bench that the document shows, each once.
pub(super) fn benches() -> Vec<&'static str> {
    let rows = SECTIONS.iter().chain([&LATENCY]).flat_map(Section::rows).map(|row| row.name);
    let shown = RECOMMENDATIONS.iter().flat_map(|one| one.benches.iter().copied());
    let mut names = Vec::new();
    for name in rows.chain(shown).chain(PAGES) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_paths_below_the_directory_of_criterion() {
        let names = benches();
        // 49 rows, 4 latencies, 7 that only answers show, 2 pages.
        assert_eq!(names.len(), 62);
        for name in names {
            let parts: Vec<_> = name.split('/').collect();
            assert!(parts.len() <= 2, "{name}: a group and a parameter at most");
            // Criterion replaces some other characters by `_`, and cuts what is longer.
            let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
            for part in parts {
                assert!((1..=64).contains(&part.len()) && part.chars().all(is_plain), "{name}");
            }
        }
    }
}
