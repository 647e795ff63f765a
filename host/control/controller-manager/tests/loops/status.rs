//! The status, conditions and finalizers of primaries.

use crate::scripted::{FINALIZER, Scripted, child, https, patch};
use orlop_apimachinery::json::list;
use serde_json::{Value, json};

#[tokio::test]
async fn the_hosts_own_writes_cause_no_further_decision() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let random = json!({"data": {"random": "SEED"}});
    let plan = json!({"status": random, "children": [child("ConfigMap", "c", random.clone())]});

    for round in 1..=2 {
        cluster.set("statefulsets/a", json!({"spec": {"round": round}}));
        cluster.script("statefulsets/a", &[https("POST", "fast")], plan.clone());
        let item = plugin.decided(&cluster, "a", round).await;
        cluster.drain().await;

        assert_eq!(plugin.sent().len(), round);
        assert_eq!(item["object"]["metadata"]["finalizers"], json!([FINALIZER]));
        assert_eq!(list(&item["children"]).len(), round - 1);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn an_error_writes_the_status_but_no_children_and_backs_off() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let annotate = patch("a", "", json!({"metadata": {"annotations": {"random": "SEED"}}}));
    let plan = json!({"error": "no such zone", "status": {"random": "SEED"},
        "children": [child("ConfigMap", "c", json!({}))]});

    let began = std::time::Instant::now();
    cluster.script("deployments/a", &[annotate], plan);
    let item = plugin.decided(&cluster, "a", 3).await;
    assert!(began.elapsed().as_millis() >= 100 + 200);
    assert!(item["attempt"] == 2 && item["object"]["status"]["random"].is_string(), "{item}");

    cluster.await_event("ReconcileFailed", "no such zone").await;
    assert!(!cluster.exists("configmaps/c"));
    cluster.stop().await;
}

#[tokio::test]
async fn conditions_are_merged_by_type_and_keep_their_transition_time() {
    let cluster = Scripted::handler("v1").start();
    let long_ago = "2020-01-01T00:00:00Z";
    let old = |kind| json!({"type": kind, "status": "True", "lastTransitionTime": long_ago});
    cluster.set(
        "deployments/a",
        json!({"spec": {}, "status": {"conditions": [old("Other"), old("Same"), old("Flips")]}}),
    );
    let conditions =
        json!([{"type": "Same", "status": "True", "reason": "New"}, {"type": "Flips", "status": "False"}]);
    cluster.script("deployments/a", &[], json!({"conditions": conditions}));

    cluster.becomes("deployments/a", "/status/conditions/1/observedGeneration", 2).await;
    let conditions = cluster.get("deployments/a", "/status/conditions");
    assert_eq!(conditions[0], old("Other"));
    assert_eq!(conditions[1]["lastTransitionTime"], long_ago);
    assert_ne!(conditions[2]["lastTransitionTime"], long_ago);
    cluster.stop().await;
}

#[tokio::test]
async fn a_finalizer_is_removed_only_when_its_object_is_deleted_and_the_plan_is_done() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    cluster
        .set("statefulsets/deselected", json!({"metadata": {"finalizers": ["a/b"]}, "spec": {"plan": {}}}));
    cluster.script("statefulsets/deleted", &[], json!({"afterMilliseconds": u64::MAX}));
    cluster.script("deployments/plain", &[], json!({}));
    cluster.drain().await;

    cluster.set("statefulsets/deselected", json!({"metadata": {"labels": {"skip": ""}}}));
    cluster.delete("statefulsets/deleted").await;
    cluster.delete("deployments/plain").await;
    cluster.drain().await;
    assert!(cluster.exists("statefulsets/deleted"));
    assert_eq!(cluster.get("statefulsets/deselected", "/metadata/finalizers"), json!(["a/b", FINALIZER]));
    assert_eq!(plugin.decisions("deselected").len(), 1);

    cluster.delete("statefulsets/deselected").await;
    cluster.becomes("statefulsets/deselected", "/metadata/finalizers", json!(["a/b"])).await;

    cluster.script("statefulsets/deleted", &[], json!({"afterMilliseconds": null}));
    cluster.becomes("statefulsets/deleted", "", Value::Null).await;
    cluster.drain().await;
    let finalizing =
        |name| plugin.decisions(name).iter().map(|it| it["finalizing"] == true).collect::<Vec<_>>();
    assert_eq!(finalizing("plain"), [false]);
    assert_eq!(finalizing("deselected"), [false, true]);
    assert_eq!(finalizing("deleted"), [false, true, true]);
    cluster.stop().await;
}
