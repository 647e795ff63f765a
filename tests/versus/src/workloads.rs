//! The steps of each workload. The result of a step is verified after its measurement.

use crate::client::{self, Client, Request};
use crate::cluster::Cluster;
use crate::options::Workload;
use crate::report::{Sample, grouped, median};
use crate::{limit, objects, wait};
use anyhow::{Result, bail, ensure};
use futures::future::try_join;
use serde_json::Value;
use std::fmt;
use std::time::Instant;

/// Concurrent requests that create pods and nodes.
pub(crate) const CONNECTIONS: usize = 32;
/// Like kubectl, the general workload sends one request at a time.
const SEQUENTIAL: usize = 1;
const LIST_REPEATS: usize = 5;

const SIMULATED_NODES: &str = "/api/v1/nodes?labelSelector=simulated&resourceVersion=0";
const PENDING_PODS: &str = "/api/v1/namespaces/pending/pods";
const NAMESPACE: &str = "/api/v1/namespaces/work";
const PODS: &str = "/api/v1/namespaces/work/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/work/deployments";
const ROUTES: &str = "/apis/example.com/v1/namespaces/work/routes";

#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) nodes: usize,
    pub(crate) pods: usize,
    /// The number of Deployments, and that of custom objects.
    pub(crate) manifests: usize,
}

impl Size {
    pub(crate) fn scaled(percent: u8) -> Self {
        let scale = |full: usize| full * usize::from(percent) / 100;
        Self { nodes: scale(5000), pods: scale(3000), manifests: scale(400) }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = grouped(self.nodes);
        let pods = grouped(self.pods);
        let manifests = grouped(self.manifests);
        write!(f, "{nodes} nodes, {pods} pods, {manifests} Deployments and {manifests} custom objects")
    }
}

pub(crate) async fn run(cluster: &Cluster, workload: Workload, size: Size) -> Result<Vec<Sample>> {
    create_namespace(&cluster.client, "work").await?;
    cluster.settle().await?;
    let idle = Sample::amount("New cluster: resident memory, MiB", cluster.host.resident_mib()?);

    let mut samples = match workload {
        Workload::Identical => pods(cluster, size, "Identical pods", |_| objects::identical_pod()).await?,
        Workload::Distinct => pods(cluster, size, "Distinct pods", objects::distinct_pod).await?,
        Workload::Spread => pods(cluster, size, "Zone spread", |_| objects::spread_pod()).await?,
        Workload::Affinity => pods(cluster, size, "Pod affinity", |_| objects::affinity_pod()).await?,
        Workload::LabelRule => rule(cluster, size, "Rule that reads labels", is_outside_own_zone).await?,
        Workload::ResourceRule => rule(cluster, size, "Rule that reads resources", |_| true).await?,
        Workload::NoLimit => limit::run(cluster, size, None).await?,
        Workload::LimitPython => limit::run(cluster, size, Some("Python")).await?,
        Workload::LimitTypescript => limit::run(cluster, size, Some("TypeScript")).await?,
        Workload::LimitGo => limit::run(cluster, size, Some("Go")).await?,
        Workload::LimitRust => limit::run(cluster, size, Some("Rust")).await?,
        Workload::Policy => policy(cluster, size.pods).await?,
        Workload::General => general(cluster, size.manifests).await?,
    };
    samples.insert(0, idle);
    Ok(samples)
}

