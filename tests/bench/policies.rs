//! Measures the time from a write until it affects connections, with 1,000 policies and 10,000 pods, 100 of them on
//! this node.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

use orlop_network_policy::{Isolation, PolicyController};
use orlop_testkit::MemoryApi;
use orlop_testkit::netns::{Host, at, wait_until};
use orlop_types::resources::{NETWORK_POLICIES, PODS};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Each of 1,000 apps has ten pods. It allows ingress from the next app, and from all pods on another port.
fn cluster() -> MemoryApi {
    let api = MemoryApi::new();
    let app = |n: u32| json!({"app": (n % 1000).to_string()});
    for n in 0..10_000 {
        let metadata = json!({"name": format!("p{n}"), "namespace": "default", "labels": app(n)});
        let ip = format!("10.88.{}.{}", n / 100, n % 100 + 2);
        let (spec, status) =
            (json!({"nodeName": format!("n{}", n / 100)}), json!({"podIP": ip, "podIPs": [{"ip": ip}]}));
        api.put(&PODS, json!({"metadata": metadata, "spec": spec, "status": status})).unwrap();
        if n < 1000 {
            let rules = json!([{"from": [{"podSelector": {"matchLabels": app(n + 1)}}]}, {"from": [{"podSelector": {}}], "ports": [{"port": 81}]}]);
            let spec =
                json!({"podSelector": {"matchLabels": app(n)}, "policyTypes": ["Ingress"], "ingress": rules});
            api.put(&NETWORK_POLICIES, json!({"metadata": metadata, "spec": spec})).unwrap();
        }
    }
    api
}

fn main() {
    if !orlop_tests::is_wanted("policies") {
        return;
    }
    let (host, api) = (Host::new(), cluster());
    let (server, client) = (host.netns.routed("p0", "10.88.0"), host.netns.routed("p100", "10.88.1"));
    server.serve("p0", 80);
    let isolation = Isolation::new(Default::default());
    host.spawn(PolicyController::new(api.client(), "n0", &isolation).run(CancellationToken::new()));
    let passes = || client.reaches(at("10.88.0.2", 80), Duration::from_millis(2));
    wait_until("the rules are installed", || !passes());
    for (gvr, name, field, values) in [
        (PODS.clone(), "p100", "/metadata/labels/app", [json!("1"), json!("100")]),
        (NETWORK_POLICIES.clone(), "p0", "/spec/ingress/1/ports/0/port", [json!(80), json!(81)]),
    ] {
        let change = |n: usize| {
            std::thread::sleep(Duration::from_millis(500));
            let begun = Instant::now();
            api.modify(&gvr, "default", name, |it| *it.pointer_mut(field).unwrap() = values[n % 2].clone());
            wait_until("the change takes effect", || passes() == n.is_multiple_of(2));
            begun.elapsed()
        };
        let mut times: Vec<Duration> = (0..10).map(change).collect();
        times.sort();
        println!("a change of {} takes {:.0?}; at most {:.0?}", gvr.resource, times[5], times[9]);
    }
}
