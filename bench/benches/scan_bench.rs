//! Scans of the ApexStore analysis: of everything, of ranges and prefixes, with a limit, by pages.
//!
//! Invariant: values are read, and the number of entries is checked.

mod common;

use std::cell::LazyCell;
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, Throughput};
use vmemkv_engine::{Engine, KeyRange, ScanOptions};

use common::Database;

/// Records that ranges, prefixes and limits take a part of.
const RECORDS: u64 = 10_000;
/// Entries of a page.
const PAGE: usize = 100;
/// Records behind the first page and the late one.
const LONG: u64 = 100_000;
/// The late page, counted from 1.
const PAGE_N: usize = 900;

fn main() {
    let mut criterion = common::criterion();
    full_scans(&mut criterion);
    parts(&mut criterion);
    paginations(&mut criterion);
    single_pages(&mut criterion);
}

fn full_scans(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("full_scan");
    for records in [1000, 10_000] {
        let database = LazyCell::new(|| Database::sorted(records));
        group.throughput(Throughput::Elements(records));
        group.bench_function(BenchmarkId::from_parameter(records), |bencher| {
            let engine = &database.engine;
            bencher.iter(|| assert_eq!(common::scan(engine, KeyRange::all(), 0), records as usize));
        });
    }
}

/// One iteration: one scan, of a part in the middle; with a limit, from the start.
fn parts(criterion: &mut Criterion) {
    let database = LazyCell::new(|| Database::sorted(RECORDS));
    for entries in [100, 1000] {
        let range = KeyRange::new(common::key(5000), common::key(5000 + entries));
        let mut group = criterion.benchmark_group(format!("range_scan_{entries}"));
        group.throughput(Throughput::Elements(entries));
        group.bench_function(BenchmarkId::from_parameter(entries), |bencher| {
            let engine = &database.engine;
            bencher.iter(|| assert_eq!(common::scan(engine, range.clone(), 0), entries as usize));
        });
    }
    let mut group = criterion.benchmark_group("prefix_scan");
    // As many entries as the digits that are left out of the key make.
    for (entries, prefix) in [(100, "k0000050"), (1000, "k000005")] {
        let range = prefix_range(prefix);
        group.throughput(Throughput::Elements(entries));
        group.bench_function(BenchmarkId::from_parameter(entries), |bencher| {
            let engine = &database.engine;
            bencher.iter(|| assert_eq!(common::scan(engine, range.clone(), 0), entries as usize));
        });
    }
    group.finish();
    for limit in [10, 100, 1000] {
        criterion.bench_function(&format!("scan_limit_{limit}"), |bencher| {
            let engine = &database.engine;
            bencher.iter(|| assert_eq!(common::scan(engine, KeyRange::all(), limit), limit));
        });
    }
}

/// The keys that begin with `prefix`, whose last character is not the greatest one.
fn prefix_range(prefix: &str) -> KeyRange {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    KeyRange::new(prefix, end)
}

/// One iteration: all pages of a data set that has so many.
fn paginations(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("scan_pagination");
    for pages in [10, 100] {
        let records = (pages * PAGE) as u64;
        let database = LazyCell::new(|| Database::sorted(records));
        group.throughput(Throughput::Elements(records));
        group.bench_function(BenchmarkId::from_parameter(pages), |bencher| {
            let engine = &database.engine;
            bencher.iter(|| turn_pages(engine, pages));
        });
    }
}

/// One iteration: one page, which is to cost the same wherever it lies.
fn single_pages(criterion: &mut Criterion) {
    let database = LazyCell::new(|| Database::sorted(LONG));
    let cursor = LazyCell::new(|| turn_pages(&database.engine, PAGE_N - 1));
    criterion.bench_function("pagination_first_page", |bencher| {
        let engine = &database.engine;
        bencher.iter(|| page(engine, Vec::new()));
    });
    // What the late page takes for each microsecond of the first. They take turns: from one bench to the next the
    // speed of a machine changes by more than the two may differ.
    criterion.bench_function("pagination_page_n_per_us", |bencher| {
        let engine = &database.engine;
        let start: &Vec<u8> = &cursor;
        let timed = |start| {
            let began = Instant::now();
            page(engine, start);
            began.elapsed()
        };
        bencher.iter_custom(|iterations| {
            let (mut first, mut late) = (Duration::ZERO, Duration::ZERO);
            for _ in 0..iterations {
                first += timed(Vec::new());
                late += timed(start.clone());
            }
            Duration::from_micros(iterations).mul_f64(late.div_duration_f64(first))
        });
    });
}

/// Reads so many pages from the start; where the next one begins.
fn turn_pages(engine: &Engine, pages: usize) -> Vec<u8> {
    (0..pages).fold(Vec::new(), |start, _| page(engine, start))
}

/// Reads a page; where the next one begins.
fn page(engine: &Engine, start: Vec<u8>) -> Vec<u8> {
    let range = KeyRange::new(start, Vec::new());
    let options = ScanOptions { range, limit: PAGE, ..ScanOptions::default() };
    let chunk = engine.scan(&options).expect("scan");
    assert_eq!(chunk.entries.len(), PAGE);
    chunk.covered_to
}