/// Creates and lists pods that stay pending. Then registers the nodes, and creates as many pods again, which are bound.
async fn pods(cluster: &Cluster, size: Size, title: &str, pod: fn(usize) -> Value) -> Result<Vec<Sample>> {
    let client = &cluster.client;
    let pending = requests(PENDING_PODS, objects::NO_SCHEDULER, size.pods, pod);

    create_namespace(client, "pending").await?;
    client.open_connections(CONNECTIONS).await?;
    let create = cluster.measure(client.send_all(&pending, CONNECTIONS)).await?;

    // Both serve this list from the watch cache. Kubernetes does that for consistent lists only with a recent etcd.
    let list = list_milliseconds(client, &format!("{PENDING_PODS}?resourceVersion=0"), size.pods).await?;

    let mut samples = vec![
        Sample::rate(&format!("{title}: created per second"), &create, size.pods),
        Sample::cpu(&format!("{title}: CPU time per created pod, ms"), &create, size.pods),
        Sample::amount(&format!("{title}: list, ms"), list),
    ];
    samples.extend(bind(cluster, size, title, pod).await?);
    Ok(samples)
}

pub(crate) fn requests(
    collection: &str,
    scheduler: &str,
    count: usize,
    pod: fn(usize) -> Value,
) -> Vec<Request> {
    let request = |index| {
        let mut pod = pod(index);
        pod["spec"]["schedulerName"] = scheduler.into();
        Request::create(collection, &pod)
    };
    (0..count).map(request).collect()
}

async fn bind(cluster: &Cluster, size: Size, title: &str, pod: fn(usize) -> Value) -> Result<Vec<Sample>> {
    let client = &cluster.client;
    let schedulable = requests(PODS, "default-scheduler", size.pods, pod);

    register_nodes(cluster, size.nodes).await?;
    client.open_connections(CONNECTIONS).await?;
    let all_bound = client.watch(PODS, "spec.nodeName!%3D", size.pods);
    let bind = cluster.measure(try_join(all_bound, client.send_all(&schedulable, CONNECTIONS))).await?;
    let memory = cluster.host.resident_mib()?;

    verify(client, PODS, size.pods, |pod| pod["spec"]["nodeName"].is_string()).await?;
    verify(client, SIMULATED_NODES, size.nodes, is_untainted).await?;

    Ok(vec![
        Sample::rate(&format!("{title}: bound per second"), &bind, size.pods),
        Sample::cpu(&format!("{title}: CPU time per bound pod, ms"), &bind, size.pods),
        Sample::amount(&format!("{title}: resident memory at the end, MiB"), memory),
    ])
}

async fn rule(
    cluster: &Cluster,
    size: Size,
    title: &str,
    is_obeyed: fn(&Value) -> bool,
) -> Result<Vec<Sample>> {
    let samples = bind(cluster, size, title, objects::distinct_pod).await?;
    verify(&cluster.client, PODS, size.pods, is_obeyed).await?;
    Ok(samples)
}

/// The last digit of a node's name is that of its zone.
fn is_outside_own_zone(pod: &Value) -> bool {
    let last_digit = |text: &Value| text.as_str().and_then(|text| text.chars().last());
    last_digit(&pod["spec"]["nodeName"]) != last_digit(&pod["metadata"]["labels"]["user"])
}

async fn policy(cluster: &Cluster, count: usize) -> Result<Vec<Sample>> {
    let client = &cluster.client;
    let violating = Request::create(&format!("{PODS}?dryRun=All"), &objects::identical_pod());
    wait::until("the policy to take effect", async || {
        let response = client.exchange(&violating).await?;
        Ok(String::from_utf8_lossy(&response.body().concat()).contains("the label user is missing"))
    })
    .await?;

    let pods = requests(PODS, objects::NO_SCHEDULER, count, objects::distinct_pod);
    client.open_connections(CONNECTIONS).await?;
    let create = cluster.measure(client.send_all(&pods, CONNECTIONS)).await?;
    Ok(vec![
        Sample::rate("Admission policy: created per second", &create, count),
        Sample::cpu("Admission policy: CPU time per created pod, ms", &create, count),
    ])
}

