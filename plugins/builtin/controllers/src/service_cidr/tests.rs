//! Tests ServiceCIDRs that are in use, covered by others or free.

use super::*;
use orlop_sdk::controller::serve;
use orlop_sdk::serde_json::{self, Value};

const DELETED: &str = "2026-01-01T00:00:00Z";

fn range(name: &str, cidr: &str, is_deleted: bool) -> Value {
    json!({
        "metadata": {"name": name, "uid": name, "resourceVersion": "7", "finalizers": [FINALIZER],
            "deletionTimestamp": is_deleted.then_some(DELETED)},
        "spec": {"cidrs": [cidr]},
    })
}

fn ask(range: &Value, others: &[Value], addresses: &[&str], at: &str) -> Value {
    let addresses = addresses
        .iter()
        .map(|a| json!({"metadata": {"name": a, "labels": {MANAGED_BY: "ipallocator.k8s.io"}}}));
    let foreign = json!({"metadata": {"name": "10.1.0.9", "labels": {MANAGED_BY: "somebody"}}});
    let addresses: Vec<Value> = addresses.chain([foreign]).collect();
    let ranges: Vec<&Value> = others.iter().chain([range]).collect();
    let item =
        json!({"key": {"name": "r"}, "object": range, "inputs": {"ranges": ranges, "addresses": addresses}});
    let request = json!({"now": parse_time(at).unwrap(), "items": [item]});
    let answer = serve(&ServiceCidr, request.to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

#[test]
fn a_range_is_protected_and_then_ready() {
    let mut new = range("r", "10.1.0.0/24", false);
    new["metadata"]["finalizers"] = json!([]);
    let first = ask(&new, &[], &[], DELETED);
    assert_eq!(first["writes"][0]["body"], json!({"metadata": {"finalizers": [FINALIZER]}}));
    new["metadata"]["finalizers"] = json!([FINALIZER]);
    let second = ask(&new, &[], &[], DELETED);
    assert_eq!(second["writes"][0]["subresource"], "status");
    let condition = json!({"type": "Ready", "status": "True", "reason": "",
        "message": "Kubernetes Service CIDR is ready", "lastTransitionTime": DELETED});
    assert_eq!(second["writes"][0]["body"]["status"]["conditions"], json!([condition]));
    new["status"] = second["writes"][0]["body"]["status"].clone();
    assert_eq!(ask(&new, &[], &[], "2026-01-02T00:00:00Z"), json!({}));
}

#[test]
fn a_deleted_range_stays_while_it_is_needed() {
    let deleted = range("r", "10.1.0.0/24", true);
    let later = "2026-01-01T00:00:10Z";
    let goes = |others: &[Value], addresses: &[&str]| {
        let plan = ask(&deleted, others, addresses, later);
        let write = &plan["writes"][0];
        let is_free = write["body"]["metadata"]["finalizers"] == json!([]);
        assert!(is_free || write["body"]["status"]["conditions"][0]["reason"] == "Terminating", "{plan}");
        is_free
    };
    assert!(goes(&[], &["10.2.0.1"]));
    assert!(!goes(&[], &["10.2.0.1", "10.1.0.1"]));
    let used = ["10.1.0.1"];
    assert!(goes(&[range("wide", "10.0.0.0/8", false)], &used));
    assert!(goes(&[range("wide", "10.0.0.0/8", true)], &used), "that one stays for it");
    assert!(goes(&[range("same", "10.1.0.0/24", false)], &used));
    assert!(!goes(&[range("same", "10.1.0.0/24", true)], &used), "one of the two has to stay");
    assert!(goes(&[range("part", "10.1.0.0/28", false)], &used), "all its addresses are in that one, too");
    assert!(!goes(&[range("part", "10.1.0.0/28", false)], &["10.1.0.99"]));
    let early = ask(&deleted, &[], &[], "2026-01-01T00:00:04Z");
    assert_eq!(early, json!({"afterMilliseconds": 6000}));
}

#[test]
fn a_cidr_contains_the_addresses_with_its_prefix() {
    let parse = |cidr: &str| {
        let mut range = super::Range::default();
        range.spec.cidrs.push(cidr.to_owned());
        super::prefixes(&range).next()
    };
    let has =
        |cidr, address: &str| parse(cidr).unwrap().contains(&address.parse::<std::net::IpAddr>().unwrap());
    assert!(has("10.96.0.0/16", "10.96.255.255") && !has("10.96.0.0/16", "10.97.0.0"));
    assert!(has("0.0.0.0/0", "1.2.3.4") && !has("0.0.0.0/0", "::1"));
    assert!(has("1.2.3.4/32", "1.2.3.4") && !has("1.2.3.4/32", "1.2.3.5"));
    assert!(has("fd00::/108", "fd00::f:ffff") && !has("fd00::/108", "fd00::10:0"));
    assert!(has("::1/128", "::1"));
    for invalid in ["", "10.0.0.0", "10.0.0.0/33", "x/8", "::/129"] {
        assert_eq!(parse(invalid), None, "{invalid}");
    }
}
