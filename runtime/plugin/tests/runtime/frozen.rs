//! A module that was built earlier for a current world runs unmodified.

use flate2::read::GzDecoder;
use orlop_plugin::admission::{AdmissionWorld, Request};
use orlop_plugin::cloud::{self, CloudWorld};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::planner::PlannerWorld;
use orlop_plugin::scheduler::{Delta, Dictionary, SchedulerWorld, U32Column, prepared};
use orlop_plugin::{Plugin, PluginError, PluginOptions, Runtime, RuntimeOptions, Slot, World};
use serde_json::{Value, json};
use std::io::Read;
use std::sync::Arc;

pub(crate) fn frozen(name: &str) -> Vec<u8> {
    let path = format!("{}/../../tests/fixtures/frozen/{name}.wasm.gz", env!("CARGO_MANIFEST_DIR"));
    let mut wasm = Vec::new();
    GzDecoder::new(std::fs::File::open(path).unwrap()).read_to_end(&mut wasm).unwrap();
    wasm
}

fn link<W: World>(name: &str, config: Value) -> Result<Arc<Plugin<W>>, PluginError> {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let compiled = runtime.compile(&frozen(name))?;
    let options = PluginOptions {
        config: config.to_string().into_bytes(),
        deadline: std::time::Duration::from_secs(10),
        ..PluginOptions::from_manifest(compiled.manifest())
    };
    let plugin = runtime.link(&compiled, options)?;
    plugin.self_test()?;
    Ok(Arc::new(plugin))
}

#[test]
fn a_scheduler_plugin_runs() {
    let plugin = link::<SchedulerWorld>("0.4.0/node-name", json!({})).unwrap();
    assert_eq!(plugin.manifest().world, "orlop:scheduler/scheduler-full@2.0.0");
    let mut instance = plugin.instantiate().unwrap();
    let synced = instance
        .sync(&Delta {
            full: true,
            slots: 3,
            rows: &[0, 1, 2],
            live: &[0b111],
            dictionaries: &[Dictionary { dictionary: 1, first: 0, entries: &["a", "b", "c"] }],
            s64_columns: &[],
            u32_columns: &[U32Column { column: 32, values: &[0, 1, 2] }],
            list_columns: &[],
        })
        .unwrap();
    assert_eq!(synced.stale, Vec::<u32>::new());
    assert_ne!(synced.checksum, 0);
    let answer = instance.prepare(1, br#"{"spec":{"nodeName":"b"}}"#).unwrap().unwrap();
    assert_eq!(answer.flags, prepared::SKIP_SCORE);
    assert_eq!(instance.filter(1, &[]).unwrap(), [0b010]);
    assert_eq!(instance.filter(1, &[1, 2]).unwrap(), [0b01]);
    let reason = instance.explain(1, &[2]).unwrap();
    assert_eq!(reason.reasons[0].text, "node(s) didn't match the requested node name");
    instance.release(1).unwrap();
}

pub(crate) fn request(object: Value, context: Vec<Value>) -> Request {
    Request {
        operation: 1,
        group: String::new(),
        version: "v1".into(),
        resource: "pods".into(),
        subresource: String::new(),
        kind: "Pod".into(),
        namespace: "shop".into(),
        name: "web".into(),
        dry_run: false,
        object: object.to_string().into_bytes(),
        old_object: Vec::new(),
        context: context.iter().map(|c| c.to_string().into_bytes()).collect(),
        attributes: br#"{"user":{"username":"x"}}"#.to_vec(),
        seed: 1,
    }
}

#[test]
fn admission_plugins_run() {
    let plugin =
        link::<AdmissionWorld>("0.4.0/default-toleration-seconds", json!({"notReadyTolerationSeconds": 7}));
    let mut slot = Slot::new(plugin.unwrap());
    let verdicts = slot.mutate(&[request(json!({"spec": {}}), vec![])]).unwrap();
    assert!(verdicts[0].is_allowed());
    let patch = String::from_utf8(verdicts[0].patch().to_vec()).unwrap();
    assert!(patch.contains("node.kubernetes.io/not-ready") && patch.contains(":7"), "{patch}");

    let mut slot = Slot::new(link::<AdmissionWorld>("0.4.0/namespace-lifecycle", json!({})).unwrap());
    let active = json!({"metadata": {"name": "shop"}, "status": {"phase": "Active"}});
    let ending = json!({"metadata": {"name": "shop"}, "status": {"phase": "Terminating"}});
    let asked = [active, ending, Value::Null].map(|namespace| request(json!({}), vec![namespace]));
    let verdicts = slot.mutate(&asked).unwrap();
    assert_eq!(verdicts.iter().map(|v| v.is_allowed()).collect::<Vec<_>>(), [true, false, false]);
    let status = verdicts[2].to_recorded()["status"].take();
    assert_eq!(status["code"], 404, "{status}");
}

#[test]
fn a_controller_of_batches_runs() {
    let certificate = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
    let refused = link::<ControllerWorld>("root-ca-certificate-publisher", json!({"rootCA": "none"})).err();
    assert!(refused.unwrap().to_string().contains("rootCA"));
    let plugin = link::<ControllerWorld>("root-ca-certificate-publisher", json!({"rootCA": certificate}));
    let mut slot = Slot::new(plugin.unwrap());
    let item = json!({"key": {"name": "shop"}, "object": {"metadata": {"name": "shop"}}, "inputs": {"published": []}});
    let answer = slot.reconcile(json!({"now": 0, "items": [item]}).to_string().as_bytes()).unwrap();
    let answer: Value = serde_json::from_slice(&answer).unwrap();
    let write = &answer["plans"][0]["writes"][0];
    assert_eq!((&write["op"], &write["namespace"]), (&json!("create"), &json!("shop")), "{answer}");
    assert_eq!(write["body"]["data"]["ca.crt"], certificate);
}

#[test]
fn a_handler_runs() {
    let mut slot = Slot::new(link::<ControllerWorld>("0.4.0/notes", json!({})).unwrap());
    let namespace = json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "labels": {"notes": "open"}},
    });
    let item =
        json!({"key": {"apiVersion": "v1", "resource": "namespaces", "name": "shop"}, "object": namespace});

    let response = slot.reconcile(json!({"now": 0, "items": [item]}).to_string().as_bytes()).unwrap();
    let response: Value = serde_json::from_slice(&response).unwrap();
    assert_eq!(response["plans"][0]["children"][0]["data"], json!({"value": "open"}), "{response}");
}