async fn general(cluster: &Cluster, count: usize) -> Result<Vec<Sample>> {
    let client = &cluster.client;
    let pods = count * objects::REPLICAS;
    let deployments: Vec<_> =
        (0..count).map(|index| Request::apply(DEPLOYMENTS, &objects::deployment(index))).collect();
    let routes =
        |generation| (0..count).map(move |index| Request::apply(ROUTES, &objects::route(index, generation)));
    let routes: Vec<_> = routes(1).chain(routes(2)).collect();

    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    client.send(&Request::create(definitions, &objects::route_definition())).await?;
    wait::retry("the CRD to be served", async || client.list(ROUTES).await).await?;

    let all_created = client.watch(PODS, "", pods);
    let roll_out = cluster.measure(try_join(all_created, client.send_all(&deployments, SEQUENTIAL))).await?;
    verify(client, DEPLOYMENTS, count, |object| object["status"]["replicas"] == objects::REPLICAS).await?;

    let reapply = cluster.measure(client.send_all(&deployments, SEQUENTIAL)).await?;
    verify(client, DEPLOYMENTS, count, |object| object["metadata"]["generation"] == 1).await?;

    let custom = cluster.measure(client.send_all(&routes, SEQUENTIAL)).await?;
    verify(client, ROUTES, count, |object| object["metadata"]["generation"] == 2).await?;

    let delete = cluster.measure(delete_namespace(client)).await?;
    for collection in [PODS, DEPLOYMENTS, ROUTES] {
        ensure!(client.list(collection).await?.is_empty(), "{collection} has outlived its namespace");
    }

    Ok(vec![
        Sample::cpu("Turn the Deployments into pods: CPU time, ms", &roll_out, 1),
        Sample::cpu("Apply them again unchanged: CPU time, ms", &reapply, 1),
        Sample::cpu("Apply and change the custom objects: CPU time, ms", &custom, 1),
        Sample::cpu("Delete their namespace: CPU time, ms", &delete, 1),
    ])
}

pub(crate) async fn create_namespace(client: &Client, name: &str) -> Result<()> {
    client.send(&Request::create("/api/v1/namespaces", &objects::namespace(name))).await?;

    for object in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
        let path = format!("/api/v1/namespaces/{name}/{object}");
        wait::until(&path, async || client.exists(&path).await).await?;
    }
    Ok(())
}

async fn delete_namespace(client: &Client) -> Result<()> {
    client.send(&Request::delete(NAMESPACE)).await?;
    wait::until("the namespace to be deleted", async || Ok(!client.exists(NAMESPACE).await?)).await
}

pub(crate) async fn register_nodes(cluster: &Cluster, count: usize) -> Result<()> {
    let nodes: Vec<_> =
        (0..count).map(|index| Request::create("/api/v1/nodes", &objects::node(index))).collect();
    cluster.client.send_all(&nodes, CONNECTIONS).await?;

    wait::until("the node lifecycle controller to remove the taints of the new nodes", async || {
        cluster.settle().await?;
        let nodes = cluster.client.list(SIMULATED_NODES).await?;
        Ok(nodes.len() == count && nodes.iter().all(is_untainted))
    })
    .await
}

pub(crate) fn is_untainted(node: &Value) -> bool {
    node["spec"]["taints"].as_array().is_none_or(Vec::is_empty)
}

/// The median time until the last byte of the list has arrived.
async fn list_milliseconds(client: &Client, path: &str, count: usize) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..LIST_REPEATS {
        let start = Instant::now();
        let response = client.send(&Request::get(path)).await?;
        times.push(start.elapsed().as_secs_f64() * 1000.0);

        let listed = client::items(&response)?.len();
        ensure!(listed == count, "{path} has {listed} objects instead of {count}");
    }
    Ok(median(times))
}

pub(crate) async fn verify(
    client: &Client,
    path: &str,
    count: usize,
    is_expected: fn(&Value) -> bool,
) -> Result<()> {
    let objects = client.list(path).await?;
    ensure!(objects.len() == count, "{path} has {} objects instead of {count}", objects.len());

    if let Some(object) = objects.iter().find(|object| !is_expected(object)) {
        bail!("{path} has an object in an unexpected state: {object}");
    }
    Ok(())
}
