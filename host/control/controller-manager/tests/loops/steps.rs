//! A handler's sleeps, and the fields of its writes that would be lost.

use crate::scripted::{Scripted, child, https, patch, write};
use orlop_queries::steps::Step;
use serde_json::{Value, json};
use std::time::Duration;

fn sleep(seconds: u64) -> Value {
    json!(Step::Sleep(Duration::from_secs(seconds)))
}

fn done() -> Value {
    json!({"status": {"done": true}})
}

#[tokio::test]
async fn sleeping_handlers_delay_neither_other_objects_nor_a_reload_or_stop() {
    let [old, new] = ["v1", "v2"].map(Scripted::handler);
    let cluster = old.start();
    for i in 0..20 {
        cluster.script(&format!("deployments/a{i}"), &[sleep(3600)], done());
    }
    cluster.until("all have tried to sleep", || old.sent().len() >= 20).await;

    cluster.script("deployments/b", &[https("GET", "fast")], done());
    cluster.becomes("deployments/b", "/status/done", true).await;
    assert!((0..20).all(|i| cluster.get(&format!("deployments/a{i}"), "/status/done").is_null()));

    cluster.manager.apply(new.spec());
    cluster.until("the new revision sleeps", || new.sent().iter().any(|sent| sent == "sleep")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_handler_continues_after_its_sleep() {
    let cluster = Scripted::handler("v1").start();
    let short = json!(Step::Sleep(Duration::from_millis(1)));
    for i in 0..20 {
        cluster.script(&format!("deployments/a{i}"), &[short.clone(), https("GET", "fast")], done());
    }
    for i in 0..20 {
        cluster.becomes(&format!("deployments/a{i}"), "/status/done", true).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_patch_whose_status_would_be_dropped_is_rejected_as_a_whole() {
    let cluster = Scripted::handler("v1").start();
    cluster.script("deployments/a", &[], json!({"status": {"phase": "Pending"}}));
    cluster.becomes("deployments/a", "/status/phase", "Pending").await;
    let body = |label: &str, phase: &str| json!({"metadata": {"labels": {"seen": label}}, "status": {"phase": phase}});

    cluster.script("deployments/a", &[patch("a", "", body("first", "Pending"))], json!({"status": null}));
    cluster.becomes("deployments/a", "/metadata/labels/seen", "first").await;

    cluster.script("deployments/a", &[patch("a", "", body("second", "Running"))], json!({}));
    cluster.await_event("ReconcileFailed", "`ctx.status`").await;
    assert_eq!(cluster.get("deployments/a", "/metadata/labels/seen"), "first");

    cluster.script(
        "deployments/a",
        &[patch("a", "status", json!({"status": {"phase": "Running"}}))],
        json!({}),
    );
    cluster.becomes("deployments/a", "/status/phase", "Running").await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_status_patch_may_contain_only_a_copy_of_the_spec() {
    let cluster = Scripted::handler("v1").start();
    cluster.set("deployments/b", json!({"spec": {"replicas": 1, "plan": {}}}));
    let write = |replicas: u32| {
        patch("b", "status", json!({"spec": {"replicas": replicas}, "status": {"replicas": replicas}}))
    };

    cluster.script("deployments/a", &[write(1)], json!({}));
    cluster.becomes("deployments/b", "/status/replicas", 1).await;

    cluster.script("deployments/a", &[write(2)], json!({}));
    cluster.await_event("ReconcileFailed", "would drop the `spec`").await;
    assert_eq!(cluster.get("deployments/b", "/status/replicas"), 1);
    cluster.stop().await;
}

#[tokio::test]
async fn a_misspelt_field_is_rejected_in_a_handlers_children_and_writes() {
    let cluster = Scripted::handler("v1").start();
    let misspelt = |field: &str| child("ConfigMap", "c", json!({field: {"a": "b"}}));
    cluster.script("deployments/a", &[], json!({"children": [misspelt("date")]}));
    cluster.await_event("ReconcileFailed", r#"unknown field "date""#).await;
    assert!(!cluster.exists("configmaps/c"));

    for (verb, field) in [("create", "dada"), ("mergePatch", "dta")] {
        cluster.script("deployments/a", &[write(verb, "configmaps", misspelt(field))], json!({}));
        cluster.await_event("ReconcileFailed", &format!("unknown field {field:?}")).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_field_that_would_be_dropped_fails_its_write_unless_it_is_copied_or_empty() {
    let mut plugin = Scripted::handler("v1");
    let reads = json!({"reads": [{"apiVersion": "v1", "resource": "services"}]});
    plugin.declaration.queries = serde_json::from_value(reads).unwrap();
    let cluster = plugin.start();
    let service = |name, status| child("Service", name, json!({"status": status}));
    let status = |ip: &str| json!({"loadBalancer": {"ingress": [{"ip": ip}]}});

    cluster.set("services/source", json!({"status": status("10.0.0.1")}));
    cluster.drain().await;
    let get = json!({"get": {"apiVersion": "v1", "resource": "services", "namespace": "default", "name": "source"}});
    let children = [service("copied", status("10.0.0.1")), service("typed", json!({"loadBalancer": {}}))];
    let create = write("create", "services", service("created-copy", status("10.0.0.1")));
    let ready = [json!({"type": "Ready", "status": "True"})];
    cluster.script("deployments/quiet", &[get, create], json!({"children": children, "conditions": ready}));
    cluster.becomes("deployments/quiet", "/status/conditions/0/status", "True").await;
    assert!(
        ["copied", "typed", "created-copy"].iter().all(|name| cluster.exists(&format!("services/{name}")))
    );

    let plan = json!({"children": [service("child", status("10.0.0.2"))], "conditions": ready});
    cluster.script("deployments/a", &[], plan);
    cluster.await_event("ReconcileFailed", "services default/child is stored without its `status`").await;
    assert_eq!(cluster.get("deployments/a", "/status/conditions/0/status"), "False");

    let create = write("create", "services", service("created", status("10.0.0.3")));
    cluster.script("deployments/b", &[create], done());
    cluster.await_event("ReconcileFailed", "would drop the `status` of this write").await;
    assert!(!cluster.exists("services/created"));

    let labelled = json!({"metadata": {"labels": {"a": "b"}}, "status": {"phase": "Up"}});
    cluster.script("deployments/c", &[patch("c", "status", labelled)], json!({}));
    cluster.await_event("ReconcileFailed", "would drop the `metadata.labels` of this write").await;
    assert!(cluster.get("deployments/c", "/status/phase").is_null());
    cluster.stop().await;
}

#[tokio::test]
async fn an_object_that_was_read_can_be_applied() {
    let cluster = Scripted::handler("v1").start();
    let apply = |body| [write("apply", "configmaps", body)];
    cluster.script("deployments/a", &apply(child("ConfigMap", "c", json!({"data": {"a": "b"}}))), done());
    cluster.becomes("deployments/a", "/status/done", true).await;

    let mut copy = cluster.get("configmaps/c", "");
    assert!(copy["metadata"]["managedFields"].is_array());
    copy["data"]["c"] = "d".into();
    cluster.script("deployments/a", &apply(copy), done());
    cluster.becomes("configmaps/c", "/data/c", "d").await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_child_of_an_undeclared_kind_is_rejected_alone() {
    let cluster = Scripted::handler("v1").start();
    let children = [child("LimitRange", "x", json!({})), child("ConfigMap", "sibling", json!({}))];
    let ready = json!({"type": "Ready", "status": "True", "reason": "Done"});
    cluster.script("deployments/a", &[], json!({"children": children, "conditions": [ready]}));

    cluster.await_event("ReconcileFailed", r#""v1 LimitRange", which are not in `owns`"#).await;
    cluster.becomes("deployments/a", "/status/conditions/0/status", "False").await;
    assert!(cluster.exists("configmaps/sibling"));
    cluster.stop().await;
}
