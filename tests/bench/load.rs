//! The whole binary under load: pods on fake nodes, including the store and the API, with all plugins enabled.
//!
//! The load generator shares the host with the server, so it does as little work as possible.

use crate::{percentile, resident};
use anyhow::{Context, Result, ensure};
use futures::{AsyncBufReadExt, StreamExt, TryStreamExt};
use http::Request;
use kube::Client;
use orlop_testkit::shapes::{Shape, node};
use orlop_tests::{Cluster, Options};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::{Duration, Instant};

const NODES: u32 = 5_000;
const CONNECTIONS: usize = 32;
/// Number of pods that are created as fast as the server accepts them.
const FLOOD: u32 = 9_000;
/// How long pods are created at a fixed rate.
const PACED: Duration = Duration::from_secs(8);
/// How long the benchmark waits for a pod to be bound.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How the pods of a run differ.
#[derive(Clone, Copy)]
enum Workload {
    /// Like the replicas of a Deployment.
    Identical(Shape),
    /// Like the jobs of many users, of all shapes.
    Distinct,
}

impl Workload {
    fn pod(self, i: u32) -> Value {
        if let Self::Identical(shape) = self {
            // An app has fewer pods than there are nodes, so that each pod gets its own node.
            let mut pod = shape.pod(i / (NODES * 3 / 4), 0);
            pod["spec"]["automountServiceAccountToken"] = false.into();
            return pod;
        }
        let app = i / 50;
        let mut pod = Shape::ALL[app as usize % Shape::ALL.len()].pod(app, i % 997);
        pod["metadata"]["labels"]["run"] = i.to_string().into();
        pod["metadata"]["annotations"] = json!({"example.com/owner": format!("user-{}", i % 61)});
        let container = &mut pod["spec"]["containers"][0];
        container["args"] = json!(["--input", format!("/data/{i}")]);
        container["env"] = (0..i % 8)
            .map(|n| json!({"name": format!("OPTION_{n}"), "value": (i + n).to_string()}))
            .collect();
        container["resources"]["limits"] = json!({"memory": format!("{}Mi", 500 + i % 509)});
        pod
    }
}

/// Prints one line per shape of identical pods.
pub(crate) async fn identical() -> Result<()> {
    for shape in Shape::ALL {
        let rate = if shape == Shape::Plain { 1_500 } else { 750 };
        measure(shape.name(), Workload::Identical(shape), rate).await?;
    }
    Ok(())
}

/// Prints one line for pods that all differ.
pub(crate) async fn distinct() -> Result<()> {
    measure("distinct", Workload::Distinct, 500).await
}

/// On a new cluster, measures the highest rate, and the latency at `rate` pods per second.
async fn measure(name: &str, workload: Workload, rate: u32) -> Result<()> {
    let cluster = Cluster::start_with(Options { without_image: true, ..Options::default() })?;
    let client = orlop_tests::api::client(&cluster).await?;
    make_nodes(&client).await?;
    let flood = Run::new(&client, workload, "flood", FLOOD, None).await?;
    let count = rate * u32::try_from(PACED.as_secs())?;
    let mut waits = Run::new(&client, workload, "paced", count, Some(f64::from(rate))).await?.waits;
    println!(
        "{name:>20}: {:.0} pods/s bound while they are created over {NODES} nodes; at {rate}/s created → bound p50 {} ms, p99 {} ms; {:.1} MiB resident",
        f64::from(FLOOD) / flood.took.as_secs_f64(),
        percentile(&mut waits, 0.5),
        percentile(&mut waits, 0.99),
        resident(&cluster)?
    );
    Ok(())
}

async fn parallel<F: Future<Output = Result<()>>>(jobs: impl Iterator<Item = F>) -> Result<()> {
    futures::stream::iter(jobs).buffer_unordered(CONNECTIONS).try_for_each(|()| async { Ok(()) }).await
}

