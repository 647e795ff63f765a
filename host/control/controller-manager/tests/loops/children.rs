//! Applying, owning and pruning children.

use crate::field_managers::edit;
use crate::garbage_collection::collector;
use crate::harness::Cluster;
use crate::scripted::{Scripted, child, https, start, write};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Gvr, Status};
use orlop_controller_manager::ControllerSpec;
use orlop_testkit::{MemoryApi, Verb};
use serde_json::{Value, json};

fn edit_as_user(cluster: &Cluster, resource: &str, name: &str, patch: Value) {
    cluster
        .api
        .modify(&Gvr::from_api_version("v1", resource), "default", name, |it| edit(it, &patch))
        .unwrap();
}

#[tokio::test]
async fn children_are_written_only_after_a_change_or_drift() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let plan = |data: Value| {
        let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80, "protocol": "TCP"}]});
        let children = [
            child("Service", "web", json!({"spec": spec})),
            child("Secret", "s", json!({"stringData": data})),
        ];
        json!({"children": children, "conditions": [{"type": "Ready", "status": "True"}]})
    };
    cluster.script("deployments/a", &[], plan(json!({"kept": "a", "dropped": "b"})));
    cluster.becomes("deployments/a", "/status/conditions/0/status", "True").await;

    let writes = cluster.record_writes();
    cluster.manager.apply(plugin.spec());
    plugin.decided(&cluster, "a", 2).await;
    let port = json!({"port": 80, "protocol": "TCP", "name": "http"});
    edit_as_user(&cluster, "services", "web", json!({"spec": {"ports": [port]}}));
    plugin.decided(&cluster, "a", 3).await;
    cluster.drain().await;
    assert_eq!(*writes.lock(), [""; 0]);

    cluster.script("deployments/a", &[], plan(json!({"kept": "a"})));
    cluster.becomes("secrets/s", "/data", json!({"kept": "YQ=="})).await;
    edit_as_user(&cluster, "services", "web", json!({"spec": {"selector": {"added": "x"}}}));
    cluster.becomes("services/web", "/spec/selector", json!({"app": "web"})).await;
    assert_eq!(cluster.get("services/web", "/spec/ports/0"), port);

    cluster.delete("secrets/s").await;
    cluster.becomes("secrets/s", "/data/kept", "YQ==").await;
    cluster.manager.remove("scripted");
    cluster.until("it has stopped", || !cluster.manager.status()["scripted"].running).await;
    assert!(cluster.exists("services/web"));
    cluster.stop().await;
}

#[tokio::test]
async fn data_is_neither_pruned_nor_garbage_collected_without_an_opt_in() {
    let plugin = Scripted::handler("v1");
    let cluster = start(MemoryApi::new(), vec![plugin.spec(), collector()]);
    let prune = |value| json!({"metadata": {"annotations": {"orlop.dev/prune": value}}});
    let children = [
        child("ConfigMap", "plain", json!({"data": {"a": "b"}})),
        child("ConfigMap", "edited", json!({})),
        child("Secret", "password", json!({})),
        child("Secret", "copy", prune("true")),
        child("Secret", "pinned", prune("true")),
    ];
    cluster.script("deployments/a", &[], json!({"children": children}));
    cluster.until("they exist", || cluster.exists("secrets/pinned")).await;

    edit_as_user(&cluster, "configmaps", "edited", json!({"data": {"notes": "mine"}}));
    edit_as_user(&cluster, "secrets", "pinned", prune("false"));

    let kept = ["configmaps/edited", "secrets/password", "secrets/pinned"];
    let pruned = ["configmaps/plain", "secrets/copy"];
    for at in kept {
        cluster.becomes(at, "/metadata/ownerReferences/0", Value::Null).await;
    }
    assert_eq!(pruned.map(|at| cluster.get(at, "/metadata/ownerReferences/0/name")), ["a"; 2]);

    cluster.script("deployments/a", &[], json!({"children": [], "status": {"done": true}}));
    cluster.becomes("deployments/a", "/status/done", true).await;
    assert_eq!(kept.map(|at| cluster.exists(at)), [true; 3]);
    assert_eq!(pruned.map(|at| cluster.exists(at)), [false; 2]);
    cluster.await_event("ChildRetained", "default/password is kept, because it may hold data").await;
    cluster.stop().await;
}

