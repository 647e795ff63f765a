//! A handler's reads, requests and deletions, and their limits.

use crate::scripted::{Scripted, child, delete, https};
use orlop_apimachinery::Status;
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::patch::merge_patch;
use orlop_testkit::Verb;
use serde_json::{Value, json};

pub(crate) fn pods(verb: &str, fields: Value) -> Value {
    let mut query = json!({"apiVersion": "v1", "resource": "pods"});
    merge_patch(&mut query, &fields);
    json!({verb: query})
}

fn done() -> Value {
    json!({"status": {"by": "REVISION"}})
}

#[tokio::test]
async fn a_key_is_reconciled_exactly_when_the_results_of_its_reads_change() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let reads = [
        ("get", pods("get", json!({"namespace": "default", "name": "p"}))),
        ("label", pods("list", json!({"namespace": "default", "labelSelector": "app=web"}))),
        ("index", pods("list", json!({"index": {"path": "spec.containers[].image", "value": "nginx"}}))),
    ];
    for (name, query) in reads.clone() {
        cluster.script(&format!("deployments/{name}"), &[query], json!({}));
        plugin.decided(&cluster, name, 1).await;
    }

    let web = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"image": "nginx"}]}});
    for (at, change, expected) in [
        ("pods/unrelated", json!({}), [1, 1, 1]),
        ("pods/p", web.clone(), [2, 2, 2]),
        ("pods/p", json!({"status": {"phase": "Running"}}), [2, 2, 2]),
        ("pods/other/p", web, [2, 2, 3]),
        ("pods/p", json!({"metadata": {"labels": null}}), [2, 3, 3]),
        ("pods/p", json!({"spec": {"containers": []}}), [3, 3, 4]),
    ] {
        cluster.set(at, change);
        cluster.drain().await;
        assert_eq!(reads.each_ref().map(|(name, _)| plugin.decisions(name).len()), expected, "{at}");
    }

    let result = |name, i: usize| plugin.decisions(name)[i]["answers"][0]["result"].clone();
    assert_eq!([result("get", 0), result("label", 2)], [json!([]), json!([])]);
    assert!(result("get", 1)[0]["kind"] == "Pod" && result("get", 1)[0]["status"].is_null());
    assert_eq!(result("index", 2)[1]["metadata"]["namespace"], "other");
    cluster.stop().await;
}

#[tokio::test]
async fn a_change_during_a_run_is_not_lost() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let get = pods("get", json!({"namespace": "default", "name": "p"}));
    cluster.script("deployments/a", &[get, https("GET", "slow")], json!({}));
    cluster.until("it waits", || plugin.sent().len() == 1).await;
    cluster.set("pods/p", json!({}));
    cluster.drain().await;

    plugin.release.cancel();
    let second = plugin.decided(&cluster, "a", 2).await;
    let first = plugin.decisions("a").remove(0);
    assert_eq!(first["answers"][0]["result"], json!([]));
    assert_eq!(second["answers"][0]["result"][0]["metadata"]["name"], "p");
    assert_ne!(first["seed"], second["seed"]);
    cluster.stop().await;
}

