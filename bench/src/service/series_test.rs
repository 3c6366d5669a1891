//! What a run measures, and what the next one finds done.

use clap::Parser as _;

use super::super::TargetName::{Engine, Etcd, Plain, Redis, Vmemkv};
use super::super::goals::tests::result;
use super::*;
use crate::args::{Arguments, Command};
use crate::results::COMMIT;

/// The cells of a command line.
fn cells(flags: &str) -> Result<Vec<Cell>> {
    let line = ["vmemkv-bench", "service", "--out", "x.json"];
    let parsed = Arguments::try_parse_from(line.into_iter().chain(flags.split_whitespace()));
    match parsed.expect("a command line").command {
        Command::Service(arguments) => wanted(&arguments),
        other => panic!("{other:?}"),
    }
}

fn entry(cell: &Cell, commit: &str) -> OtherResult {
    let rates: Vec<_> = cell.targets.iter().map(|&target| (target, 100.0)).collect();
    let result = serde_json::to_value(result(cell.op, &rates)).expect("json");
    let origin = Origin { commit: commit.into(), ..Origin::default() };
    OtherResult { name: cell.name(), result, origin }
}

#[test]
fn all_that_has_a_goal_is_measured_within_an_hour() {
    let all = cells("").expect("cells");
    assert_eq!(all.len(), 12);
    let of = |op| all.iter().find(|cell| cell.op == op).map(|cell| cell.targets.clone());
    assert_eq!(of(Op::Put), Some(vec![Vmemkv, Etcd]));
    assert_eq!(of(Op::BatchGet), Some(vec![Vmemkv, Redis, Engine, Plain]));
    assert!(all.iter().all(|cell| (cell.seconds, cell.rounds) == (30.0, 3)));
    assert!(all.iter().map(Cell::window_seconds).sum::<f64>() <= 50.0 * 60.0);
    let first = heading(&all, 0, Duration::ZERO);
    assert_eq!(first, "cell 1 of 12: service get 100 vmemkv+etcd (0 min so far, about 50 left)");
    let half = heading(&all[..2], 1, Duration::from_secs(200));
    assert!(half.ends_with("(4 min so far, about 4 left)"), "{half}");
}

#[test]
fn a_part_is_chosen_by_target_size_and_operation() {
    let found = |flags: &str| {
        let cells = cells(flags).expect("cells");
        cells.into_iter().map(|cell| (cell.op, cell.targets)).collect::<Vec<_>>()
    };
    let size = "--value-bytes 100";
    let redis = vec![(Op::BatchGet, vec![Vmemkv, Redis]), (Op::BatchPut, vec![Vmemkv, Redis])];
    assert_eq!(found(&format!("--target vmemkv,redis {size}")), redis);
    assert_eq!(found(&format!("--target vmemkv,redis,etcd {size}")).len(), 4);
    assert_eq!(found("--target vmemkv").len(), 12, "alone, if it is asked for alone");
    assert_eq!(found(&format!("--op put {size}")), [(Op::Put, vec![Vmemkv, Etcd])]);
    assert!(cells("--op get --target vmemkv,redis").is_err());
    assert!(cells("--op batch-put --value-bytes 100000").is_err(), "no frame holds 64 of them");
}

#[test]
fn what_is_there_is_not_measured_again() {
    let cell = |targets: &str, more: &str| {
        let flags = format!("--op batch-get --value-bytes 100 --records 1000 {targets} {more}");
        cells(&flags).expect("cells").remove(0)
    };
    let (all, own) = (Commits::All, Commits::OwnAnd(Vec::new()));
    let (part, whole) = (cell("--target vmemkv,redis", ""), cell("", ""));
    let (part_entry, whole_entry) = (entry(&part, "old"), entry(&whole, COMMIT));
    assert!(part.is_in(&part_entry, &all) && part.is_in(&whole_entry, &own));
    assert!(!part.is_in(&part_entry, &own), "of another commit");
    assert!(!whole.is_in(&part_entry, &all), "targets are missing");
    for more in ["--seconds 40", "--rounds 5", "--connections 9", "--in-flight 1"] {
        assert!(!cell("", more).is_in(&whole_entry, &all), "{more}");
    }
    assert!(whole.replaces(&part_entry) && whole.replaces(&whole_entry));
    assert!(!part.replaces(&whole_entry), "it says more");
    let other = OtherResult { name: "jobs".into(), ..part_entry };
    assert!(!part.is_in(&other, &all) && !part.replaces(&other));
}

#[test]
fn the_command_of_a_cell_measures_it_again() {
    let cell = cells("--op get --value-bytes 1024 --rounds 2").expect("cells").remove(0);
    let command = cell.command();
    let flags = command.strip_prefix("vmemkv-bench service ").expect("the subcommand");
    assert_eq!(cells(flags).expect("cells"), [cell]);
}

#[test]
fn the_end_says_what_was_missed_and_what_is_left() {
    let cell = result(Op::Get, &[(Vmemkv, 100.0), (Etcd, 200.0)]);
    let missed = goals::missed(&cell);
    let all = SeriesResult {
        measured: 1,
        left: 2,
        problems: vec!["x".into()],
        missed,
        cells: vec![cell],
    };
    let text = all.text();
    for line in
        ["missed: get 100: 0.50 times etcd, to be 2.00", "failed: x", "2 still to be measured"]
    {
        assert!(text.contains(line), "{text}");
    }
}
