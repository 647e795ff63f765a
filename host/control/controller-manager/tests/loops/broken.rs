//! A failing plugin does not affect the others.

use crate::harness::Cluster;
use crate::workloads::{deployment, is_rolled_out, workloads};
use orlop_controller_manager::{
    ControllerInstance, ControllerPlugin, ControllerSpec, Declaration, Grant, PluginFailure,
};
use orlop_testkit::{MemoryApi, Verb};
use orlop_types::resources::{CONFIG_MAPS, DEPLOYMENTS, NODES, PODS};
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) type Answer = fn(&Value) -> Result<Vec<u8>, PluginFailure>;

struct Broken {
    declaration: Declaration,
    answer: Answer,
}

struct Instance(Answer);

impl ControllerPlugin for Broken {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        Ok(Box::new(Instance(self.answer)))
    }
}

impl ControllerInstance for Instance {
    fn reconcile(&mut self, request: &[u8], _items: usize) -> Result<Vec<u8>, PluginFailure> {
        (self.0)(&serde_json::from_slice(request).unwrap())
    }
}

fn broken(name: &str, grants: Vec<Grant>, answer: Answer) -> ControllerSpec {
    let declaration = json!({"name": name, "primary": {"apiVersion": "v1", "resource": "pods"},
        "watches": [{"apiVersion": "v1", "resource": "pods", "keys": [{"by": "self"}]}]});
    declared(&declaration, grants, answer)
}

/// A plugin with a scripted response.
pub(crate) fn declared(declaration: &Value, grants: Vec<Grant>, answer: Answer) -> ControllerSpec {
    let declaration = Declaration::parse(declaration).unwrap();
    ControllerSpec::new(Arc::new(Broken { declaration, answer }), grants)
}

pub(crate) fn plans(request: &Value, plan: &Value) -> Vec<u8> {
    let plans: Vec<&Value> = request["items"].as_array().unwrap().iter().map(|_| plan).collect();
    json!({"plans": plans}).to_string().into_bytes()
}

