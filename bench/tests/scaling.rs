//! `scaling` and `defragment` in small: each figure is there, whatever a busy machine makes of the goals.

use serde_json::Value;

use crate::{output_of, report_of};

#[test]
fn reads_and_writes_have_their_figures_and_goals() {
    let result = report_of("scaling --part reads,writes --records 3000 --seconds 0.1 --rounds 1");
    let figures = result["figures"].as_array().expect("figures");
    assert!(figures.iter().all(|figure| figure["value"].as_f64() > Some(0.0)), "{result}");
    let named = |part: &str| -> Vec<&Value> {
        let has = |figure: &&Value| figure["name"].as_str().is_some_and(|name| name.contains(part));
        figures.iter().filter(has).collect()
    };
    assert_eq!(named("2 threads over 1").len(), 4);
    assert_eq!(named("64 keys a call")[0]["at_least"], 1.8);
    assert_eq!(named("median over that")[0]["at_most"], 1.3);
    assert_eq!(named("by 32: a second")[0]["at_least"], named("by 16: a second")[0]["value"]);
}

#[test]
fn a_defragment_frees_what_was_overwritten_and_no_more() {
    let (result, has_succeeded) = output_of("defragment --records 2000,100000 --churn 0.01,0.7");
    assert!(has_succeeded);
    let points = result["points"].as_array().expect("points");
    let place = |point: &Value| (point["records"].as_u64(), point["churn"].as_f64());
    let expected = [(2000, 0.7), (100_000, 0.01), (100_000, 0.7)];
    assert!(points.iter().map(place).eq(expected.map(|(a, b)| (Some(a), Some(b)))), "{result}");
    assert_eq!(points[1]["freed_bytes"], 0, "not worth it");
    let [freed, dead] = ["freed_bytes", "dead_bytes"].map(|field| points[2][field].as_u64());
    assert!(Some(40 << 20) <= freed && freed <= dead, "{result}");
}
