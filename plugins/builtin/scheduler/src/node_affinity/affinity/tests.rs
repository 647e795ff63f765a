//! Selectors against three nodes.

use super::*;
use orlop_sdk::scheduler::testing::{Bench, Nodes};
use orlop_sdk::scheduler::{column, dictionary};
use orlop_sdk::serde_json::json;

fn nodes() -> Nodes {
    // a: zone 1, disk ssd, gen 3; b: zone 2, disk hdd, gen 10; c: nothing
    Nodes::new(3)
        .dictionary(dictionary::NAMES, &["a", "b", "c"])
        .u32(column::NAME, &[0, 1, 2])
        .dictionary(dictionary::LABELS, &["zone=1", "disk=ssd", "gen=3", "zone=2", "disk=hdd", "gen=10"])
        .lists(column::LABELS, &[&[0, 1, 2], &[3, 4, 5], &[]])
}

fn bench_with(args: &Value, pod: &Value) -> Bench<NodeAffinity> {
    Bench::new(args, nodes(), pod).unwrap()
}

fn required(term: &Value) -> Value {
    json!({"spec": {"affinity": {"nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}
    }}}})
}

#[track_caller]
fn check(term: &Value, fits: [bool; 3]) {
    let mut bench = bench_with(&json!({}), &required(term));
    assert_eq!(bench.fits(3), fits, "{term}");
    let by_rows = bench.plugin.filter(1, &[2, 1, 0])[0];
    assert_eq!([by_rows >> 2 & 1, by_rows >> 1 & 1, by_rows & 1].map(|b| b == 1), fits, "{term} by rows");
}

#[test]
fn operators() {
    let expression = |key: &str, operator: &str, values: &[&str]| json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
    check(&expression("zone", "In", &["1", "3"]), [true, false, false]);
    check(&expression("zone", "NotIn", &["1"]), [false, true, true]);
    check(&expression("disk", "Exists", &[]), [true, true, false]);
    check(&expression("disk", "DoesNotExist", &[]), [false, false, true]);
    check(&expression("gen", "Gt", &["5"]), [false, true, false]);
    check(&expression("gen", "Lt", &["5"]), [true, false, false]);
    check(&expression("gen", "Gt", &["x"]), [false; 3]);
    check(&expression("zone", "Near", &["1"]), [false; 3]);
}

#[test]
fn names_and_empty_terms() {
    let field = |operator: &str| json!({"matchFields": [{"key": "metadata.name", "operator": operator, "values": ["b"]}]});
    check(&field("In"), [false, true, false]);
    check(&field("NotIn"), [true, false, true]);
    check(&json!({}), [false; 3]);
}

#[test]
fn node_selector_and_affinity_both_apply() {
    let mut pod = required(&json!({"matchExpressions": [{"key": "gen", "operator": "Exists"}]}));
    pod["spec"]["nodeSelector"] = json!({"disk": "hdd"});
    let mut bench = bench_with(&json!({}), &pod);
    assert_eq!(bench.fits(3), [false, true, false]);
    assert_eq!(bench.reasons(0), ["node(s) didn't match Pod's node affinity/selector"]);
}

#[test]
fn preferences_add_up() {
    let pod = json!({"spec": {"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 5, "preference": {"matchExpressions": [{"key": "zone", "operator": "Exists"}]}},
        {"weight": 2, "preference": {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}},
        {"weight": 9, "preference": {}},
    ]}}}});
    let mut bench = bench_with(&json!({}), &pod);
    assert!(bench.prepared.skip_filter && !bench.prepared.skip_score);
    assert_eq!(bench.plugin.score_raw(1, &[]), [7, 5, 0]);
    assert_eq!(bench.plugin.score_raw(1, &[1]), [5]);
}

#[test]
fn conflicting_names_reject_the_pod() {
    let name = |n: &str| json!({"key": "metadata.name", "operator": "In", "values": [n]});
    let bench = bench_with(&json!({}), &required(&json!({"matchFields": [name("a"), name("b")]})));
    assert_eq!(bench.prepared.rejected, Some(Reason::unresolvable("pod affinity terms conflict")));
}

