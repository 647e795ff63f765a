//! Tests of the whole agent against an in-memory API and a fake runtime.

mod admission;
mod annotations;
mod api_unavailable;
mod changes;
mod debug;
mod dra;
mod pods;
mod private_images;
mod resize;
mod restart_all;
mod runtime;
mod serving;
mod shutdown;
mod volumes;

use crate::{Node, NodeConfig};
use orlop_apimachinery::Object;
use orlop_client::{ApiClient, DeleteOptions, ListOptions, Persistence, ResourceRef};
use orlop_testkit::StrategicApi;
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::*;
use runtime::FakeRuntime;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// A node under test. It stops when it is dropped.
pub(crate) struct Cluster {
    pub(crate) api: MemoryApi,
    pub(crate) runtime: FakeRuntime,
    pub(crate) dir: tempfile::TempDir,
    pub(crate) config: NodeConfig,
    agent: Option<(CancellationToken, tokio::task::JoinHandle<()>)>,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = NodeConfig::new("node-a", "192.0.2.1".parse().unwrap(), dir.path().join("root"));
        // The test host's disk may be more than 90% full.
        config.eviction.thresholds.clear();
        config.static_pod_dir = Some(dir.path().join("manifests"));
        std::fs::create_dir_all(dir.path().join("manifests")).unwrap();
        let api = MemoryApi::new();
        api.put(
            &SERVICES,
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "kubernetes", "namespace": "default"},
                   "spec": {"clusterIP": "10.96.0.1", "ports": [{"name": "https", "port": 443}]}}),
        )
        .unwrap();
        Self { api, runtime: FakeRuntime::default(), dir, config, agent: None }
    }

    pub(crate) fn client(&self) -> Arc<dyn ApiClient> {
        Arc::new(StrategicApi(self.api.clone()))
    }

    fn persistence(&self, cancel: CancellationToken) -> Persistence {
        Persistence::new(self.config.root_dir.join("last-known"), None, "boot", cancel)
    }

    /// The pods that an agent would find on disk.
    pub(crate) fn saved_pods(&self) -> Vec<Arc<Object>> {
        crate::last_known::pods(&self.persistence(CancellationToken::new()), &self.config.node_name)
    }

    pub(crate) fn start(&mut self) {
        let cancel = CancellationToken::new();
        let persistence = self.persistence(cancel.clone());
        // In a real node, the shared informers save them.
        persistence.import(&SERVICES, &ListOptions::default(), self.api.peek_all(&SERVICES)).unwrap();

        let node = Node::new(self.config.clone(), self.client(), Arc::new(self.runtime.clone()))
            .with_persistence(persistence);
        let token = cancel.clone();
        let task = tokio::spawn(async move { node.run(token).await.unwrap() });
        self.agent = Some((cancel, task));
    }

    /// Stops the agent. All its tasks must end with it.
    pub(crate) async fn stop(&mut self) {
        let (cancel, task) = self.agent.take().unwrap();
        cancel.cancel();
        tokio::time::timeout(std::time::Duration::from_secs(20), task).await.unwrap().unwrap();
    }

    /// Makes all requests fail and closes all watches.
    pub(crate) fn lose_api(&self) {
        self.api.intercept(|_| Err(orlop_client::ApiError::Transport { message: "away".into() }));
        self.api.disconnect();
    }

    pub(crate) fn pod(&self, name: &str) -> Option<Value> {
        self.api.peek(&PODS, "default", name).map(|o| o.to_value())
    }

    pub(crate) fn create(&self, name: &str, spec: Value) -> String {
        let mut spec = spec;
        spec["nodeName"] = json!("node-a");
        let body = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "default", "labels": {"app": name}}, "spec": spec});
        self.api.put(&PODS, body).unwrap().uid().to_owned()
    }

    pub(crate) async fn delete(&self, name: &str) {
        let at = ResourceRef::new(&PODS, "default", name);
        self.client().delete(at, &DeleteOptions::default()).await.unwrap();
    }

    pub(crate) async fn force_delete(&self, name: &str) {
        let options = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
        self.client().delete(ResourceRef::new(&PODS, "default", name), &options).await.unwrap();
    }

    /// Waits until `holds` is true for the pod.
    pub(crate) async fn until(&self, name: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let result = eventually(what, || self.pod(name).is_some_and(|p| holds(&p))).await;
        let pod = self.pod(name);
        assert!(result.is_ok(), "{what}: {:#}\n{:#?}", pod.unwrap_or_default(), self.runtime.calls());
        pod.unwrap()
    }

    pub(crate) async fn until_ready(&self, name: &str) -> Value {
        self.until(name, "the pod is Ready", ready).await
    }

    pub(crate) async fn until_gone(&self, name: &str) {
        let result = eventually("the pod is gone", || self.pod(name).is_none()).await;
        assert!(result.is_ok(), "{:#}\n{:#?}", self.pod(name).unwrap_or_default(), self.runtime.calls());
    }

    pub(crate) fn events(&self) -> Vec<(String, String)> {
        let events = self.api.peek_all(&EVENTS);
        let text = |v: &Value| v.as_str().unwrap_or_default().to_owned();
        events.iter().map(|e| e.to_value()).map(|e| (text(&e["reason"]), text(&e["message"]))).collect()
    }

    pub(crate) async fn until_event(&self, reason: &str, message: &str) {
        let found =
            eventually(reason, || self.events().iter().any(|(r, m)| r == reason && m.contains(message)))
                .await;
        assert!(found.is_ok(), "no event {reason} {message:?} in {:#?}", self.events());
    }
}

impl Drop for Cluster {
    /// Unmounts the tmpfs volumes, which would otherwise stay mounted.
    fn drop(&mut self) {
        if let Some((cancel, _)) = &self.agent {
            cancel.cancel();
        }
        let _ = crate::volumes::teardown::remove_tree(self.dir.path());
    }
}

pub(crate) fn ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    conditions.is_some_and(|c| c.iter().any(|c| c["type"] == "Ready" && c["status"] == "True"))
}

/// A pod of one container.
pub(crate) fn one() -> Value {
    json!({"containers": [{"name": "c", "image": "busybox:1"}]})
}
