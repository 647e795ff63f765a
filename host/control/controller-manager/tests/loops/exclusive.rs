//! Reverting the changes of other clients in exclusive children.

use crate::field_managers::edit;
use crate::harness::Cluster;
use crate::scripted::{Scripted, child, start};
use orlop_apimachinery::{Reason, Status};
use orlop_controller_manager::ControllerSpec;
use orlop_testkit::MemoryApi;
use orlop_types::resources::{NETWORK_POLICIES, SERVICES};
use serde_json::{Value, json};

const POLICY: &str = "networkpolicies/deny";
const OWNER: &str = "/metadata/annotations/orlop.dev~1owner";

fn deny_all() -> Value {
    json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]})
}

fn spec(exclusive: Option<bool>) -> ControllerSpec {
    let mut plugin = Scripted::handler("v1");
    let owned =
        json!({"apiVersion": "networking.k8s.io/v1", "resource": "networkpolicies", "kind": "NetworkPolicy"});
    plugin.declaration.owns.push(serde_json::from_value(owned).unwrap());
    for owned in &mut plugin.declaration.owns {
        owned.exclusive = exclusive;
    }
    ControllerSpec { user: "system:plugin:sample".into(), ..plugin.spec() }
}

/// Starts a handler with a NetworkPolicy and a Service, whose kinds have this `exclusive`.
async fn with_children(exclusive: Option<bool>) -> Cluster {
    let cluster = start(MemoryApi::new(), vec![spec(exclusive)]);

    let mut policy = child("NetworkPolicy", "deny", json!({"spec": deny_all()}));
    policy["apiVersion"] = "networking.k8s.io/v1".into();
    let service = child("Service", "web", json!({"spec": {"ports": [{"port": 80, "protocol": "TCP"}]}}));
    cluster.script("deployments/a", &[], json!({"children": [policy, service], "status": {"done": true}}));
    cluster.becomes("deployments/a", "/status/done", true).await;
    cluster
}

/// Adds a label and a rule, and changes a field of the handler.
fn open_policy(cluster: &Cluster) {
    let patch =
        json!({"metadata": {"labels": {"team": "a"}}, "spec": {"ingress": [{}], "policyTypes": ["Ingress"]}});
    cluster.api.modify(&NETWORK_POLICIES, "default", "deny", |policy| edit(policy, &patch)).unwrap();
}

/// Has the effect of `kubectl replace` with a manifest that adds a rule.
fn replace_policy(cluster: &Cluster) {
    let patch = json!({
        "metadata": {"annotations": null, "ownerReferences": null},
        "spec": {"ingress": [{}]},
    });
    cluster.api.modify(&NETWORK_POLICIES, "default", "deny", |policy| edit(policy, &patch)).unwrap();
}

fn share(cluster: &Cluster, resources: &str) {
    cluster.set(
        "plugins/sample",
        json!({"metadata": {"annotations": {"orlop.dev/shared-children": resources}}}),
    );
}

#[tokio::test]
async fn a_network_policy_loses_added_rules_and_keeps_added_metadata() {
    let cluster = with_children(None).await;
    let added = json!({"spec": {"sessionAffinity": "ClientIP"}});
    cluster.api.modify(&SERVICES, "default", "web", |service| edit(service, &added)).unwrap();
    open_policy(&cluster);

    cluster.becomes(POLICY, "/spec", deny_all()).await;
    cluster.await_event("ChildReverted", "spec.ingress, spec.policyTypes in the exclusive child").await;
    assert_eq!(cluster.get(POLICY, "/metadata/labels/team"), "a");
    assert_eq!(cluster.get("services/web", "/spec/sessionAffinity"), "ClientIP");

    let writes = cluster.record_writes();
    cluster.set("deployments/a", json!({"metadata": {"labels": {"run": "again"}}}));
    cluster.drain().await;
    assert!(!writes.lock().contains(&"deny".to_owned()));
    cluster.stop().await;
}

