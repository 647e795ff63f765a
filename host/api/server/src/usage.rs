//! `metrics.k8s.io`: the resource usage of nodes and pods. Only the relevant nodes are queried, and only on request.

use crate::node_proxy;
use crate::simulated;
use crate::tunnels::Tunnels;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Either, Full, Limited};
use orlop_admission::context::rfc3339;
use orlop_admission::target::Target;
use orlop_admission::tasks::Tasks;
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Object, Status};
use orlop_cacher::status;
use orlop_pki::NodeTls;
use orlop_registry::{Resource, Row, find, measured};
use orlop_rest::list_options::ListQuery;
use orlop_rest::read::{ComputedResource, Page, Reader};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// A node that takes longer is omitted.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How many nodes are queried concurrently.
const MAX_CONCURRENT: usize = 64;
/// The size limit of a node's response. Hundreds of pods need about a tenth of it.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The longest window over which a node computes rates.
const WINDOW: &str = "20s";

/// The fields of a node's `/stats/summary` that are used.
#[derive(Deserialize)]
struct Summary {
    node: Usage,
    #[serde(default)]
    pods: Vec<PodStats>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodStats {
    pod_ref: PodReference,
    #[serde(default)]
    containers: Vec<ContainerStats>,
}

#[derive(Deserialize)]
struct PodReference {
    namespace: String,
    name: String,
}

#[derive(Deserialize)]
struct ContainerStats {
    name: String,
    #[serde(flatten)]
    usage: Usage,
}

#[derive(Deserialize)]
struct Usage {
    cpu: Option<Cpu>,
    memory: Option<Memory>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Cpu {
    time: String,
    usage_nano_cores: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    working_set_bytes: Option<u64>,
}

impl Summary {
    /// Returns the summary of a simulated node, on which nothing uses resources.
    fn idle(measured: &[(usize, &Object)]) -> Self {
        let zero = || Usage {
            cpu: Some(Cpu { time: jiff::Timestamp::now().to_string(), usage_nano_cores: Some(0) }),
            memory: Some(Memory { working_set_bytes: Some(0) }),
        };

        let pods = measured.iter().map(|(_, pod)| PodStats {
            pod_ref: PodReference { namespace: pod.namespace().to_owned(), name: pod.name().to_owned() },
            containers: simulated::containers(&pod.value_at("status"))
                .filter(|container| container["state"]["running"].is_object())
                .map(|container| ContainerStats { name: text(&container["name"]).to_owned(), usage: zero() })
                .collect(),
        });
        Self { node: zero(), pods: pods.collect() }
    }
}

impl Usage {
    /// Returns the timestamp and the resource list, or `None` if no rate is available yet.
    fn resources(&self) -> Option<(&str, Value)> {
        let cpu = self.cpu.as_ref()?;
        let (used, memory) = (cpu.usage_nano_cores?, self.memory.as_ref()?.working_set_bytes?);
        Some((&cpu.time, json!({"cpu": format!("{used}n"), "memory": format!("{}Ki", memory / 1024)})))
    }
}

/// Computes NodeMetrics and PodMetrics.
pub(crate) struct ResourceMetrics {
    /// The TLS configuration for calls to nodes.
    pub(crate) nodes: Option<Arc<NodeTls>>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) tasks: Tasks,
}

#[async_trait]
impl ComputedResource for ResourceMetrics {
    /// Returns the usage of one node or pod.
    async fn get(&self, reader: &Reader, target: &Target<'_>) -> Result<Arc<Object>, Status> {
        let row = measured(target.row).ok_or_else(status::no_such_path)?;
        let found = match reader.get(&Target { row, ..*target }, None).await {
            Ok(found) => found,
            Err(status) if status.code == 404 => return Err(target.not_found()),
            Err(status) => return Err(status),
        };
        let mut found = self.usage_of(reader, target.row, &[found]).await;
        found.pop().ok_or_else(|| target.not_found())
    }

