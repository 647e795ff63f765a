//! The server-side applies of a controller that returns plans, and the unknown fields in its writes.

use crate::broken::{declared, plans};
use crate::harness::Cluster;
use crate::scripted::{child, start};
use crate::stopping::everything;
use orlop_controller_manager::ControllerSpec;
use orlop_testkit::MemoryApi;
use serde_json::{Value, json};

/// A controller that performs the `spec.writes` of each Deployment.
fn spec() -> ControllerSpec {
    let declaration = json!({
        "name": "writer", "batch": 1, "primary": {"apiVersion": "apps/v1", "resource": "deployments"},
        "watches": [{"apiVersion": "apps/v1", "resource": "deployments", "keys": [{"by": "self"}]}],
    });
    declared(&declaration, everything(), |request| {
        Ok(plans(request, &json!({"writes": request["items"][0]["object"]["spec"]["writes"]})))
    })
}

/// Has the ConfigMap `c` written, and records a failure as an Event.
fn request(cluster: &Cluster, op: &str, fields: Value) {
    let write = json!({
        "op": op, "apiVersion": "v1", "resource": "configmaps", "namespace": "default",
        "body": child("ConfigMap", "c", fields),
        "failureEvent": {"type": "Warning", "reason": "Failed", "message": "{error}"},
    });
    cluster.set("deployments/a", json!({"spec": {"writes": [write]}}));
}

#[tokio::test]
async fn an_apply_needs_both_verbs_and_removes_the_fields_of_the_previous_one() {
    let mut only_patch = spec();
    only_patch.grants[0].verbs = vec!["patch".into()];
    let cluster = start(MemoryApi::new(), vec![only_patch]);
    request(&cluster, "apply", json!({"data": {"a": "1"}}));
    cluster.await_event("Failed", "no grant to create").await;

    cluster.manager.apply(spec());
    cluster.becomes("configmaps/c", "/data/a", "1").await;
    request(&cluster, "apply", json!({"data": {"b": "2"}}));
    cluster.becomes("configmaps/c", "/data", json!({"b": "2"})).await;
    cluster.stop().await;
}

#[tokio::test]
async fn an_unknown_field_in_the_body_of_a_strict_controller_fails_the_write() {
    let cluster = start(MemoryApi::new(), vec![ControllerSpec { is_strict: true, ..spec() }]);
    for (op, field) in [("create", "date"), ("apply", "dada")] {
        request(&cluster, op, json!({field: {"a": "b"}}));
        cluster.await_event("Failed", &format!("unknown field {field:?}")).await;
    }

    assert!(!cluster.exists("configmaps/c"));
    cluster.stop().await;
}
