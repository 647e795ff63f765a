//! Controllers under a real controller manager.

use super::hostile::{ANSWER, hostile, runtime};
use super::*;
use orlop_controller_manager::{Grant, ManagerOptions};
use orlop_plugin_fixtures::controller::handler;
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::{CONFIG_MAPS, NAMESPACES};
use serde_json::{Value, json};
use tokio_util::sync::DropGuard;
use tokio_util::task::TaskTracker;

struct Cluster {
    api: MemoryApi,
    manager: ControllerManager,
    running: Running,
    _stop: DropGuard,
}

/// Runs a controller that gets one namespace in each call, and may write ConfigMaps.
fn start(runtime: &Runtime, plugin: &Arc<ActivePlugin>, namespaces: u64) -> Cluster {
    let api = MemoryApi::new();
    api.put(&CONFIG_MAPS, json!({ "metadata": { "namespace": "n0", "name": "precious" } })).unwrap();
    for i in 0..namespaces {
        api.put(&NAMESPACES, json!({ "metadata": { "name": format!("n{i}") } })).unwrap();
    }

    let declaration = Declaration { batch: 1, ..declaration(plugin).unwrap() };
    let running = Running { revision: 1, declaration: declaration.clone(), trial: Arc::default() };
    let spec = spec(runtime, Some(plugin), plugin, declaration, running.trial.clone()).unwrap();
    let client = api.client();
    let manager =
        ControllerManager::new(Arc::new(move |_: &str| client.clone()), ManagerOptions::new("test"));
    manager.apply(ControllerSpec {
        grants: vec![Grant {
            api_groups: vec![String::new()],
            resources: vec!["configmaps".to_owned()],
            verbs: vec!["*".to_owned()],
        }],
        ..spec
    });

    let cancel = CancellationToken::new();
    TaskTracker::new().spawn(manager.clone().run(cancel.clone()));
    Cluster { api, manager, running, _stop: cancel.drop_guard() }
}

fn crashing() -> String {
    // Only the probe begins with something other than `{"now":1`.
    format!("(if (i32.eq (i32.load8_u offset=7 (local.get 0)) (i32.const 49)) (then unreachable)) {ANSWER}")
}

fn planning(runtime: &Runtime, plan: &Value, body: &str) -> Arc<ActivePlugin> {
    hostile(runtime, &json!({ "plans": [plan] }).to_string().replace('"', "\\\""), body)
}

#[tokio::test]
async fn failed_and_refused_plans_degrade_a_controller_but_do_not_suspend_it() {
    let runtime = runtime();
    let write = |fields: Value| {
        let mut write = json!({ "op": "deleteCollection", "apiVersion": "v1", "resource": "configmaps", "namespace": "n0" });
        orlop_apimachinery::patch::merge_patch(&mut write, &fields);
        json!({ "writes": [write] })
    };
    let crashes = crashing();

    for (plan, body, words) in [
        (json!({}), crashes.as_str(), "trapped"),
        (json!({ "error": "no such database" }), ANSWER, "no such database"),
        (write(json!({ "resource": "services" })), ANSWER, "no grant"),
        (write(json!({ "op": "delete", "name": "absent" })), ANSWER, "absent"),
        (write(json!({ "labelSelector": "a=b", "ignore": ["BadRequest"] })), ANSWER, "labelSelector"),
        (write(json!({ "comment": "all" })), ANSWER, "unknown field `comment`"),
        (write(json!({ "namespace": null })), ANSWER, "`namespace`"),
    ] {
        let plugin = planning(&runtime, &plan, body);
        let cluster = start(&runtime, &plugin, 10);
        eventually(words, || plugin.health.report().degraded).await.unwrap();

        let report = plugin.health.report();
        assert!(!report.open && report.last.as_ref().unwrap().1.contains(words), "{report:?}");
        assert!(cluster.api.peek(&CONFIG_MAPS, "n0", "precious").is_some());
    }
}

#[tokio::test]
async fn a_shadow_is_compared_on_more_existing_objects_than_its_queue_holds() {
    let runtime = runtime();
    let cluster = start(&runtime, &planning(&runtime, &json!({}), ANSWER), 100);
    let is_at_rest = || cluster.manager.status().values().any(|status| status.reconciles >= 100);
    eventually("all objects are reconciled", is_at_rest).await.unwrap();

    let plugin = planning(&runtime, &json!({ "afterMilliseconds": 5 }), ANSWER);
    let candidate = Arc::new(Candidate { plugin, mode: Mode::Shadow, comparison: Arc::default(), serial: 0 });
    cluster.running.start_trial(&runtime, "publisher", Some(&candidate));
    eventually("all objects differ", || candidate.comparison.numbers().different >= 100).await.unwrap();
}

#[tokio::test]
async fn a_shadow_is_compared_on_the_objects_that_crash_a_degraded_controller() {
    let runtime = runtime();
    let active = planning(&runtime, &json!({}), &crashing());
    let cluster = start(&runtime, &active, 10);
    eventually("it is degraded", || active.health.report().degraded).await.unwrap();

    let plugin = planning(&runtime, &json!({}), ANSWER);
    let candidate = Arc::new(Candidate { plugin, mode: Mode::Shadow, comparison: Arc::default(), serial: 0 });
    cluster.running.start_trial(&runtime, "publisher", Some(&candidate));
    eventually("an object differs", || candidate.comparison.numbers().different > 0).await.unwrap();
}

#[tokio::test]
async fn a_candidate_of_a_handler_is_compared_and_then_decides_as_a_canary() {
    let runtime = runtime();
    let primary = json!({ "apiVersion": "v1", "resource": "namespaces", "kind": "Namespace" });
    let manifest = json!({
        "manifestVersion": 1, "name": "publisher", "kind": "controller", "world": "orlop:handler/controller@1.0.0",
        "queries": {}, "controller": { "name": "publisher", "primaries": [primary] },
    });
    let [active, plugin] = [json!({}), json!({ "error": "no" })].map(|script| {
        revision(runtime.compile(&handler(&manifest.to_string(), &script)).unwrap(), b"{}".to_vec())
    });
    let cluster = start(&runtime, &active, 100);
    let enter = |mode| {
        let candidate =
            Arc::new(Candidate { plugin: plugin.clone(), mode, comparison: Arc::default(), serial: 0 });
        cluster.running.start_trial(&runtime, "publisher", Some(&candidate));
        candidate
    };

    let shadow = enter(Mode::Shadow);
    eventually("all objects differ", || shadow.comparison.numbers().different >= 100).await.unwrap();
    assert_eq!(plugin.health.report().failures, 0);

    enter(Mode::Canary { percent: 50 });
    eventually("the canary's errors count", || plugin.health.report().failures > 0).await.unwrap();
    assert_eq!(active.health.report().failures, 0);
}