async fn send(client: &Client, method: &str, path: &str, kind: &str, body: &Value) -> Result<()> {
    let request = Request::builder().method(method).uri(path).header("Content-Type", kind);
    client.request_text(request.body(body.to_string().into_bytes())?).await?;
    Ok(())
}

async fn make_nodes(client: &Client) -> Result<()> {
    parallel((0..NODES).map(|i| async move {
        let mut node = node(i);
        node["status"]["conditions"] = json!([{
            "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "fake",
            "lastHeartbeatTime": "2030-01-01T00:00:00Z", "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]);
        let path = format!("/api/v1/nodes/{}", node["metadata"]["name"].as_str().unwrap_or_default());
        let merge = "application/merge-patch+json";
        send(client, "POST", "/api/v1/nodes", "application/json", &node).await?;
        send(client, "PATCH", &format!("{path}/status"), merge, &json!({"status": node["status"]})).await?;
        // Real nodes are untainted by the node lifecycle controller once they are ready.
        send(client, "PATCH", &path, merge, &json!({"spec": {"taints": null}})).await
    }))
    .await
}

/// Waits until a controller has created the ServiceAccount, without which no pod is admitted.
async fn account(client: &Client, namespace: &str) -> Result<()> {
    let began = Instant::now();
    let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/default");
    while let Err(error) = client.request_text(Request::get(&path).body(Vec::new())?).await {
        ensure!(began.elapsed() < TIMEOUT, "no ServiceAccount in {namespace}: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// The result of creating pods.
struct Run {
    /// From the first creation to the last binding.
    took: Duration,
    /// Time from each pod's planned creation until a watch reported its binding.
    waits: Vec<Duration>,
}

impl Run {
    /// Creates pods in a new namespace, as fast as possible or at a fixed rate, and waits until all are bound.
    async fn new(
        client: &Client,
        workload: Workload,
        namespace: &str,
        pods: u32,
        rate: Option<f64>,
    ) -> Result<Self> {
        let json = "application/json";
        send(client, "POST", "/api/v1/namespaces", json, &json!({"metadata": {"name": namespace}})).await?;
        account(client, namespace).await?;
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        let watch = Request::get(format!("{path}?watch=1&timeoutSeconds=290")).body(Vec::new())?;
        let mut lines = client.request_stream(watch).await?.lines();
        let begin = Instant::now();
        let due = |i: u32| rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(f64::from(i) / rate));
        let create = parallel((0..pods).map(|i| {
            let path = &path;
            async move {
                tokio::time::sleep_until((begin + due(i)).into()).await;
                let mut pod = workload.pod(i);
                pod["metadata"]["namespace"] = namespace.into();
                pod["metadata"]["name"] = format!("pod-{i}").into();
                send(client, "POST", path, json, &pod).await
            }
        }));
        let bound = async {
            let mut bound: HashMap<u32, Instant> = HashMap::new();
            while bound.len() < pods as usize {
                let line = tokio::time::timeout(TIMEOUT, lines.next()).await.context("pods are not bound")?;
                let line = line.context("the watch ended")??;
                if !line.contains("\"nodeName\":\"") {
                    continue;
                }
                let event: Value = serde_json::from_str(&line)?;
                let name = event.pointer("/object/metadata/name").and_then(Value::as_str).unwrap_or_default();
                let number = name.strip_prefix("pod-").context("another pod")?.parse()?;
                bound.entry(number).or_insert_with(Instant::now);
            }
            anyhow::Ok(bound)
        };
        let (created, bound) = tokio::join!(create, bound);
        created?;
        let bound = bound?;
        ensure!(bound.len() == pods as usize, "{} of {pods} pods are bound", bound.len());
        let last = bound.values().max().context("no pod is bound")?;
        let waits = bound.iter().map(|(i, at)| at.saturating_duration_since(begin + due(*i))).collect();
        Ok(Self { took: last.duration_since(begin), waits })
    }
}
