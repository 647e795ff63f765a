//! A handler whose primaries contain their own scripts, and mock endpoints.
//!
//! For an object, it performs each of `spec.queries`, which is a query or another step, and then returns `spec.plan`. The
//! strings `SEED` and `REVISION` are replaced in both. If a `get` finds nothing, it returns `spec.ifMissing`, if there is one.
//! It fails if a write is rejected, and continues if a query fails.

use crate::field_managers::FieldManagers;
use crate::harness::{Cluster, resources};
use crate::stopping::everything;
use async_trait::async_trait;
use orlop_apimachinery::json::{list, text};
use orlop_controller_manager::{
    ControllerCandidate, ControllerInstance, ControllerPlugin, ControllerSpec, Declaration, PluginFailure,
};
use orlop_queries::steps::{Perform, Reply, Step};
use orlop_queries::{Https, Image, Origin, Outbound, Outcome, SideEffects};
use orlop_testkit::{MemoryApi, Verb};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) const FINALIZER: &str = "example.org/cleanup";

/// The endpoint `fast` responds at once, `slow` after `release`, and `down` with 503 until then.
#[derive(Clone)]
pub(crate) struct Scripted {
    pub(crate) declaration: Declaration,
    pub(crate) revision: &'static str,
    pub(crate) is_active: bool,
    pub(crate) candidate: watch::Sender<Option<Arc<dyn ControllerCandidate>>>,
    pub(crate) release: CancellationToken,
    /// The item of each run that was not interrupted, with its `seed` and the `answers` to its steps.
    pub(crate) runs: Arc<Mutex<Vec<Value>>>,
    pub(crate) sent: Arc<Mutex<Vec<String>>>,
}

impl Scripted {
    /// Its primaries are all Deployments, and the StatefulSets without the label `skip`, which get a finalizer.
    pub(crate) fn handler(revision: &'static str) -> Self {
        let owned = |resource, kind| json!({"apiVersion": "v1", "resource": resource, "kind": kind});
        let section = json!({
            "name": "scripted",
            "primaries": [
                {"apiVersion": "apps/v1", "resource": "deployments", "kind": "Deployment"},
                {"apiVersion": "apps/v1", "resource": "statefulsets", "kind": "StatefulSet", "labelSelector": "!skip",
                    "finalizer": FINALIZER},
            ],
            "owns": [owned("configmaps", "ConfigMap"), owned("secrets", "Secret"), owned("services", "Service")],
        });
        let queries = json!({
            "reads": [
                {"apiVersion": "v1", "resource": "pods", "indexes": ["spec.containers[].image"], "fields": ["spec"]},
                {"apiVersion": "v1", "resource": "namespaces"},
            ],
            "endpoints": ["fast", "slow", "down"],
        });

        Self {
            declaration: Declaration::parse(&section)
                .unwrap()
                .for_handler(serde_json::from_value(queries).unwrap())
                .unwrap(),
            revision,
            is_active: true,
            candidate: watch::Sender::default(),
            release: CancellationToken::new(),
            runs: Arc::default(),
            sent: Arc::default(),
        }
    }

    pub(crate) fn spec(&self) -> ControllerSpec {
        ControllerSpec::new(Arc::new(self.clone()), everything())
    }

    pub(crate) fn start(&self) -> Cluster {
        start(MemoryApi::new(), vec![self.spec()])
    }

    /// Returns `METHOD ENDPOINT` of each request.
    pub(crate) fn sent(&self) -> Vec<String> {
        self.sent.lock().clone()
    }

    /// Returns the items of the runs for a name.
    pub(crate) fn decisions(&self, name: &str) -> Vec<Value> {
        self.runs.lock().iter().filter(|item| item["key"]["name"] == name).cloned().collect()
    }

    pub(crate) async fn decided(&self, cluster: &Cluster, name: &str, times: usize) -> Value {
        cluster
            .until(&format!("{name} is decided {times} times"), || self.decisions(name).len() >= times)
            .await;
        self.decisions(name).remove(times - 1)
    }
}

pub(crate) fn start(api: MemoryApi, specs: Vec<ControllerSpec>) -> Cluster {
    api.serve(resources());
    Cluster::through(Arc::new(FieldManagers(api.clone())), api, specs, false)
}

pub(crate) fn https(method: &str, endpoint: &str) -> Value {
    json!({"https": {"endpoint": endpoint, "method": method}})
}

/// Returns the step that writes a core object in the namespace `default`.
pub(crate) fn write(verb: &str, resource: &str, body: Value) -> Value {
    json!({"write": {
        "verb": verb, "apiVersion": "v1", "resource": resource, "namespace": "default",
        "name": body["metadata"]["name"], "subresource": "", "uid": "", "body": body,
    }})
}

/// Returns the step that patches a Deployment in the namespace `default`.
pub(crate) fn patch(name: &str, subresource: &str, body: Value) -> Value {
    json!({"write": {
        "verb": "mergePatch", "apiVersion": "apps/v1", "resource": "deployments", "namespace": "default", "name": name,
        "subresource": subresource, "uid": "", "body": body,
    }})
}

