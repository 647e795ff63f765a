//! Tests zones with unhealthy nodes over time.

use super::*;
use crate::node_lifecycle::NodeLifecycle;
use orlop_sdk::controller::{Controller, serve};

/// Returns `count` nodes of a zone, of which the first `lost` are unhealthy.
fn zone(name: &str, count: usize, lost: usize) -> Vec<Value> {
    let node = |i: usize| {
        let taint = json!({"key": UNREACHABLE, "effect": "NoSchedule", "timeAdded": now_text(i64::try_from(i).unwrap() * 1000)});
        json!({"metadata": {"name": format!("{name}{i}"), "uid": "u", "resourceVersion": "1", "labels": {"topology.kubernetes.io/zone": name}},
            "spec": {"taints": if i < lost { json!([taint]) } else { Value::Null }}})
    };
    (0..count).map(node).collect()
}

fn ask(nodes: &[Value], memo: &Value, seconds: i64) -> Value {
    let request = json!({"now": seconds * 1000,
        "items": [{"key": {"name": KEY}, "object": null, "inputs": {"nodes": nodes}, "memo": memo}]});
    let plugin = NodeLifecycle::new(b"{}").unwrap();
    let answer = serve(&plugin, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

/// Applies a plan and returns the names of the nodes that it wrote.
fn apply(nodes: &mut [Value], plan: &Value) -> Vec<String> {
    let writes = plan["writes"].as_array().cloned().unwrap_or_default();
    let mut names = Vec::new();
    for write in writes {
        let node = nodes.iter_mut().find(|n| n["metadata"]["name"] == write["name"]).unwrap();
        node["spec"]["taints"] = write["body"]["spec"]["taints"].clone();
        names.push(write["name"].as_str().unwrap().to_owned());
    }
    names
}

#[test]
fn nodes_are_tainted_one_at_a_time_in_each_zone() {
    let mut nodes = [zone("a", 5, 2), zone("b", 3, 1), zone("c", 2, 0)].concat();
    let plan = ask(&nodes, &Value::Null, 100);
    assert_eq!(apply(&mut nodes, &plan), ["a0", "b0"]);
    assert_eq!(plan["afterMilliseconds"], 10_000);
    assert_eq!(
        nodes[0]["spec"]["taints"][1],
        json!({"key": UNREACHABLE, "effect": "NoExecute", "timeAdded": "1970-01-01T00:01:40Z"})
    );
    let early = ask(&nodes, &plan["memo"], 103);
    assert_eq!((apply(&mut nodes, &early).len(), early["afterMilliseconds"].as_i64()), (0, Some(7000)));
    let later = ask(&nodes, &early["memo"], 110);
    assert_eq!(apply(&mut nodes, &later), ["a1"]);
    assert!(later["afterMilliseconds"].is_null());
}

#[test]
fn a_failed_taint_write_is_retried_immediately() {
    let mut nodes = zone("a", 5, 2);
    let plan = ask(&nodes, &Value::Null, 100);
    let again = ask(&nodes, &plan["memo"], 101);
    assert_eq!(apply(&mut nodes, &again), ["a0"]);
}

#[test]
fn a_mostly_unhealthy_zone_slows_evictions() {
    let mut small = [zone("a", 5, 3), zone("b", 3, 0)].concat();
    let plan = ask(&small, &Value::Null, 100);
    assert_eq!((apply(&mut small, &plan).len(), plan["afterMilliseconds"].as_i64()), (0, None));
    let mut large = zone("a", 60, 40);
    let plan = ask(&large, &Value::Null, 100);
    assert_eq!(apply(&mut large, &plan), ["a0"]);
    assert_eq!(plan["afterMilliseconds"], 100_000);
    let mut whole = [zone("a", 5, 5), zone("b", 3, 0)].concat();
    let plan = ask(&whole, &Value::Null, 100);
    assert_eq!(
        (apply(&mut whole, &plan), plan["afterMilliseconds"].as_i64()),
        (vec!["a0".to_owned()], Some(10_000))
    );
}

#[test]
fn nothing_is_evicted_if_all_nodes_are_unhealthy() {
    let mut nodes = [zone("a", 2, 2), zone("b", 1, 1)].concat();
    nodes[0]["spec"]["taints"] = json!([{"key": UNREACHABLE, "effect": "NoExecute"}, {"key": "mine", "effect": "NoExecute"},
        {"key": UNREACHABLE, "effect": "NoSchedule", "timeAdded": "1970-01-01T00:00:00Z"}]);
    let cut_off = ask(&nodes, &Value::Null, 100);
    assert_eq!(apply(&mut nodes, &cut_off), ["a0"]);
    assert_eq!(nodes[0]["spec"]["taints"][0]["key"], "mine");
    let still = ask(&nodes, &cut_off["memo"], 200);
    assert!(apply(&mut nodes, &still).is_empty());
    // One node recovers, and the others get time to do the same.
    nodes[2]["spec"]["taints"] = Value::Null;
    let back = ask(&nodes, &cut_off["memo"], 300);
    assert_eq!((apply(&mut nodes, &back).len(), back["afterMilliseconds"].as_i64()), (0, Some(10_000)));
    let later = ask(&nodes, &back["memo"], 310);
    assert_eq!(apply(&mut nodes, &later), ["a0"]);
}

#[test]
fn nodes_that_never_reported_or_are_excluded_do_not_count() {
    let mut new = zone("a", 2, 1);
    new[0]["spec"]["taints"] = json!([{"key": NOT_READY, "effect": "NoSchedule"}]);
    assert!(ask(&new, &Value::Null, 100)["writes"].is_null());
    let mut nodes = zone("a", 4, 1);
    for node in &mut nodes[1..] {
        node["metadata"]["labels"]["node.kubernetes.io/exclude-disruption"] = json!("true");
    }
    assert!(ask(&nodes, &Value::Null, 100)["writes"].is_null(), "all that count are lost");
}