#[tokio::test]
async fn invalid_queries_get_errors_and_invalid_plans_become_events() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let queries = [
        pods("list", json!({"resource": "nodes"})),
        pods("list", json!({"index": {"path": "spec.nodeName", "value": "a"}})),
        pods("list", json!({"labelSelector": "a in"})),
        pods("get", json!({"name": "p"})),
        https("GET", "undeclared"),
        json!({"image": {"reference": "nginx"}}),
    ];
    cluster.script("deployments/a", &queries, json!({}));
    let item = plugin.decided(&cluster, "a", 1).await;
    assert_eq!(list(&item["answers"]).len(), queries.len());
    assert!(list(&item["answers"]).iter().all(|answer| !text(&answer["error"]).is_empty()), "{item}");
    assert!(plugin.sent().is_empty());

    let twice = child("ConfigMap", "c", json!({}));
    for (name, plan, words) in [
        ("malformed", json!({"status": []}), "the plugin failed"),
        ("unowned", json!({"children": [child("Pod", "p", json!({}))]}), "not in `owns`"),
        ("twice", json!({"children": [twice, twice]}), "listed twice"),
    ] {
        cluster.script(&format!("deployments/{name}"), &[], plan);
        cluster.await_event("ReconcileFailed", words).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_slow_endpoint_delays_only_its_own_keys() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let count = |request: &str| plugin.sent().iter().filter(|sent| *sent == request).count();

    for i in 0..200 {
        cluster.script(&format!("deployments/a{i}"), &[https("POST", "slow")], done());
    }
    cluster.drain().await;
    assert_eq!(count("POST slow"), 8, "the share of one namespace");

    // Of these, 16 wait between the two lanes, for which the host has memory.
    for i in 0..40 {
        cluster.script(
            &format!("deployments/n{i}/b"),
            &[https("POST", "fast"), https("POST", "slow")],
            done(),
        );
    }
    cluster.script("deployments/c", &[https("GET", "fast")], done());
    cluster.becomes("deployments/c", "/status/by", "v1").await;
    cluster.until("all have used the fast endpoint", || count("POST fast") == 40).await;
    cluster.until("the slow lane is full", || count("POST slow") >= 32).await;
    cluster.drain().await;
    assert_eq!(count("POST slow"), 32);

    plugin.release.cancel();
    cluster.until("all are sent", || count("POST slow") >= 240).await;
    cluster.drain().await;
    assert_eq!([count("POST fast"), count("POST slow")], [40, 240]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_replaced_revision_sends_no_further_request() {
    let [old, new] = ["v1", "v2"].map(Scripted::handler);
    let cluster = old.start();
    cluster.script("deployments/a", &[https("POST", "slow"), https("POST", "fast")], done());
    cluster.until("it waits", || old.sent().len() == 1).await;

    cluster.manager.apply(new.spec());
    cluster.until("the new revision starts over", || new.sent().len() == 1).await;
    old.release.cancel();
    new.release.cancel();
    cluster.becomes("deployments/a", "/status/by", "v2").await;
    assert_eq!(old.sent(), ["POST slow"]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_sends_no_further_request() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    cluster.script("deployments/a", &[https("POST", "slow"), https("POST", "fast")], done());
    cluster.until("it waits", || plugin.sent().len() == 1).await;

    cluster.api.intercept(|_| Err(Status::internal("partitioned").into()));
    cluster.until("the term ends", || !cluster.manager.status()["scripted"].running).await;
    plugin.release.cancel();
    cluster.stop().await;
    assert_eq!(plugin.sent(), ["POST slow"]);
}

#[tokio::test]
async fn a_status_that_could_not_be_written_is_saved_before_the_next_run() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let mut attempts = 0;
    cluster.api.intercept(move |call| {
        attempts += usize::from(call.subresource == "status");
        match (call.subresource.as_str(), attempts) {
            ("status", 1) => Err(Status::conflict(&call.gvr, &call.name, "modified").into()),
            ("status", 2) => Err(Status::internal("unavailable").into()),
            _ => Ok(()),
        }
    });

    cluster.script("deployments/a", &[https("POST", "fast")], done());
    let second = plugin.decided(&cluster, "a", 2).await;
    assert_eq!(second["object"]["status"]["by"], "v1");
    assert_eq!(second["failure"]["reason"], "InternalError");
    cluster.stop().await;
}

#[tokio::test]
async fn a_failed_query_is_reported_although_the_handler_continues() {
    let cluster = Scripted::handler("v1").start();
    cluster.script("deployments/a", &[https("GET", "down")], done());

    cluster.await_event("QueryFailed", "GET to the endpoint down returned status 503").await;
    cluster.becomes("deployments/a", "/status/by", "v1").await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_start_key_is_a_timer_without_an_object() {
    let mut plugin = Scripted::handler("v1");
    plugin.declaration.start.push("tick".into());
    let cluster = plugin.start();

    let item = plugin.decided(&cluster, "tick", 3).await;
    assert!(item["object"].is_null() && item["key"]["resource"].is_null(), "{item}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_key_that_does_not_converge_is_throttled() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    let began = std::time::Instant::now();
    cluster.script("deployments/a", &[https("POST", "fast")], json!({"afterMilliseconds": 1}));

    cluster.await_event("ReconcileThrottled", "reconciled continuously").await;
    cluster.drain().await;
    assert!(plugin.sent().len() as u64 <= 51 + began.elapsed().as_secs());
    cluster.stop().await;
}

#[tokio::test]
async fn a_decision_whose_primary_was_edited_deletes_nothing() {
    for (deletions, plan) in [
        (vec![delete("v1", "pods", "p")], json!({})),
        (vec![delete("apps/v1", "deployments", "a")], json!({})),
        (Vec::new(), json!({"children": []})),
    ] {
        let plugin = Scripted::handler("v1");
        let cluster = plugin.start();
        cluster.set("pods/p", json!({}));
        cluster.script("deployments/a", &[], json!({"children": [child("ConfigMap", "c", json!({}))]}));
        cluster.until("the child exists", || cluster.exists("configmaps/c")).await;

        cluster.script("deployments/a", &[vec![https("GET", "slow")], deletions].concat(), plan);
        cluster.until("it waits", || plugin.sent().len() == 1).await;
        cluster.script("deployments/a", &[], json!({"children": null, "status": {"edited": true}}));
        cluster.drain().await;

        plugin.release.cancel();
        cluster.becomes("deployments/a", "/status/edited", true).await;
        assert!(cluster.exists("pods/p") && cluster.exists("configmaps/c"));
        cluster.stop().await;
    }
}

#[tokio::test]
async fn an_edit_that_the_cache_has_not_seen_prevents_a_deletion() {
    let plugin = Scripted::handler("v1");
    let cluster = plugin.start();
    cluster.set("pods/p", json!({}));
    cluster.drain().await;
    let api = cluster.api.clone();
    cluster.api.intercept(move |call| {
        if call.verb == Verb::Delete && call.name == "p" {
            let edit = json!({"spec": {"priority": api.revision()}});
            api.modify(&call.gvr, "default", "p", |pod| merge_patch(pod, &edit)).unwrap();
        }
        Ok(())
    });

    cluster.script("deployments/a", &[pods("list", json!({})), delete("v1", "pods", "p")], json!({}));
    plugin.decided(&cluster, "a", 2).await;
    assert!(cluster.exists("pods/p"));

    cluster.api.pass();
    cluster.until("it is deleted", || !cluster.exists("pods/p")).await;
    cluster.stop().await;
}
