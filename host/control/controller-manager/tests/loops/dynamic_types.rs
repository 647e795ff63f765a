//! Resources that are added or removed at runtime.

use crate::broken::{declared, plans};
use crate::garbage_collection::collector;
use crate::harness::{Cluster, resources};
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::{ApiClient, DeleteOptions, ResourceRef};
use orlop_testkit::{MemoryApi, Verb};
use orlop_types::resources::{CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, PODS};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

static WIDGETS: Gvr = Gvr::new("example.com", "v1", "widgets");

/// A UID that no object has.
const UNKNOWN_UID: &str = "00000000-0000-4000-8000-00000000dead";

/// The server's response for an unknown path.
fn not_served() -> Status {
    Status::failure(Reason::NotFound, "the server could not find the requested resource")
}

fn widget(name: &str) -> Value {
    json!({"kind": "Widget", "metadata": {"name": name, "namespace": "default"}})
}

fn owned(name: &str, owner: &str, uid: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "default", "ownerReferences": [
        {"apiVersion": "example.com/v1", "kind": "Widget", "name": owner, "uid": uid}]}})
}

#[tokio::test]
async fn a_controller_starts_when_what_it_watches_is_served() {
    let api = MemoryApi::new();
    let served = Arc::new(AtomicBool::new(false));
    let asked = Arc::new(AtomicBool::new(false));
    {
        let (served, asked) = (served.clone(), asked.clone());
        api.intercept(move |call| {
            if call.gvr == WIDGETS && !served.load(Ordering::SeqCst) {
                asked.store(true, Ordering::SeqCst);
                return Err(not_served().into());
            }
            Ok(())
        });
    }
    let declaration = json!({"name": "widgets",
        "primary": {"apiVersion": "example.com/v1", "resource": "widgets"},
        "watches": [{"apiVersion": "example.com/v1", "resource": "widgets", "keys": [{"by": "self"}]},
            {"apiVersion": "v1", "resource": "pods", "keys": [{"by": "self"}]}]});
    let spec = declared(&declaration, Vec::new(), |request| Ok(plans(request, &json!({}))));
    let cluster = Cluster::over(api, vec![spec], false);
    cluster.api.put(&PODS, json!({"metadata": {"name": "a", "namespace": "default"}})).unwrap();
    cluster.until("it was asked for", || asked.load(Ordering::SeqCst)).await;
    let reconciles = || cluster.manager.status().get("widgets").map_or(0, |s| s.reconciles);
    assert_eq!(reconciles(), 0, "it waits for all that it watches");
    served.store(true, Ordering::SeqCst);
    cluster.api.put(&WIDGETS, widget("w")).unwrap();
    cluster.until("both are reconciled", || reconciles() >= 2).await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_collector_learns_of_types_as_they_come_and_go() {
    let api = MemoryApi::new();
    let (watched, unserved) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    {
        let (watched, unserved) = (watched.clone(), unserved.clone());
        api.intercept(move |call| {
            if call.gvr != WIDGETS {
                return Ok(());
            }
            if call.verb == Verb::Watch {
                watched.store(true, Ordering::SeqCst);
            }
            let refused = call.verb == Verb::Get && unserved.load(Ordering::SeqCst);
            if refused { Err(not_served().into()) } else { Ok(()) }
        });
    }
    let mut list = resources();
    list.push(MemoryApi::describe(&CUSTOM_RESOURCE_DEFINITIONS, "CustomResourceDefinition", false));
    api.serve(list.clone());
    let cluster = Cluster::serving(api, vec![collector()], false);
    let exists = |name: &str| cluster.api.peek(&CONFIG_MAPS, "default", name).is_some();
    let stray = |name: &str| {
        let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "none", "uid": UNKNOWN_UID});
        let meta = json!({"name": name, "namespace": "default", "ownerReferences": [owner]});
        cluster.api.put(&CONFIG_MAPS, json!({"metadata": meta})).unwrap();
    };
    stray("one");
    cluster.until("the collector runs", || !exists("one")).await;
    assert!(!watched.load(Ordering::SeqCst));

    list.push(MemoryApi::describe(&WIDGETS, "Widget", true));
    cluster.api.serve(list.clone());
    cluster
        .api
        .put(&CUSTOM_RESOURCE_DEFINITIONS, json!({"metadata": {"name": "widgets.example.com"}}))
        .unwrap();
    cluster.until("the type is watched", || watched.load(Ordering::SeqCst)).await;
    let first = cluster.api.put(&WIDGETS, widget("first")).unwrap();
    cluster.api.put(&CONFIG_MAPS, owned("of-first", "first", first.uid())).unwrap();
    let delete = async |name: &str| {
        let at = ResourceRef::new(&WIDGETS, "default", name);
        cluster.api.delete(at, &DeleteOptions::default()).await.unwrap();
    };
    delete("first").await;
    cluster.until("its dependent goes", || !exists("of-first")).await;

    // The type is removed. Its objects' deletions are observed, but the API can no longer confirm them.
    let second = cluster.api.put(&WIDGETS, widget("second")).unwrap();
    cluster.api.put(&CONFIG_MAPS, owned("of-second", "second", second.uid())).unwrap();
    unserved.store(true, Ordering::SeqCst);
    cluster.api.put(&CONFIG_MAPS, owned("of-unknown", "unknown", UNKNOWN_UID)).unwrap();
    stray("three");
    cluster.until("the collector has seen the ConfigMaps", || !exists("three")).await;
    delete("second").await;
    cluster.until("what was seen to go counts", || !exists("of-second")).await;
    list.pop();
    cluster.api.serve(list);
    let relabel = |d: &mut Value| d["metadata"]["labels"] = json!({"a": "b"});
    cluster.api.modify(&CUSTOM_RESOURCE_DEFINITIONS, "", "widgets.example.com", relabel).unwrap();
    stray("two");
    cluster.until("the collector still runs", || !exists("two")).await;
    assert!(exists("of-unknown"), "an owner of unknown state may exist");
    cluster.stop().await;
}