#[tokio::test]
async fn objects_of_others_are_neither_adopted_nor_pruned() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let in_namespace = |namespace| {
        child("ConfigMap", "c", json!({"metadata": {"namespace": namespace}, "data": {"by": "plugin"}}))
    };
    cluster.set("configmaps/taken/c", json!({"data": {"by": "tenant"}}));
    let ready = json!({"type": "Ready", "status": "True"});
    let plan = json!({"children": [in_namespace("taken"), in_namespace("default")], "conditions": [ready]});
    cluster.script("deployments/a", &[], plan);
    cluster.await_event("ReconcileFailed", "taken/c already exists").await;
    assert_eq!(
        ["configmaps/taken/c", "configmaps/c"].map(|at| cluster.get(at, "/data/by")),
        ["tenant", "plugin"]
    );
    assert_eq!(cluster.get("deployments/a", "/status/conditions/0/status"), "False");

    let original = cluster.get("configmaps/c", "/metadata");
    let copied =
        json!({"annotations": original["annotations"], "ownerReferences": original["ownerReferences"]});
    cluster.set("configmaps/copy", json!({"metadata": copied}));
    let event = cluster.events("ReconcileFailed").remove(0);
    let (_, annotation) = text(&event["message"]).split_once("orlop.dev/owner=").unwrap();
    cluster.set("configmaps/taken/c", json!({"metadata": {"annotations": {"orlop.dev/owner": annotation}}}));
    cluster.becomes("deployments/a", "/status/conditions/0/status", "True").await;
    assert_eq!(cluster.get("configmaps/taken/c", "/data/by"), "plugin");
    assert!(cluster.exists("configmaps/copy"));

    let other = Scripted::handler("v1");
    cluster.manager.apply(ControllerSpec { user: "system:plugin:other".into(), ..other.spec() });
    assert_eq!(other.decided(&cluster, "a", 1).await["children"], json!([]));
    cluster.stop().await;
}