/// Returns the step that deletes an object in the namespace `default`.
pub(crate) fn delete(api_version: &str, resource: &str, name: &str) -> Value {
    json!({"write": {
        "verb": {"delete": "Background"}, "apiVersion": api_version, "resource": resource, "namespace": "default",
        "name": name, "subresource": "", "uid": "", "body": null,
    }})
}

pub(crate) fn child(kind: &str, name: &str, mut fields: Value) -> Value {
    let identity = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
    orlop_apimachinery::patch::merge_patch(&mut fields, &identity);
    fields
}

impl Cluster {
    /// The plan is merged into the previous one.
    pub(crate) fn script(&self, at: &str, queries: &[Value], plan: Value) {
        self.set(at, json!({"spec": {"queries": queries, "plan": plan}}));
    }

    pub(crate) fn exists(&self, at: &str) -> bool {
        !self.get(at, "").is_null()
    }

    /// Reconciles another object several times. Any key that was ready is decided meanwhile.
    pub(crate) async fn drain(&self) {
        for _ in 0..5 {
            let step = self.api.revision();
            self.script("deployments/sentinel", &[], json!({"status": {"step": step}}));
            self.becomes("deployments/sentinel", "/status/step", step).await;
        }
    }

    /// Records the names of the objects that controllers write from now on.
    pub(crate) fn record_writes(&self) -> Arc<Mutex<Vec<String>>> {
        let names = Arc::<Mutex<Vec<String>>>::default();
        let recorded = names.clone();
        self.api.intercept(move |call| {
            let is_read = matches!(call.verb, Verb::Get | Verb::List | Verb::Watch);
            if !is_read && call.name != "sentinel" && call.gvr.resource != "leases" {
                recorded.lock().push(call.name.clone());
            }
            Ok(())
        });
        names
    }
}

impl ControllerPlugin for Scripted {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        Ok(Box::new(self.clone()))
    }

    fn outbound(&self) -> Option<Arc<dyn Outbound>> {
        Some(Arc::new(self.clone()))
    }

    fn is_active(&self) -> bool {
        self.is_active
    }

    fn candidates(&self) -> watch::Receiver<Option<Arc<dyn ControllerCandidate>>> {
        self.candidate.subscribe()
    }
}

impl ControllerInstance for Scripted {
    fn reconcile(&mut self, _request: &[u8], _items: usize) -> Result<Vec<u8>, PluginFailure> {
        Err(PluginFailure::Invalid("the plugin is a handler".into()))
    }

    fn run_handler(&mut self, request: &[u8], mut perform: Perform) -> Result<Vec<u8>, PluginFailure> {
        let respond = |plan: Value| Ok(json!({"plans": [plan]}).to_string().into_bytes());
        let mut request: Value = serde_json::from_slice(request).unwrap();
        let mut item = request["items"][0].take();
        item["seed"] = request["seed"].take();

        let spec = item["object"]["spec"].to_string();
        let spec = spec.replace("SEED", text(&item["seed"])).replace("REVISION", self.revision);
        let spec: Value = serde_json::from_str(&spec).unwrap();
        if spec["trapIn"] == self.revision {
            return Err(PluginFailure::Trap("unreachable".into()));
        }

        let mut plan = spec.get("plan").cloned().unwrap_or_else(|| json!({}));
        if item["object"].is_null() {
            plan["afterMilliseconds"] = 1.into();
        }

        let mut answers = Vec::new();
        for query in list(&spec["queries"]) {
            let step = serde_json::from_value(query.clone())
                .unwrap_or_else(|_| Step::Query(serde_json::from_value(query.clone()).unwrap()));
            if matches!(step, Step::Sleep(_)) {
                self.sent.lock().push("sleep".into());
            }

            match perform(step) {
                Reply::Interrupted => return respond(json!({"error": "interrupted"})),
                Reply::Rejected(rejection) => {
                    plan = json!({"error": rejection.message});
                    break;
                }
                Reply::Failed(message) => answers.push(json!({"error": message})),
                Reply::Result(result) => answers.push(json!({"result": result})),
                Reply::Objects(objects) => {
                    if let Some(other) = spec.get("ifMissing").filter(|_| objects.is_empty()) {
                        plan = other.clone();
                    }
                    let objects = objects.iter().map(|json| serde_json::from_str::<Value>(json).unwrap());
                    answers.push(json!({"result": objects.collect::<Value>()}));
                }
            }
        }

        item["answers"] = answers.into();
        self.runs.lock().push(item);
        respond(plan)
    }
}

#[async_trait]
impl Outbound for Scripted {
    async fn https(&self, query: &Https, origin: Origin<'_>) -> Outcome {
        if origin.side_effects == SideEffects::Forbidden && query.method != "GET" {
            return Outcome::Error("not sent".into());
        }

        self.sent.lock().push(format!("{} {}", query.method, query.endpoint));
        if query.endpoint == "slow" {
            self.release.cancelled().await;
        }
        let status = if query.endpoint == "down" && !self.release.is_cancelled() { 503 } else { 200 };
        Outcome::Result(json!({"status": status, "headers": {}, "body": ""}))
    }

    async fn image(&self, _query: &Image, _origin: Origin<'_>) -> Outcome {
        Outcome::Result(json!({"digest": "sha256:0"}))
    }
}
