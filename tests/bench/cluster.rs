//! Benchmarks a whole node: time from pod creation to readiness, memory of the shims and of an idle node, and the cost
//! of repeated plugin reloads and of Python controllers.
//!
//! Run by `cargo xtask bench`, like the scheduler benchmark. Arguments select the parts: `pods`, `memory`, `reloads`,
//! `handlers`.

mod handlers;
mod reloads;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{PostParams, WatchEvent, WatchParams};
use orlop_testkit::noise::noise;
use orlop_tests::Cluster;
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

const ONE_BY_ONE: usize = 20;
const AT_ONCE: usize = 50;

fn main() -> Result<()> {
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    let runs = |name: &str| wanted.is_empty() || wanted.iter().any(|w| w == name);
    if !["pods", "memory", "reloads", "handlers"].into_iter().any(runs) {
        return Ok(());
    }
    println!("machine noise: {}", noise());
    let runtime = tokio::runtime::Runtime::new()?;
    if runs("pods") || runs("memory") {
        let cluster = Cluster::start()?;
        std::thread::sleep(Duration::from_secs(3));
        println!("idle node, every role, plugins loaded: {:.1} MiB resident", resident(&cluster)?);
        if runs("pods") {
            runtime.block_on(pods(&cluster))?;
        }
    }
    if runs("reloads") {
        reloads::reloads()?;
    }
    if runs("handlers") {
        handlers::handlers()?;
    }
    Ok(())
}

fn resident(cluster: &Cluster) -> Result<f64> {
    kib_of(cluster.pid().context("the server is not running")?, "VmRSS:").map(|kib| kib / 1024.0)
}

fn kib_of(pid: u32, field: &str) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|l| l.starts_with(field)).context("no such field")?;
    Ok(line.split_whitespace().nth(1).context("no value")?.parse()?)
}

fn pod(name: &str) -> Result<Pod> {
    Ok(serde_json::from_value(json!({
        "metadata": { "name": name },
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": false,
            "containers": [{
                "name": "c",
                "image": "docker.io/library/busybox:latest",
                "imagePullPolicy": "IfNotPresent",
                "command": ["sleep", "3600"],
            }],
        },
    }))?)
}

fn percentile(times: &mut [Duration], p: f64) -> u128 {
    times.sort();
    let at = ((times.len() as f64 * p) as usize).min(times.len().saturating_sub(1));
    times.get(at).copied().unwrap_or_default().as_millis()
}

/// From before the POST to the Ready condition seen by a watch.
async fn pods(cluster: &Cluster) -> Result<()> {
    let api: Api<Pod> = Api::default_namespaced(orlop_tests::api::client(cluster).await?);
    let mut events = api.watch(&WatchParams::default().timeout(290), "0").await?.boxed();
    let mut ready = HashMap::new();
    let mut one = Vec::new();
    for i in 0..ONE_BY_ONE {
        let name = format!("one-{i}");
        let begin = Instant::now();
        api.create(&PostParams::default(), &pod(&name)?).await?;
        until_ready(&mut events, &mut ready, [name.clone()].into()).await?;
        one.push(ready.get(&name).copied().context("not seen")?.duration_since(begin));
    }
    println!(
        "pod created → Ready, one by one: p50 {} ms, max {} ms of {ONE_BY_ONE}",
        percentile(&mut one, 0.5),
        percentile(&mut one, 1.0)
    );
    let names: BTreeSet<String> = (0..AT_ONCE).map(|i| format!("all-{i}")).collect();
    let begin = Instant::now();
    let bodies = names.iter().map(|n| pod(n)).collect::<Result<Vec<_>>>()?;
    let (api_ref, params) = (&api, &PostParams::default());
    let create = futures::stream::iter(bodies)
        .map(|body| async move { api_ref.create(params, &body).await })
        .buffer_unordered(8)
        .try_collect::<Vec<_>>();
    let (created, seen) = tokio::join!(create, until_ready(&mut events, &mut ready, names.clone()));
    created?;
    seen?;
    let last = names.iter().filter_map(|n| ready.get(n)).max().context("none")?.duration_since(begin);
    println!("{AT_ONCE} pods at once: all Ready after {} ms", last.as_millis());
    let mut shims = Vec::new();
    for entry in std::fs::read_dir("/proc")? {
        let Ok(pid) = entry?.file_name().to_string_lossy().parse::<u32>() else { continue };
        let comm = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        if comm.starts_with("orlop-shim") {
            shims.push(kib_of(pid, "VmRSS:")?);
        }
    }
    let mean = shims.iter().sum::<f64>() / shims.len().max(1) as f64;
    println!("shim memory per running pod: {:.2} MiB resident in {} shims", mean / 1024.0, shims.len());
    println!("node with {} pods: {:.1} MiB resident", shims.len(), resident(cluster)?);
    Ok(())
}

async fn until_ready(
    events: &mut (impl futures::Stream<Item = kube::Result<WatchEvent<Pod>>> + Unpin),
    ready: &mut HashMap<String, Instant>,
    names: BTreeSet<String>,
) -> Result<()> {
    while !names.iter().all(|n| ready.contains_key(n)) {
        let next = tokio::time::timeout(Duration::from_secs(120), events.next());
        let Some(event) = next.await.context("the pods do not become ready")? else { break };
        let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event? else { continue };
        let conditions = pod.status.and_then(|s| s.conditions).unwrap_or_default();
        if conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True")
            && let Some(name) = pod.metadata.name
        {
            ready.entry(name).or_insert_with(Instant::now);
        }
    }
    Ok(())
}
