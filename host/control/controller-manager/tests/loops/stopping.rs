//! Controllers that are stopped during their work, and deleted objects.

use crate::broken::{declared, plans};
use crate::harness::Cluster;
use orlop_apimachinery::Status;
use orlop_client::{ApiClient, DeleteOptions, ResourceRef};
use orlop_controller_manager::Grant;
use orlop_testkit::{MemoryApi, Verb};
use orlop_types::resources::{CONFIG_MAPS, PODS};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) fn everything() -> Vec<Grant> {
    let any = || vec!["*".to_owned()];
    vec![Grant { api_groups: any(), resources: any(), verbs: any() }]
}

/// Declares a controller that reconciles each object of a core resource.
fn of(name: &str, resource: &str) -> Value {
    json!({"name": name, "primary": {"apiVersion": "v1", "resource": resource},
        "watches": [{"apiVersion": "v1", "resource": resource, "keys": [{"by": "self"}]}]})
}

fn configmap(name: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "d"}})
}

#[tokio::test]
async fn an_endless_plan_stops_with_its_controller() {
    let endless = declared(&of("endless", "pods"), everything(), |request| {
        let create = json!({"op": "create", "apiVersion": "v1", "resource": "configmaps", "namespace": "d",
            "count": 10_000, "body": {"metadata": {"generateName": "c-"}}});
        Ok(plans(request, &json!({"writes": vec![create; 10]})))
    });
    let cluster = Cluster::over(MemoryApi::new(), vec![endless], false);
    let manager = cluster.manager.clone();
    let mut made = 0;
    cluster.api.intercept(move |call| {
        if call.verb == Verb::Create && call.gvr == CONFIG_MAPS {
            made += 1;
            if made == 500 {
                manager.remove("endless");
            }
        }
        Ok(())
    });
    cluster.api.put(&PODS, json!({"metadata": {"name": "a", "namespace": "d"}})).unwrap();
    let made = || cluster.api.peek_all(&CONFIG_MAPS).len();
    cluster.until("it has ended", || made() > 0 && !cluster.manager.status()["endless"].running).await;
    assert!((500..5_000).contains(&made()), "{}", made());
    cluster.stop().await;
}

#[tokio::test]
async fn a_slowly_stopping_controller_delays_no_other() {
    let slow = declared(&of("slow", "configmaps"), everything(), |request| {
        let patch = json!({"op": "patch", "apiVersion": "v1", "resource": "configmaps", "namespace": "d",
            "name": "a", "body": {"metadata": {"labels": {"seen": "yes"}}}});
        Ok(plans(request, &json!({"writes": [patch]})))
    });
    let api = MemoryApi::new();
    // After its write, the result cannot be observed.
    let blind = Arc::new(AtomicBool::new(false));
    {
        let (blind, server) = (blind.clone(), api.clone());
        api.intercept(move |call| {
            if call.gvr != CONFIG_MAPS {
                return Ok(());
            }
            if call.verb == Verb::Patch {
                blind.store(true, Ordering::SeqCst);
                server.disconnect();
            }
            let reads = matches!(call.verb, Verb::List | Verb::Watch);
            if reads && blind.load(Ordering::SeqCst) { Err(Status::internal("blind").into()) } else { Ok(()) }
        });
    }
    let cluster = Cluster::over(api, vec![slow], false);
    cluster.api.put(&CONFIG_MAPS, configmap("a")).unwrap();
    cluster.until("it has written", || blind.load(Ordering::SeqCst)).await;
    cluster.manager.remove("slow");
    let other = declared(&of("other", "pods"), everything(), |request| Ok(plans(request, &json!({}))));
    cluster.manager.apply(other);
    cluster.api.put(&PODS, json!({"metadata": {"name": "a", "namespace": "d"}})).unwrap();
    let status = |name: &str| cluster.manager.status().get(name).cloned().unwrap_or_default();
    cluster.until("the other one works", || status("other").reconciles > 0).await;
    assert!(status("slow").running, "it waits for its write");
    cluster.api.pass();
    cluster.until("it ends, too", || !status("slow").running).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_memo_is_dropped_with_its_object() {
    let hoarder = declared(&of("hoarder", "configmaps"), everything(), |request| {
        let plan = |item: &Value| {
            let known = if item["memo"].is_null() { "no" } else { "yes" };
            let reported = &item["object"]["metadata"]["labels"]["known"];
            let patch = json!({"op": "patch", "apiVersion": "v1", "resource": "configmaps", "namespace": "d",
                "name": "a", "body": {"metadata": {"labels": {"known": known}}}});
            let sign = json!({"op": "create", "apiVersion": "v1", "resource": "pods", "namespace": "d",
                "body": {"metadata": {"name": "gone"}}, "ignore": ["AlreadyExists"]});
            let writes = match (&item["object"], reported) {
                (Value::Null, _) => vec![sign],
                (_, Value::Null) => vec![patch],
                _ => vec![],
            };
            json!({"writes": writes, "memo": "for ever"})
        };
        let plans: Vec<Value> = request["items"].as_array().unwrap().iter().map(plan).collect();
        Ok(json!({"plans": plans}).to_string().into_bytes())
    });
    let cluster = Cluster::over(MemoryApi::new(), vec![hoarder], false);
    let known = || {
        let object = cluster.api.peek(&CONFIG_MAPS, "d", "a")?;
        object.label("known").map(str::to_owned)
    };
    cluster.api.put(&CONFIG_MAPS, configmap("a")).unwrap();
    cluster.until("it is told", || known().is_some()).await;
    assert_eq!(known().unwrap(), "no");
    let at = ResourceRef::new(&CONFIG_MAPS, "d", "a");
    cluster.api.delete(at, &DeleteOptions::default()).await.unwrap();
    cluster.until("it is seen to go", || cluster.api.peek(&PODS, "d", "gone").is_some()).await;
    cluster.api.put(&CONFIG_MAPS, configmap("a")).unwrap();
    cluster.until("another one is told", || known().is_some()).await;
    assert_eq!(known().unwrap(), "no");
    cluster.stop().await;
}
