//! Grants of endpoints, and their status. The endpoint's Secret does not exist, so no request is sent.

use super::masters::{join, leader};
use super::*;
use orlop_queries::{Origin, Outcome, SideEffects};

fn spec(endpoints: &Value) -> Value {
    let manifest = admission::manifest("Mine").replacen('{', r#"{"queries": {"endpoints": ["dns"]},"#, 1);
    let wasm = admission::build(&manifest, "", "(i32.const 32)", admission::ALLOW);
    json!({ "source": { "inline": STANDARD.encode(wasm) }, "endpoints": endpoints })
}

fn grant() -> Value {
    json!([{ "name": "dns", "url": "https://dns.invalid", "secretName": "missing" }])
}

async fn is_granted(plugin: &ActivePlugin) -> bool {
    let query = serde_json::from_value(json!({ "endpoint": "dns", "method": "GET" })).unwrap();
    let origin = Origin { namespace: "shop", side_effects: SideEffects::Allowed };
    let outcome = plugin.outbound.as_ref().unwrap().https(&query, origin).await;
    matches!(outcome, Outcome::Error(message) if message.contains("kube-system/missing"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_revision_has_the_endpoints_of_the_current_spec() {
    let cluster = Cluster::start(used_api()).await;
    cluster.apply("mine", spec(&grant()));
    cluster.active_revision("mine", 1).await;
    let first = cluster.active("mine").unwrap();
    assert!(is_granted(&first).await);

    cluster.put("mine", b"invalid");
    cluster.until("mine", "Refused").await;
    cluster.await_message("mine", "`orlop plugin grant mine --endpoint dns=URL`").await;
    assert!(!is_granted(&first).await);

    cluster.apply("mine", json!({ "revision": 1 }));
    cluster.until("mine", "Active").await;
    assert!(!is_granted(&cluster.active("mine").unwrap()).await);

    cluster.apply("mine", json!({ "revision": 1, "endpoints": grant() }));
    eventually("the grant", || cluster.status("mine", "endpoints").is_null()).await.unwrap();
    assert!(is_granted(&first).await);

    cluster.delete("mine").await;
    eventually("the deletion", || cluster.active("mine").is_none()).await.unwrap();
    assert!(!is_granted(&first).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_problem_of_a_follower_is_in_the_status_until_it_is_fixed() {
    let first = leader().await;
    let second = join(&first.api, "m2").await;
    first.apply("mine", spec(&grant()));
    first.active_revision("mine", 1).await;

    assert!(is_granted(&second.active("mine").unwrap()).await);
    first.await_message("mine", "endpoint dns on master m2: cannot use the Secret").await;
    assert_eq!(first.status("mine", "state"), "Active");
    assert!(first.status("mine", "conditions").to_string().contains("InvalidSecret"));
    assert!(
        second.manager.metrics().contains(r#"orlop_plugin_endpoint_failing{plugin="mine",endpoint="dns"} 1"#)
    );

    let mut changed = grant();
    changed[0]["secretName"] = "other".into();
    first.apply("mine", spec(&changed));
    eventually("the problem is gone", || first.status("mine", "endpoints").is_null()).await.unwrap();
    first.stop().await;
    second.stop().await;
}
