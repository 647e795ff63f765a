//! Tests allocation to new and existing nodes, and exhaustion.

use super::*;
use orlop_sdk::controller::{Controller, serve};
use serde_json::Value;

fn node(name: &str, range: &str) -> Value {
    let spec = if range.is_empty() { json!({}) } else { json!({"podCIDR": range}) };
    json!({"metadata": {"name": name, "uid": name, "resourceVersion": "7"}, "spec": spec})
}

fn ask(config: &Value, nodes: &[Value], memo: &Value) -> Value {
    let plugin = NodeIpam::new(config.to_string().as_bytes()).unwrap();
    let request =
        json!({"now": 0, "items": [{"key": {"name": "ranges"}, "inputs": {"nodes": nodes}, "memo": memo}]});
    let answer = serve(&plugin, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

/// Returns the CIDRs that each node gets, or the reason of its event.
fn given(plan: &Value) -> Vec<String> {
    let word = |write: &Value| {
        let event = &write["event"];
        let (name, what) = match event["reason"].as_str() {
            Some(reason) => (&event["about"]["name"], reason.to_owned()),
            None => (&write["name"], write["body"]["spec"]["podCIDRs"].to_string().replace('"', "")),
        };
        format!("{} {what}", name.as_str().unwrap())
    };
    plan["writes"].as_array().map(|writes| writes.iter().map(word).collect()).unwrap_or_default()
}

#[test]
fn all_waiting_nodes_are_served_and_existing_cidrs_are_kept() {
    let mut by_list = node("old", "");
    by_list["spec"] = json!({"podCIDRs": ["10.244.2.0/24"]});
    let nodes = [node("c", ""), node("first", "10.244.0.0/24"), by_list, node("b", "")];
    let plan = ask(&json!({}), &nodes, &Value::Null);
    assert_eq!(given(&plan), ["b [10.244.1.0/24]", "c [10.244.3.0/24]"]);
    let write = &plan["writes"][0];
    assert_eq!(
        (&write["body"]["spec"]["podCIDR"], &write["resourceVersion"]),
        (&json!("10.244.1.0/24"), &json!("7"))
    );
    let quiet = ask(&json!({}), &[node("first", "10.244.0.0/24")], &plan["memo"]);
    assert_eq!((given(&quiet).len(), quiet["afterMilliseconds"].as_i64()), (0, None));
    let next = ask(&json!({}), &[node("first", "10.244.0.0/24"), node("d", "")], &quiet["memo"]);
    assert_eq!(given(&next), ["d [10.244.4.0/24]"], "what became free is given last");
}

#[test]
fn exhaustion_is_reported() {
    let config = json!({"clusterCIDR": "10.9.0.0/22", "nodeCIDRMaskSize": 24, "serviceCIDR": "10.9.3.0/24"});
    let nodes = [node("a", "10.9.0.0/23"), node("b", ""), node("c", "")];
    let plan = ask(&config, &nodes, &Value::Null);
    assert_eq!(given(&plan), ["b [10.9.2.0/24]", "c CIDRNotAvailable"]);
    let message = plan["writes"][1]["event"]["message"].as_str().unwrap();
    assert!(
        message.starts_with(
            "Node c status is now: CIDRNotAvailable: all pod CIDRs of 10.9.0.0/22 are allocated"
        ),
        "{message}"
    );
    let full = ask(&config, &[node("a", "10.9.0.0/22"), node("b", "")], &Value::Null);
    assert_eq!(full["afterMilliseconds"], 60_000);
    let again = ask(&config, &[node("a", "10.9.0.0/22"), node("b", ""), node("c", "")], &full["memo"]);
    assert_eq!(
        (given(&again).len(), again["afterMilliseconds"].as_i64()),
        (0, Some(60_000)),
        "told once a minute"
    );
}

#[test]
fn both_families() {
    let config = json!({"clusterCIDR": "fd00::/56,10.244.0.0/16"});
    let plan = ask(&config, &[node("a", "")], &Value::Null);
    assert_eq!(given(&plan), ["a [fd00::/64,10.244.0.0/24]"]);
    assert_eq!(plan["writes"][0]["body"]["spec"]["podCIDR"], "fd00::/64");
}

#[test]
fn failed_writes_are_retried_with_backoff_and_reported() {
    let nodes = [node("a", "")];
    let mut memo = Value::Null;
    let mut pauses = Vec::new();
    let mut told = 0;
    for _ in 0..5 {
        let plan = ask(&json!({}), &nodes, &memo);
        told += given(&plan).iter().filter(|w| w.ends_with("CIDRAssignmentFailed")).count();
        pauses.push(plan["afterMilliseconds"].as_i64().unwrap());
        memo = plan["memo"].clone();
    }
    assert_eq!((pauses, told), (vec![50, 100, 200, 400, 800], 1));
}

#[test]
fn invalid_configurations_are_rejected() {
    for (config, why) in [
        (json!({"clusterCIDR": "10.0.0.0"}), "clusterCIDR"),
        (json!({"clusterCIDR": ""}), "clusterCIDR"),
        (json!({"clusterCIDR": "10.0.0.0/8,11.0.0.0/8"}), "clusterCIDR"),
        (json!({"clusterCIDR": "10.0.0.0/24", "nodeCIDRMaskSize": 16}), "nodeCIDRMaskSize"),
        (json!({"serviceCIDR": "x"}), "serviceCIDR"),
        (json!({"clusterCidr": "10.0.0.0/8"}), "clusterCidr"),
    ] {
        let error = NodeIpam::new(config.to_string().as_bytes()).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}