#[tokio::test]
async fn children_in_other_namespaces_are_deleted_with_their_primary_unless_orphaned() {
    let cluster = Scripted::handler("v1").start();
    for (at, is_orphaned) in [("deployments/a", false), ("statefulsets/b", false), ("statefulsets/c", true)] {
        let copy = child("ConfigMap", "copy", json!({"metadata": {"namespace": "other"}}));
        cluster.script(at, &[], json!({"children": [copy]}));
        cluster.until("the copy exists", || cluster.exists("configmaps/other/copy")).await;
        assert!(cluster.get("configmaps/other/copy", "/metadata/ownerReferences").is_null());

        if is_orphaned {
            cluster.set(at, json!({"metadata": {"finalizers": ["orphan", crate::scripted::FINALIZER]}}));
        }
        cluster.delete(at).await;
        cluster.drain().await;
        assert_eq!(cluster.exists("configmaps/other/copy"), is_orphaned, "{at}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_password_is_not_replaced_by_a_decision_that_has_not_seen_it() {
    // Either a former leader's write arrives first, or the response to this one's is lost.
    for is_response_lost in [false, true] {
        let plugin = Scripted::handler("v1");
        let cluster = plugin.start();
        let api = cluster.api.clone();
        cluster.api.intercept(move |call| {
            if call.verb != Verb::Create || call.gvr.resource != "secrets" {
                return Ok(());
            }
            let mut first = call.body.clone();
            first["data"]["password"] = "first".into();
            api.put(&call.gvr, first).unwrap();
            if is_response_lost { Err(Status::internal("timeout").into()) } else { Ok(()) }
        });

        let secret = child("Secret", "s", json!({"data": {"password": "SEED"}}));
        cluster.script("deployments/a", &[], json!({"children": [secret]}));
        assert_eq!(plugin.decided(&cluster, "a", 2).await["children"][0]["data"]["password"], "first");
        cluster.stop().await;
    }
}

#[tokio::test]
async fn a_child_that_changes_during_a_decision_is_not_overwritten_by_it() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let plan = json!({"children": [child("Secret", "s", json!({"data": {"password": "SEED"}}))]});
    cluster.script("deployments/a", &[], plan.clone());
    cluster.until("it exists", || cluster.exists("secrets/s")).await;

    cluster.script("deployments/a", &[https("GET", "slow")], plan);
    cluster.until("it waits", || plugin.sent().len() == 1).await;
    edit_as_user(&cluster, "secrets", "s", json!({"data": {"password": "mine"}}));
    plugin.release.cancel();
    assert_eq!(plugin.decided(&cluster, "a", 3).await["children"][0]["data"]["password"], "mine");
    cluster.stop().await;
}

#[tokio::test]
async fn an_apply_needs_both_verbs_and_does_not_own_its_object() {
    let plugin = Scripted::handler("v1");
    let mut only_patch = plugin.spec();
    only_patch.grants[0].verbs = vec!["patch".into()];
    let cluster = start(MemoryApi::new(), vec![only_patch]);
    let apply = |data: Value| [write("apply", "configmaps", child("ConfigMap", "c", json!({"data": data})))];
    cluster.script("deployments/a", &apply(json!({"a": "1"})), json!({"children": []}));
    cluster.await_event("ReconcileFailed", "no grant to create").await;

    cluster.manager.apply(plugin.spec());
    cluster.becomes("configmaps/c", "/data/a", "1").await;
    cluster.script("deployments/a", &apply(json!({"b": "2"})), json!({}));
    cluster.becomes("configmaps/c", "/data", json!({"b": "2"})).await;
    assert!(cluster.get("configmaps/c", "/metadata/ownerReferences").is_null());
    cluster.stop().await;
}

#[tokio::test]
async fn a_recreated_primary_inherits_the_children_in_every_namespace() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let children =
        ["default", "other"].map(|it| child("Secret", "s", json!({"metadata": {"namespace": it}})));
    cluster.script("deployments/a", &[], json!({"children": children, "status": {"done": true}}));
    cluster.becomes("deployments/a", "/status/done", true).await;

    cluster.delete("deployments/a").await;
    cluster.script("deployments/a", &[], json!({}));
    let item = plugin.decided(&cluster, "a", 2).await;
    assert_eq!(item["children"][0]["metadata"]["namespace"], "default");
    assert_eq!(item["children"][1]["metadata"]["namespace"], "other");
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_can_be_protected_while_its_primary_fails() {
    let cluster = Scripted::handler("v1").start();
    cluster.script("deployments/a", &[], json!({"children": [child("ConfigMap", "c", json!({}))]}));
    cluster.becomes("configmaps/c", "/metadata/ownerReferences/0/name", "a").await;
    cluster.script("deployments/a", &[], json!({"error": "broken"}));
    cluster.await_event("ReconcileFailed", "broken").await;

    edit_as_user(
        &cluster,
        "configmaps",
        "c",
        json!({"metadata": {"annotations": {"orlop.dev/prune": "false"}}}),
    );
    cluster.becomes("configmaps/c", "/metadata/ownerReferences/0", Value::Null).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_can_be_protected_during_a_slow_decision() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    cluster.script("deployments/a", &[], json!({"children": [child("ConfigMap", "c", json!({}))]}));
    cluster.becomes("configmaps/c", "/metadata/ownerReferences/0/name", "a").await;
    cluster.script("deployments/a", &[https("GET", "slow")], json!({}));
    cluster.until("it waits", || plugin.sent().len() == 1).await;

    let protect = json!({"metadata": {"annotations": {"orlop.dev/prune": "false"}}});
    edit_as_user(&cluster, "configmaps", "c", protect);
    cluster.becomes("configmaps/c", "/metadata/ownerReferences/0", Value::Null).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_rejected_child_clears_ready_until_it_is_applied() {
    let cluster = Scripted::handler("v1").start();
    cluster.set("configmaps/taken", json!({}));
    cluster.script("deployments/a", &[], json!({"conditions": [{"type": "Ready", "status": "True"}]}));
    cluster.becomes("deployments/a", "/status/conditions/0/status", "True").await;

    let children = [("ConfigMap", "taken"), ("Service", "s"), ("Secret", "s")]
        .map(|(kind, name)| child(kind, name, json!({})));
    cluster.script("deployments/a", &[https("PUT", "fast")], json!({"children": children}));
    cluster.becomes("deployments/a", "/status/conditions/0/status", "False").await;
    assert!(cluster.exists("secrets/s") && cluster.exists("services/s"));

    cluster.delete("configmaps/taken").await;
    cluster.becomes("deployments/a", "/status/conditions/0/status", "True").await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_without_its_annotation_is_detached() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    cluster.script("deployments/a", &[], json!({"children": [child("Secret", "s", json!({}))]}));
    cluster.until("it exists", || cluster.exists("secrets/s")).await;
    cluster.drain().await;

    cluster.set("secrets/s", json!({"metadata": {"annotations": {"orlop.dev/owner": null}}}));
    cluster.await_event("ReconcileFailed", "default/s already exists").await;
    cluster.stop().await;
}