#[tokio::test]
async fn an_exclusive_service_loses_added_items_and_keeps_what_admission_has_added() {
    let cluster = with_children(Some(true)).await;
    let own = json!({"port": 80, "protocol": "TCP"});
    let ports = json!([{"port": 22, "protocol": "TCP"}, {"port": 80, "protocol": "TCP", "targetPort": 22}]);
    let change = |service: &mut Value| {
        edit(service, &json!({"spec": {"ports": ports}}));
        // Admission runs after the managers of a write are recorded.
        service["spec"]["sessionAffinity"] = "ClientIP".into();
    };
    cluster.api.modify(&SERVICES, "default", "web", change).unwrap();

    cluster.becomes("services/web", "/spec", json!({"ports": [own], "sessionAffinity": "ClientIP"})).await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_author_and_the_operator_can_share_a_kind() {
    for (exclusive, annotation) in
        [(Some(false), ""), (None, "services, networkpolicies.networking.k8s.io"), (None, "networkpolicies,")]
    {
        let cluster = with_children(exclusive).await;
        share(&cluster, annotation);
        open_policy(&cluster);

        cluster.becomes(POLICY, "/spec/policyTypes/1", "Egress").await;
        cluster.drain().await;
        assert_eq!(cluster.get(POLICY, "/spec/ingress"), json!([{}]));
        assert_eq!(cluster.events("UnknownSharedResource"), [Value::Null; 0]);
        cluster.stop().await;
    }
}

#[tokio::test]
async fn a_shared_resource_that_is_not_owned_is_reported() {
    let cluster = with_children(None).await;
    share(&cluster, "services,netpol");
    open_policy(&cluster);

    cluster.await_event("UnknownSharedResource", "lists netpol, which").await;
    cluster.becomes(POLICY, "/spec", deny_all()).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_that_is_replaced_while_the_plugin_is_stopped_is_known_by_its_field_manager() {
    let cluster = with_children(None).await;
    let mark = cluster.get(POLICY, OWNER);
    cluster.disable().await;
    replace_policy(&cluster);
    cluster.manager.apply(spec(None));

    cluster.becomes(POLICY, "/spec", deny_all()).await;
    assert_eq!(cluster.get(POLICY, OWNER), mark);
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_that_loses_its_mark_and_all_its_fields_is_known_by_its_uid() {
    let cluster = with_children(None).await;
    let mark = cluster.get(POLICY, OWNER);
    let patch = json!({
        "metadata": {"annotations": null, "ownerReferences": null},
        "spec": {"ingress": [{}], "policyTypes": ["Ingress"]},
    });
    let replace = |policy: &mut Value| {
        edit(policy, &patch);
        assert!(!policy.to_string().contains("/children"), "{policy}");
    };
    cluster.api.modify(&NETWORK_POLICIES, "default", "deny", replace).unwrap();

    cluster.becomes(POLICY, "/spec", deny_all()).await;
    assert_eq!(cluster.get(POLICY, OWNER), mark);
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_that_is_replaced_by_a_copy_of_another_is_known_by_its_uid() {
    let cluster = with_children(None).await;
    let mark = cluster.get(POLICY, OWNER);
    let references = cluster.get(POLICY, "/metadata/ownerReferences");
    let other =
        json!({"apiVersion": "v1", "kind": "Namespace", "name": "other", "uid": "7", "controller": true});
    let patch = json!({
        "metadata": {"annotations": {"orlop.dev/owner": "namespaces//other/0123"}, "ownerReferences": [other]},
        "spec": {"ingress": [{}]},
    });
    cluster.api.modify(&NETWORK_POLICIES, "default", "deny", |policy| edit(policy, &patch)).unwrap();

    cluster.becomes(POLICY, "/spec", deny_all()).await;
    assert_eq!(cluster.get(POLICY, OWNER), mark);
    assert_eq!(cluster.get(POLICY, "/metadata/ownerReferences"), references);
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_that_another_plugin_has_taken_over_is_not_taken_back() {
    let cluster = with_children(None).await;
    let hand_over = |policy: &mut Value| {
        let entry = json!({
            "manager": "system:plugin:other/children", "operation": "Apply", "apiVersion": "networking.k8s.io/v1",
            "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:podSelector": {}}},
        });
        policy["metadata"]["annotations"]["orlop.dev/owner"] = "namespaces//other/0123".into();
        policy["metadata"]["managedFields"].as_array_mut().unwrap().push(entry);
    };
    cluster.api.modify(&NETWORK_POLICIES, "default", "deny", hand_over).unwrap();

    cluster.await_event("ReconcileFailed", "default/deny already exists").await;
    assert_eq!(cluster.get(POLICY, OWNER), "namespaces//other/0123");
    cluster.stop().await;
}

#[tokio::test]
async fn a_shared_child_without_its_mark_is_detached() {
    let cluster = with_children(None).await;
    share(&cluster, "networkpolicies");
    replace_policy(&cluster);

    cluster.await_event("ReconcileFailed", "default/deny already exists").await;
    assert_eq!(cluster.get(POLICY, OWNER), Value::Null);
    cluster.stop().await;
}

#[tokio::test]
async fn another_object_with_the_name_of_an_exclusive_child_is_left_alone() {
    let cluster = with_children(None).await;
    cluster.disable().await;
    cluster.delete(POLICY).await;
    cluster.set(POLICY, json!({"spec": {"ingress": [{}]}}));
    cluster.manager.apply(spec(None));

    cluster.await_event("ReconcileFailed", "default/deny already exists").await;
    assert_eq!(cluster.get(POLICY, "/spec"), json!({"ingress": [{}]}));
    cluster.stop().await;
}

#[tokio::test]
async fn a_terminating_child_is_reverted() {
    let cluster = with_children(None).await;
    cluster.set(POLICY, json!({"metadata": {"finalizers": ["example.org/hold"]}}));
    cluster.delete(POLICY).await;

    for change in [open_policy, replace_policy] {
        change(&cluster);
        cluster.becomes(POLICY, "/spec", deny_all()).await;
    }
    assert!(cluster.get(POLICY, "/metadata/deletionTimestamp").is_string());
    cluster.stop().await;
}

#[tokio::test]
async fn a_field_that_cannot_be_removed_is_reported_and_the_others_are_removed() {
    let cluster = with_children(Some(true)).await;
    cluster.api.intercept(|call| {
        if call.body.pointer("/spec/clusterIP") == Some(&Value::Null) {
            return Err(Status::failure(Reason::Invalid, "field is immutable".to_owned()).into());
        }
        Ok(())
    });
    let added = json!({"spec": {"clusterIP": "None", "sessionAffinity": "ClientIP"}});
    cluster.api.modify(&SERVICES, "default", "web", |service| edit(service, &added)).unwrap();

    cluster.await_event("ChildNotReverted", "another client's spec.clusterIP from").await;
    cluster.await_event("ChildReverted", "change of spec.sessionAffinity in").await;
    cluster.drain().await;
    assert_eq!(cluster.get("services/web", "/spec/clusterIP"), "None");
    assert_eq!(cluster.get("services/web", "/spec/sessionAffinity"), Value::Null);
    assert_eq!(cluster.events("ReconcileFailed"), [Value::Null; 0]);
    cluster.stop().await;
}