/// A provider that has one machine.
struct Provider;

impl cloud::Https for Provider {
    fn send(&mut self, request: cloud::Request) -> Result<cloud::Response, String> {
        assert_eq!(request.url, "https://api.example.com/v1/machines");
        Ok(cloud::Response { status: 200, headers: Vec::new(), body: br#"[{"name":"a","on":true}]"#.into() })
    }
}

#[test]
fn a_cloud_plugin_runs() {
    let mut instance = link::<CloudWorld>("0.4.0/machines", json!({})).unwrap().instantiate().unwrap();
    let request = json!({"operation": "listInstances", "cluster": "0f3a9c2e71b4", "endpoints": ["https://api.example.com/v1"]});

    let response = instance.perform(request.to_string().as_bytes(), Box::new(Provider)).unwrap();
    let response: Value = serde_json::from_slice(&response).unwrap();
    assert_eq!(response, json!({"done": [{"id": "machines://a", "name": "a", "state": "running"}]}));
}

#[test]
fn a_planner_runs() {
    let mut instance = link::<PlannerWorld>("0.4.0/first-come", json!({})).unwrap().instantiate().unwrap();
    let mut exchange = |request: Value| -> Value {
        serde_json::from_slice(&instance.exchange(request.to_string().as_bytes()).unwrap()).unwrap()
    };
    let group = json!({
        "id": 1, "namespace": "shop", "job": "train", "queue": "default", "user": "ada", "priority": 0,
        "submitted": 0, "pods": 1, "requests": [1000], "largest": [1000], "state": "Waiting",
    });

    let response = exchange(json!({"changes": {"now": 1, "full": true, "groups": [group]}, "plan": true}));
    assert_eq!(response["questions"], json!([{"step": {"op": "start", "group": 1}, "keep": true}]));

    let response = exchange(json!({"answers": [{"possible": true}]}));
    assert!(response["plan"].is_object(), "{response}");
}