#[test]
fn added_affinity_applies_to_every_pod() {
    let args = json!({"addedAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
        {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["2"]}]}
    ]}}});
    let mut bench = bench_with(&args, &json!({}));
    assert_eq!(bench.fits(3), [false, true, false]);
    assert_eq!(bench.reasons(0), ["node(s) didn't match scheduler-enforced node affinity"]);
}

#[test]
fn unnamed_nodes_are_rejected_first() {
    let name = |n: &str| json!({"key": "metadata.name", "operator": "In", "values": [n]});
    let zone = |z: &str| json!({"key": "zone", "operator": "In", "values": [z]});
    let mut daemon = bench_with(&json!({}), &required(&json!({"matchFields": [name("b")]})));
    assert_eq!(daemon.fits(3), [false, true, false]);
    assert_eq!(daemon.reasons(0), [NOT_NAMED]);
    // The named node is still checked against the other requirements.
    let both = json!({"matchFields": [name("b")], "matchExpressions": [zone("1")]});
    let mut elsewhere = bench_with(&json!({}), &required(&both));
    assert_eq!(elsewhere.fits(3), [false; 3]);
    assert_eq!(elsewhere.reasons(1), ["node(s) didn't match Pod's node affinity/selector"]);
    assert_eq!(elsewhere.reasons(2), [NOT_NAMED]);
    // A term without a node name keeps all nodes eligible, even if it matches nothing.
    for other in [json!({"matchExpressions": [zone("1")]}), json!({})] {
        let terms = json!([{"matchFields": [name("b")]}, other]);
        let mut pod = required(&json!({}));
        pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"] =
            terms;
        let mut bench = bench_with(&json!({}), &pod);
        assert_eq!(bench.reasons(2), ["node(s) didn't match Pod's node affinity/selector"]);
    }
}

#[test]
fn added_affinity_is_checked() {
    let refused = |added: Value| {
        let args = json!({ "addedAffinity": added });
        NodeAffinity::new(args.to_string().as_bytes()).unwrap_err()
    };
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let bad = json!({"key": "zone", "operator": "Near", "values": ["1"]});
    let good = json!({"key": "zone", "operator": "Exists"});
    assert_eq!(
        refused(json!({required: {"nodeSelectorTerms": [{}, {"matchExpressions": [good, bad]}]}})),
        format!(
            "addedAffinity.{required}.nodeSelectorTerms[1].matchExpressions[1]: Invalid value: {bad}: not a \
             valid node selector requirement"
        )
    );
    let preferred = "preferredDuringSchedulingIgnoredDuringExecution";
    let field = json!({"key": "metadata.uid", "operator": "In", "values": ["1"]});
    let error = refused(json!({preferred: [{"weight": 1, "preference": {"matchFields": [field]}}]}));
    assert!(
        error.starts_with(&format!("addedAffinity.{preferred}[0].preference.matchFields[0]: ")),
        "{error}"
    );
    let error = refused(json!({required: {"terms": []}}));
    assert!(error.starts_with("addedAffinity: unknown field `terms`"), "{error}");
    let fine = json!({"addedAffinity": {required: {"nodeSelectorTerms": [{}]}, preferred: []}});
    assert!(NodeAffinity::new(fine.to_string().as_bytes()).is_ok());
}

#[test]
fn label_changes_are_tracked() {
    let mut bench = bench_with(&json!({}), &json!({"spec": {"nodeSelector": {"zone": "1"}}}));
    let delta = Delta {
        slots: 3,
        rows: vec![0, 2],
        live: vec![0b11],
        list_columns: vec![(
            column::LABELS,
            orlop_sdk::scheduler::ListCells { offsets: vec![0, 1, 2], values: vec![3, 0] },
        )],
        ..Delta::default()
    };
    bench.plugin.sync(delta);
    assert_eq!(bench.fits(3), [false, false, true]);
}
