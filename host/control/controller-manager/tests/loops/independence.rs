//! A handler's children fail one at a time, and a failed run leaves its primary not ready.

use crate::harness::Cluster;
use crate::scripted::{Scripted, child, https};
use orlop_apimachinery::field::{self, Path};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Reason, Status};
use orlop_controller_manager::Declaration;
use orlop_queries::DeclaredQueries;
use orlop_testkit::Verb;
use orlop_types::resources::CLUSTER_ROLES;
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
async fn only_an_unapplied_child_delays_pruning_and_an_event_says_so() {
    let in_other = |name| child("ConfigMap", name, json!({"metadata": {"namespace": "other"}}));
    let service = child("Service", "s", json!({}));
    let children = [map("a", "1"), map("old", "1"), service, in_other("copy"), in_other("left")];
    let cluster = start(&Scripted::handler("v1"), &children).await;

    // The stored version of a child whose update is rejected may refer to any other in its namespace.
    cluster.script("deployments/a", &[], plan(&[map("a", "frozen"), map("old", "1"), in_other("copy")]));
    cluster.becomes("configmaps/other/left", "", Value::Null).await;
    cluster.await_event("ChildRetained", "applied: services default/s;").await;
    assert!(cluster.exists("services/s"));

    cluster.script("deployments/a", &[], plan(&[map("a", "2"), map("old", "1"), in_other("copy")]));
    cluster.becomes("services/s", "", Value::Null).await;

    // A child that is refused stays, and one of an unknown kind may succeed any other.
    let unreadable = child("ConfigMap", "a", json!({"metadata": {"annotations": {"number": 1}}}));
    cluster.script("deployments/a", &[], plan(&[unreadable.clone(), child("Pod", "p", json!({}))]));
    cluster.await_event("ChildRetained", "configmaps default/old, configmaps other/copy;").await;

    cluster.script("deployments/a", &[], plan(&[unreadable, map("new", "denied")]));
    cluster.await_event("ChildRetained", "applied: configmaps default/old;").await;
    cluster.becomes("configmaps/other/copy", "", Value::Null).await;
    assert!(cluster.exists("configmaps/old") && cluster.exists("configmaps/a"));

    cluster.script("deployments/a", &[], plan(&[map("new", "1")]));
    cluster.becomes("deployments/a", READY, "True").await;
    assert!(!cluster.exists("configmaps/old"));
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_that_failed_beside_the_old_one_is_not_its_successor() {
    let children = [map("alice", "1"), map("old", "1")];
    let cluster = start(&Scripted::handler("v1"), &children).await;
    cluster.script("deployments/a", &[], plan(&[map("alice", "1"), map("old", "1"), map("bob", "denied")]));
    cluster.await_event("ReconcileFailed", "default/bob").await;

    cluster.script("deployments/a", &[], plan(&[map("old", "1"), map("bob", "denied")]));
    cluster.becomes("configmaps/alice", "", Value::Null).await;

    cluster.script("deployments/a", &[], plan(&[map("new", "denied"), map("bob", "denied")]));
    cluster.await_event("ChildRetained", "applied: configmaps default/old;").await;
    cluster.script("deployments/a", &[], plan(&[map("new", "denied"), map("bob", "1")]));
    cluster.becomes("configmaps/bob", "/data/value", "1").await;
    cluster.drain().await;
    assert!(cluster.exists("configmaps/old"));

    cluster.script("deployments/a", &[], plan(&[map("new", "1")]));
    cluster.becomes("configmaps/old", "", Value::Null).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_terminating_child_is_no_successor() {
    let mut blue = map("blue", "1");
    blue["metadata"]["finalizers"] = json!(["example.org/slow"]);
    let cluster = start(&Scripted::handler("v1"), std::slice::from_ref(&blue)).await;

    cluster.script("deployments/a", &[], plan(&[map("green", "1")]));
    let is_terminating = || cluster.get("configmaps/blue", "/metadata/deletionTimestamp").is_string();
    cluster.until("blue is pruned", is_terminating).await;

    cluster.script("deployments/a", &[], plan(&[blue]));
    cluster.await_event("ChildRetained", "applied: configmaps default/green;").await;
    assert!(cluster.exists("configmaps/green"));
    cluster.stop().await;
}

#[tokio::test]
async fn access_is_revoked_even_if_a_successor_is_missing() {
    let rbac = "rbac.authorization.k8s.io/v1";
    let section = json!({
        "name": "scripted",
        "primaries": [{"apiVersion": "apps/v1", "resource": "deployments", "kind": "Deployment"}],
        "owns": [{"apiVersion": rbac, "resource": "clusterroles", "kind": "ClusterRole"}],
    });
    let declaration = Declaration::parse(&section).unwrap().for_handler(DeclaredQueries::default()).unwrap();
    let role = |name| json!({"apiVersion": rbac, "kind": "ClusterRole", "metadata": {"name": name}});
    let cluster = start(&Scripted { declaration, ..Scripted::handler("v1") }, &[role("alice")]).await;
    let has_alice = || cluster.api.peek(&CLUSTER_ROLES, "", "alice").is_some();
    assert!(has_alice());

    cluster.script("deployments/a", &[], plan(&[role("bob"), role("bob")]));
    cluster.await_event("ReconcileFailed", "is listed twice").await;
    assert!(!has_alice());
    cluster.stop().await;
}

#[tokio::test]
async fn a_binding_is_replaced_by_default_and_loses_its_former_subjects_in_any_case() {
    const TEAM: &str = "rolebindings/team";
    let rbac = "rbac.authorization.k8s.io/v1";
    let section = json!({
        "name": "scripted",
        "primaries": [{"apiVersion": "apps/v1", "resource": "deployments", "kind": "Deployment"}],
        "owns": [{"apiVersion": rbac, "resource": "rolebindings", "kind": "RoleBinding"}],
    });
    let declaration = Declaration::parse(&section).unwrap().for_handler(DeclaredQueries::default()).unwrap();
    let users =
        |names: &str| -> Value { names.chars().map(|name| json!({"kind": "User", "name": name})).collect() };
    let binding = |role: &str, names: &str| {
        json!({"apiVersion": rbac, "kind": "RoleBinding", "metadata": {"name": "team", "labels": {"a": "b"}},
            "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": users(names)})
    };
    let plugin = Scripted { declaration, ..Scripted::handler("v1") };
    let cluster = start(&plugin, &[binding("edit", "abcde")]).await;
    let metadata = || {
        ["uid", "labels", "annotations", "ownerReferences"]
            .map(|field| cluster.get(TEAM, &format!("/metadata/{field}")))
    };
    let before = metadata();

    let api = cluster.api.clone();
    cluster.api.intercept(move |call| {
        let role = &call.body["roleRef"]["name"];
        let is_changed = || {
            api.peek(&call.gvr, "default", "team").is_some_and(|old| old.value_at("roleRef.name") != *role)
        };
        let immutable = field::invalid(&Path::new("roleRef"), "", "cannot change roleRef");
        match (text(role), call.verb) {
            ("admin", _) | ("updates-only", Verb::Create) => {
                Err(Status::forbidden(&call.gvr, "team", "no").into())
            }
            ("", _) => Ok(()),
            (_, Verb::Update) if is_changed() => {
                Err(Status::invalid("", "RoleBinding", "team", vec![immutable]).into())
            }
            _ => Ok(()),
        }
    });

    let mut opted_out = binding("view", "abx");
    opted_out["metadata"]["annotations"]["orlop.dev/replace"] = "false".into();
    for (child, remaining) in
        [(binding("admin", "abcdx"), "abcd"), (binding("updates-only", "abcx"), "abc"), (opted_out, "ab")]
    {
        cluster.script("deployments/a", &[], plan(&[child]));
        cluster.becomes(TEAM, "/subjects", users(remaining)).await;
        cluster.becomes("deployments/a", READY, "False").await;
        assert_eq!(metadata(), before, "{remaining}");
    }

    cluster.script("deployments/a", &[], plan(&[binding("view", "ax")]));
    cluster.becomes("deployments/a", READY, "True").await;
    assert_eq!(cluster.get(TEAM, "/roleRef/name"), "view");
    assert_eq!(cluster.get(TEAM, "/subjects"), users("ax"));
    cluster.stop().await;
}

#[tokio::test]
async fn a_service_is_replaced_with_its_own_node_port_but_not_with_a_taken_one() {
    let service = |ip: &str, node_port: u16| {
        let ports = json!([{"port": 80, "protocol": "TCP", "nodePort": node_port}]);
        let spec = json!({"type": "NodePort", "clusterIP": ip, "ports": ports});
        annotated(child("Service", "s", json!({"spec": spec})), &["replace"])
    };
    let cluster = start(&Scripted::handler("v1"), &[service("10.0.0.1", 30001)]).await;
    let api = cluster.api.clone();
    cluster.api.intercept(move |call| {
        let node_port = &call.body["spec"]["ports"][0]["nodePort"];
        let is_held = *node_port == 30001 && api.peek(&call.gvr, "default", "s").is_some();
        let problem = match call.verb {
            Verb::Update if call.body["spec"]["clusterIP"] == "10.0.0.2" => "is immutable",
            Verb::Create if is_held || *node_port == 30002 => "is allocated",
            _ => return Ok(()),
        };
        Err(Status::invalid("", "Service", "s", vec![field::invalid(&Path::new("spec"), "", problem)]).into())
    });

    cluster.script("deployments/a", &[], plan(&[service("10.0.0.2", 30002)]));
    cluster.await_event("ReconcileFailed", "is allocated; the old child stays").await;
    assert_eq!(cluster.get("services/s", "/spec/clusterIP"), "10.0.0.1");

    cluster.script("deployments/a", &[], plan(&[service("10.0.0.2", 30001)]));
    cluster.becomes("services/s", "/spec/clusterIP", "10.0.0.2").await;
    assert_eq!(cluster.get("services/s", "/spec/ports/0/nodePort"), 30001);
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
        (
            [replaceable("full"), secret("YQ==")],
            "its replacement would fail too: exceeded quota; if the old child uses up a quota",
        ),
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
