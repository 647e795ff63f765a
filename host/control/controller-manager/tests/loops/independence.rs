//! A handler's children fail one at a time, and a failed run leaves its primary not ready.

use crate::harness::Cluster;
use crate::scripted::{Scripted, child, https};
use orlop_apimachinery::field::{self, Path};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Reason, Status};
use orlop_testkit::Verb;
use serde_json::{Value, json};

const READY: &str = "/status/conditions/0/status";

fn map(name: &str, value: &str) -> Value {
    child("ConfigMap", name, json!({"data": {"value": value}}))
}

fn annotated(mut child: Value, options: &[&str]) -> Value {
    for option in options {
        child["metadata"]["annotations"][format!("orlop.dev/{option}")] = "true".into();
    }
    child
}

fn plan(children: &[Value]) -> Value {
    json!({"children": children, "conditions": [{"type": "Ready", "status": "True"}]})
}

/// Starts with these children. The value `denied` is always rejected, `frozen` and `policy` only in an update, and `full`
/// is invalid in an update and exceeds a quota in a creation.
async fn start(plugin: &Scripted, children: &[Value]) -> Cluster {
    let cluster = plugin.start();
    cluster.script("deployments/a", &[], plan(children));
    cluster.becomes("deployments/a", READY, "True").await;

    cluster.api.intercept(|call| {
        let cause = field::invalid(&Path::new("data"), "value", "no");
        let invalid = Status::invalid("", "ConfigMap", &call.name, vec![cause]);
        match (text(&call.body["data"]["value"]), call.verb) {
            ("denied", _) | ("frozen" | "full", Verb::Update) => Err(invalid.into()),
            ("policy", Verb::Update) => Err(Status::failure(Reason::Invalid, "a policy forbids it").into()),
            ("full", Verb::Create) => Err(Status::failure(Reason::Forbidden, "exceeded quota").into()),
            _ => Ok(()),
        }
    });
    cluster
}

#[tokio::test]
async fn rejected_children_hold_back_neither_others_nor_the_handler() {
    let plugin = Scripted::handler("v1");
    let cluster = start(&plugin, &[]).await;
    let children = [
        map("first", "full"),
        map("twice", "1"),
        map("twice", "2"),
        map("", "unnamed"),
        child("Pod", "foreign", json!({})),
        map("second", "denied"),
        map("last", "1"),
    ];
    cluster.script("deployments/a", &[https("POST", "fast")], plan(&children));
    cluster.becomes("deployments/a", READY, "False").await;
    assert!(cluster.exists("configmaps/last") && !cluster.exists("configmaps/twice"));

    cluster.await_event("ReconcileFailed", "default/first").await;
    let events = cluster.events("ReconcileFailed");
    for part in ["default/first", "default/second", "is listed twice", "`children[3]`", "`children[4]`"] {
        assert!(text(&events[0]["message"]).contains(part), "{part}: {}", events[0]);
    }
    cluster.until("the handler runs again", || plugin.sent().len() > 1).await;

    let many: Vec<_> = (0..300).map(|i| map(&format!("c-{i}"), "denied")).collect();
    cluster.script("deployments/a", &[], plan(&many));
    cluster.await_event("ReconcileFailed", "; and 29").await;
    cluster.stop().await;
}

#[tokio::test]
async fn only_a_missing_successor_delays_pruning_and_an_event_says_so() {
    let in_other = |name| child("ConfigMap", name, json!({"metadata": {"namespace": "other"}}));
    let service = child("Service", "s", json!({}));
    let children = [map("a", "1"), map("left", "1"), map("old", "1"), service.clone(), in_other("copy")];
    let cluster = start(&Scripted::handler("v1"), &children).await;

    let children = [map("a", "frozen"), map("old", "1"), service, in_other("copy")];
    cluster.script("deployments/a", &[], plan(&children));
    cluster.becomes("configmaps/left", "", Value::Null).await;
    cluster.becomes("deployments/a", READY, "False").await;

    // A child that is refused stays, and one of an unknown kind may succeed any other.
    let unreadable = child("ConfigMap", "a", json!({"metadata": {"annotations": {"number": 1}}}));
    cluster.script("deployments/a", &[], plan(&[unreadable.clone(), child("Pod", "p", json!({}))]));
    cluster
        .await_event("ChildRetained", "configmaps default/old, configmaps other/copy, services default/s;")
        .await;

    cluster.script("deployments/a", &[], plan(&[unreadable, map("new", "denied")]));
    cluster.await_event("ChildRetained", "created: configmaps default/old;").await;
    cluster.becomes("services/s", "", Value::Null).await;
    cluster.becomes("configmaps/other/copy", "", Value::Null).await;
    assert!(cluster.exists("configmaps/old") && cluster.exists("configmaps/a"));

    cluster.script("deployments/a", &[], plan(&[map("new", "1")]));
    cluster.becomes("deployments/a", READY, "True").await;
    assert!(!cluster.exists("configmaps/old"));
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_is_replaced_only_on_request_and_if_that_is_safe() {
    let secret = |value| child("Secret", "s", json!({"data": {"value": value}}));
    let cluster = start(&Scripted::handler("v1"), &[map("c", "1"), secret("YQ==")]).await;
    let uids = || ["configmaps/c", "secrets/s"].map(|at| cluster.get(at, "/metadata/uid"));
    let before = uids();

    let replaceable = |value| annotated(map("c", value), &["replace"]);
    for (children, error) in [
        ([map("c", "frozen"), secret("YQ==")], "annotate the child with orlop.dev/replace=true"),
        ([replaceable("full"), secret("YQ==")], "its replacement would fail too: exceeded quota"),
        ([replaceable("policy"), secret("YQ==")], "a policy forbids it"),
        (
            [replaceable("denied"), annotated(secret("frozen"), &["replace"])],
            "recreating the child may lose data",
        ),
    ] {
        cluster.script("deployments/a", &[], plan(&children));
        cluster.await_event("ReconcileFailed", error).await;
        assert_eq!(uids(), before, "{error}");
    }

    let children = [replaceable("frozen"), annotated(secret("frozen"), &["replace", "prune"])];
    cluster.script("deployments/a", &[], plan(&children));
    cluster.becomes("deployments/a", READY, "True").await;
    assert_eq!(["configmaps/c", "secrets/s"].map(|at| cluster.get(at, "/data/value")), ["frozen"; 2]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_trap_clears_only_the_controllers_own_ready_condition() {
    let cluster = Scripted::handler("v1").start();
    let keyed = json!({r#"k:{"type":"Ready"}"#: {"f:status": {}}});
    let cases = [
        ("keyed", "scripted", keyed.clone(), "False"),
        ("atomic", "scripted", json!({}), "False"),
        ("foreign", "other", keyed, "True"),
    ];
    for (name, manager, owned, _) in &cases {
        let entry = json!({"manager": manager, "operation": "Update", "subresource": "status",
            "fieldsV1": {"f:status": {"f:conditions": owned}}});
        let object = json!({"metadata": {"managedFields": [entry]}, "spec": {"trapIn": "v1"},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        cluster.set(&format!("deployments/{name}"), object);
    }

    for (name, _, _, ready) in cases {
        let has_failed =
            || cluster.events("ReconcileFailed").iter().any(|it| it["involvedObject"]["name"] == name);
        cluster.until("the run has failed", has_failed).await;
        assert_eq!(cluster.get(&format!("deployments/{name}"), READY), ready, "{name}");
    }
    cluster.stop().await;
}
