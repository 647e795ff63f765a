//! A plugin watches a resource whose CRD comes and goes.

use super::{Seen, limit};
use crate::live::{Live, NODES, PODS, condition, node, node_of, pod};
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::{ApiError, DeleteOptions, ResourceRef};
use orlop_native_plugins::Builtin;
use orlop_scheduler::framework::{PluginError, PluginFactory, SchedulerPlugin};
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

static BOOKINGS: Gvr = Gvr::new("example.org", "v1", "bookings");
const CRD: &str = "bookings.example.org";

struct WithLimit(Seen);

impl PluginFactory for WithLimit {
    fn names(&self) -> Vec<String> {
        Builtin.names().into_iter().chain(["Limit".to_owned()]).collect()
    }

    fn open(&self, name: &str, args: &Value) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
        let watch = json!({"apiVersion": "example.org/v1", "resource": "bookings"});
        if name == "Limit" { Ok(limit(&watch, &self.0).plugin) } else { Builtin.open(name, args) }
    }
}

/// Refuses all requests for bookings, and returns their counter.
fn refuse(api: &MemoryApi, reason: Reason) -> Arc<AtomicU32> {
    let calls = Arc::new(AtomicU32::new(0));
    let counted = calls.clone();
    api.intercept(move |call| {
        if call.gvr != BOOKINGS {
            return Ok(());
        }
        counted.fetch_add(1, Ordering::SeqCst);
        Err(ApiError::Status(Status::failure(reason, "no")))
    });
    calls
}

async fn await_retries(calls: &AtomicU32) {
    let before = calls.load(Ordering::SeqCst);
    eventually("the bookings are requested again", || calls.load(Ordering::SeqCst) > before + 3)
        .await
        .unwrap();
}

async fn await_binding(api: &MemoryApi, name: &str) {
    api.put(&PODS, pod(name, "1m")).unwrap();
    eventually("the pod is bound", || node_of(api, name).is_some()).await.unwrap();
}

fn define(api: &MemoryApi) {
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": CRD},
        "spec": {"versions": [{"name": "v1", "served": true}]},
        "status": {"conditions": [{"type": "Established", "status": "True"}]},
    });
    api.put(&CUSTOM_RESOURCE_DEFINITIONS, crd).unwrap();
}

/// Starts a scheduler whose only node is fully booked.
fn start(api: &MemoryApi, seen: &Seen) -> (Live, tempfile::TempDir) {
    api.put(&NODES, node("n0", "4")).unwrap();
    for name in ["a", "b"] {
        let booking = json!({
            "apiVersion": "example.org/v1", "kind": "Booking", "metadata": {"name": name}, "spec": {"nodeName": "n0"},
        });
        api.put(&BOOKINGS, booking).unwrap();
    }

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("scheduler.yaml");
    let config = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "profiles": [{"plugins": {"multiPoint": {"enabled": [{"name": "Limit"}]}}}],
    });
    std::fs::write(&file, config.to_string()).unwrap();
    (Live::with(api.clone(), Some(file), Arc::new(WithLimit(seen.clone()))), directory)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pod_is_placed_between_a_definition_and_its_first_list() {
    let api = MemoryApi::new();
    let seen = Seen::default();
    let mut calls = refuse(&api, Reason::NotFound);
    let (live, _directory) = start(&api, &seen);
    await_binding(&api, "before").await;

    for name in ["first", "second"] {
        // The CRD is established, but this API server does not serve the resource yet.
        define(&api);
        await_retries(&calls).await;
        api.put(&PODS, pod(name, "1m")).unwrap();
        await_retries(&calls).await;

        api.pass();
        eventually("the pod is tried", || condition(&api, name).is_some()).await.unwrap();
        assert_eq!(node_of(&api, name), None);

        calls = refuse(&api, Reason::NotFound);
        api.client()
            .delete(ResourceRef::new(&CUSTOM_RESOURCE_DEFINITIONS, "", CRD), &DeleteOptions::default())
            .await
            .unwrap();
        eventually("the pod is bound", || node_of(&api, name).is_some()).await.unwrap();
    }
    live.stop().await;
}