#[tokio::test]
async fn traps_and_invalid_responses_affect_only_their_plugin() {
    let mut specs = workloads();
    specs.push(broken("traps", Vec::new(), |_| Err(PluginFailure::Trap("unreachable".into()))));
    specs.push(broken("babbles", Vec::new(), |_| Ok(b"no plans".to_vec())));
    specs.push(broken("short", Vec::new(), |_| Ok(br#"{"plans":[]}"#.to_vec())));
    let cluster = Cluster::start(specs);
    cluster.api.put(&DEPLOYMENTS, deployment("web", 3, "a")).unwrap();
    cluster.until("3 pods are ready", || is_rolled_out(&cluster, "web", 3)).await;
    cluster
        .until("the failures are counted", || {
            let status = cluster.manager.status();
            ["traps", "babbles", "short"].iter().all(|name| status[*name].failures > 0)
        })
        .await;
    assert_eq!(cluster.manager.status()["traps"].last_failure, "trapped: unreachable");
    assert_eq!(cluster.manager.status()["deployment-controller"].failures, 0);
    cluster.stop().await;
}

#[tokio::test]
async fn one_poisonous_key_does_not_hold_up_the_others() {
    let cluster = Cluster::start(vec![broken(
        "picky",
        vec![Grant {
            api_groups: vec!["".into()],
            resources: vec!["pods".into()],
            verbs: vec!["patch".into()],
        }],
        |request| {
            let items = request["items"].as_array().unwrap();
            if items.iter().any(|i| i["key"]["name"] == "poison") {
                return Err(PluginFailure::Trap("poison".into()));
            }
            let plan = |item: &Value| {
                if item["object"]["metadata"]["labels"]["seen"] == "yes" || item["object"].is_null() {
                    return json!({});
                }
                json!({"writes": [{"op": "patch", "apiVersion": "v1", "resource": "pods",
                    "namespace": "d", "name": item["key"]["name"],
                    "body": {"metadata": {"labels": {"seen": "yes"}}}}]})
            };
            Ok(json!({"plans": items.iter().map(plan).collect::<Vec<_>>()}).to_string().into_bytes())
        },
    )]);
    for name in ["poison", "a", "b", "c"] {
        cluster.api.put(&PODS, json!({"metadata": {"name": name, "namespace": "d"}})).unwrap();
    }
    cluster
        .until("the healthy keys are done", || {
            cluster.pods().iter().filter(|p| p["metadata"]["labels"]["seen"] == "yes").count() == 3
        })
        .await;
    cluster.stop().await;
}

#[tokio::test]
async fn writes_without_a_grant_are_rejected() {
    let write: Answer = |request| {
        Ok(plans(
            request,
            &json!({"writes": [{"op": "delete", "apiVersion": "v1", "resource": "pods", "namespace": "d", "name": "a"}]}),
        ))
    };
    let cluster = Cluster::start(vec![broken("greedy", Vec::new(), write)]);
    cluster.api.intercept(|call| {
        assert!(call.verb != Verb::Delete, "it was written");
        Ok(())
    });
    cluster.api.put(&PODS, json!({"metadata": {"name": "a", "namespace": "d"}})).unwrap();
    cluster
        .until("it was tried", || cluster.manager.status().get("greedy").is_some_and(|s| s.reconciles > 1))
        .await;
    assert!(cluster.api.peek(&PODS, "d", "a").is_some());
    cluster.stop().await;
}

/// A cluster with a plugin that labels every object that it reconciles.
fn labelling(api: MemoryApi, declaration: &Value) -> Cluster {
    let label: Answer = |request| {
        let plan = |item: &Value| {
            json!({"writes": [{"op": "patch", "apiVersion": "v1", "resource": "configmaps", "namespace": "d",
                "name": item["key"]["name"], "body": {"metadata": {"labels": {"seen": "yes"}}}}]})
        };
        let plans: Vec<Value> = request["items"].as_array().unwrap().iter().map(plan).collect();
        Ok(json!({"plans": plans}).to_string().into_bytes())
    };
    let grants =
        vec![Grant { api_groups: vec!["".into()], resources: vec!["*".into()], verbs: vec!["*".into()] }];
    Cluster::over(api, vec![declared(declaration, grants, label)], false)
}

fn put(cluster: &Cluster, name: &str, data: Value) {
    let object = json!({"metadata": {"name": name, "namespace": "d"}, "data": data});
    cluster.api.put(&CONFIG_MAPS, object).unwrap();
}

fn seen(cluster: &Cluster, name: &str) -> bool {
    let object = cluster.api.peek(&CONFIG_MAPS, "d", name).unwrap();
    object.meta().labels.iter().any(|(key, _)| **key == *"seen")
}

#[tokio::test]
async fn an_object_without_the_required_field_produces_no_key() {
    let declaration = json!({"name": "colors", "primary": {"apiVersion": "v1", "resource": "configmaps"},
        "watches": [{"apiVersion": "v1", "resource": "configmaps",
                     "keys": [{"by": "self", "having": ["data.color", "data.none"]}]}]});
    let cluster = labelling(MemoryApi::new(), &declaration);
    put(&cluster, "a", json!({"size": "1"}));
    put(&cluster, "b", json!({"color": "red"}));
    cluster.until("the coloured one is looked at", || seen(&cluster, "b")).await;
    assert!(!seen(&cluster, "a"), "it came first, and has no colour");
    cluster.api.modify(&CONFIG_MAPS, "d", "a", |object| object["data"]["color"] = json!("red")).unwrap();
    cluster.until("so is the other, when it has one", || seen(&cluster, "a")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn idle_keys_are_skipped() {
    let declaration = json!({"name": "taints", "primary": {"apiVersion": "v1", "resource": "configmaps"},
        "watches": [{"apiVersion": "v1", "resource": "configmaps", "keys": [{"by": "self"}]},
                    {"apiVersion": "v1", "resource": "nodes", "keys": [{"by": "references", "path": "data.node"}]}],
        "inputs": [{"name": "node", "apiVersion": "v1", "resource": "nodes", "by": "fieldOf", "path": "data.node"}],
        "idle": {"input": "node", "lacks": ["spec.taints"]}});
    let api = MemoryApi::new();
    for (name, spec) in [("clean", json!({})), ("tainted", json!({"taints": [{"key": "k"}]}))] {
        api.put(&NODES, json!({"metadata": {"name": name}, "spec": spec})).unwrap();
    }
    let cluster = labelling(api, &declaration);
    put(&cluster, "a", json!({"node": "clean"}));
    put(&cluster, "b", json!({"node": "tainted"}));
    put(&cluster, "c", json!({"node": "gone"}));
    cluster.until("the others are looked at", || seen(&cluster, "b") && seen(&cluster, "c")).await;
    assert!(!seen(&cluster, "a"), "it came first, and its node has no taints");
    let taint = |node: &mut Value| node["spec"]["taints"] = json!([{"key": "k"}]);
    cluster.api.modify(&NODES, "", "clean", taint).unwrap();
    cluster.until("so is the first, when its node has one", || seen(&cluster, "a")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_plugin_is_replaced_and_removed_while_it_runs() {
    let label = |value: &'static str| -> Answer {
        match value {
            "one" => |request| Ok(plans(request, &patch("one"))),
            _ => |request| Ok(plans(request, &patch("two"))),
        }
    };
    fn patch(value: &str) -> Value {
        json!({"writes": [{"op": "patch", "apiVersion": "v1", "resource": "pods", "namespace": "d", "name": "a",
                           "body": {"metadata": {"labels": {"by": value}}}}]})
    }
    let grants =
        vec![Grant { api_groups: vec!["".into()], resources: vec!["*".into()], verbs: vec!["*".into()] }];
    let cluster = Cluster::start(vec![broken("labels", grants.clone(), label("one"))]);
    cluster.api.put(&PODS, json!({"metadata": {"name": "a", "namespace": "d"}})).unwrap();
    let by = |cluster: &Cluster| cluster.pods()[0]["metadata"]["labels"]["by"].clone();
    cluster.until("the first one wrote", || by(&cluster) == "one").await;
    cluster.manager.apply(broken("labels", grants, label("two")));
    cluster.until("the second one wrote", || by(&cluster) == "two").await;
    cluster.manager.remove("labels");
    cluster.until("it is gone", || !cluster.manager.status()["labels"].running).await;
    cluster.stop().await;
}