    /// Returns the usage of the selected objects. Those that have just started, or whose node does not respond, are
    /// omitted.
    async fn list(&self, reader: &Reader, target: &Target<'_>, query: &ListQuery) -> Result<Page, Status> {
        let row = measured(target.row).ok_or_else(status::no_such_path)?;
        let page = reader.list(&Target { row, ..*target }, query).await?;
        Ok(Page { items: self.usage_of(reader, target.row, &page.items).await, ..page })
    }
}

impl ResourceMetrics {
    /// Returns the usage of these nodes or pods.
    async fn usage_of(&self, reader: &Reader, row: &Row, measured: &[Arc<Object>]) -> Vec<Arc<Object>> {
        let mut on_nodes: HashMap<String, Vec<usize>> = HashMap::new();
        for (at, object) in measured.iter().enumerate() {
            let written = object.written(if row.namespaced { "spec.nodeName" } else { "metadata.name" });
            if let Some(node) = written.and_then(|name| serde_json::from_slice(&name).ok()) {
                on_nodes.entry(node).or_default().push(at);
            }
            tokio::task::coop::consume_budget().await;
        }
        // Process each response as it arrives. Holding those of all nodes, or all parsed pods, would take gigabytes.
        // A query's future has kilobytes too, so it is created only when its turn comes.
        let queries = stream::iter(on_nodes).map(|(node, positions): (String, Vec<usize>)| async move {
            let objects: Vec<_> =
                positions.into_iter().filter_map(|at| Some((at, &**measured.get(at)?))).collect();
            self.usage_on(reader, row, &node, &objects).await
        });
        let mut found: Vec<(usize, Arc<Object>)> = queries.buffer_unordered(MAX_CONCURRENT).concat().await;
        found.sort_unstable_by_key(|(at, _)| *at);
        found.into_iter().map(|(_, object)| object).collect()
    }

    /// Returns the usage of the objects on one node, each with its index.
    async fn usage_on(
        &self,
        reader: &Reader,
        row: &Row,
        node: &str,
        measured: &[(usize, &Object)],
    ) -> Vec<(usize, Arc<Object>)> {
        let summary = tokio::time::timeout(TIMEOUT, self.summary(reader, node, measured)).await;
        let summary = match summary
            .unwrap_or_else(|_| Err(Status::internal("the node did not respond in time")))
        {
            Ok(summary) => summary,
            Err(error) => {
                tracing::debug!(node, error = error.message, "failed to get the resource usage of a node");
                return Vec::new();
            }
        };
        // Match by name, because a static pod has a different UID on its node.
        let pods: HashMap<_, _> =
            summary.pods.iter().map(|pod| ((&*pod.pod_ref.namespace, &*pod.pod_ref.name), pod)).collect();
        let of = |object: &Object| {
            if row.namespaced {
                return pod_metrics(row, object, pods.get(&(object.namespace(), object.name()))?);
            }
            let (time, usage) = summary.node.resources()?;
            Some(metrics(row, object, time, "usage", usage))
        };
        let shown =
            |(at, object): &(usize, &Object)| Some((*at, Arc::new(Object::from_value(&of(object)?).ok()?)));
        measured.iter().filter_map(shown).collect()
    }

    /// Fetches the summary from a node's agent.
    async fn summary(
        &self,
        reader: &Reader,
        name: &str,
        measured: &[(usize, &Object)],
    ) -> Result<Summary, Status> {
        let nodes = find("", "v1", "nodes").ok_or_else(status::no_such_path)?;
        let node = Target { row: nodes, namespace: "", name, subresource: None };
        let node = reader.get(&node, Some(0)).await?.to_unmanaged_value();
        if simulated::is_node(&node) {
            return Ok(Summary::idle(measured));
        }

        let agent = node_proxy::agent(self.nodes.as_deref(), &self.tunnels, name, &node)?;
        let mut sender = agent.connect(&self.tasks).await.map_err(internal)?;
        let request = Request::get("/stats/summary?only_cpu_and_memory=true")
            .header(header::HOST, agent.to_string())
            .body(Either::Left(Full::new(Bytes::new())))
            .map_err(internal)?;
        let answer = sender.send_request(request).await.map_err(internal)?;
        if answer.status() != StatusCode::OK {
            return Err(Status::internal(format!("the node responded with {}", answer.status())));
        }
        let body = Limited::new(answer.into_body(), MAX_RESPONSE_BYTES).collect().await.map_err(internal)?;
        serde_json::from_slice(&body.to_bytes()).map_err(internal)
    }
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

/// Returns `None` while any container has no rate, because partial data would understate the pod's usage.
fn pod_metrics(row: &Resource, pod: &Object, stats: &PodStats) -> Option<Value> {
    let mut time = None;
    let mut containers = Vec::new();
    for container in &stats.containers {
        let (measured, usage) = container.usage.resources()?;
        time = Some(measured);
        containers.push(json!({"name": container.name, "usage": usage}));
    }
    Some(metrics(row, pod, time?, "containers", containers.into()))
}

fn metrics(row: &Resource, of: &Object, time: &str, key: &str, usage: Value) -> Value {
    let time = time.parse().map(rfc3339).unwrap_or_default();
    let mut metadata = json!({"creationTimestamp": time, "name": of.name()});
    if row.namespaced {
        metadata["namespace"] = of.namespace().into();
    }
    if !of.meta().labels.is_empty() {
        metadata["labels"] = of.meta().labels.iter().map(|(key, value)| (&**key, &**value)).collect();
    }
    json!({
        "apiVersion": row.gvr.api_version(), "kind": row.kind, "metadata": metadata,
        "timestamp": time, "window": WINDOW, key: usage,
    })
}
