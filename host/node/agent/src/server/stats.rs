//! Usage of the node and its pods: `/stats/summary` and `/metrics/resource`.

use super::Server;
use super::routes::{ErrorResponse, HandlerResult, Query, json_response};
use crate::eviction::storage::Storage;
use crate::host_facts;
use crate::pod::handle::PodSnapshot;
use crate::usage::Usage;
use crate::volumes::space;
use axum::extract::State;
use axum::response::IntoResponse;
use http::StatusCode;
use jiff::Timestamp;
use nix::sys::statvfs::{Statvfs, statvfs};
use orlop_apimachinery::ErrorChain;
use orlop_container::cri::{
    CpuUsage, FilesystemUsage, MemoryUsage, NetworkInterfaceUsage, PodSandboxFilter, PodSandboxState,
    PodSandboxStats,
};
use orlop_telemetry::metrics::{Exposition, Labels};
use serde_json::{Value, json};

pub(super) async fn usage(server: &Server) -> Result<Vec<PodSandboxStats>, ErrorResponse> {
    server
        .runtime
        .list_pod_sandbox_stats(PodSandboxFilter {
            state: Some(PodSandboxState::Ready),
            ..PodSandboxFilter::default()
        })
        .await
        .map_err(|e| (StatusCode::INTERNAL_SERVER_ERROR, ErrorChain(&e).to_string()))
}

fn when(nanos: i64) -> String {
    Timestamp::from_nanosecond(i128::from(nanos)).unwrap_or(Timestamp::UNIX_EPOCH).to_string()
}

/// `id` is that of the sandbox or container, and empty for the node.
fn cpu(rates: &Usage, id: &str, used: CpuUsage) -> Value {
    let mut out = json!({"time": when(used.timestamp), "usageCoreNanoSeconds": used.usage_core_nano_seconds});
    if let Some(rate) = rates.nano_cores(id, used) {
        out["usageNanoCores"] = rate.into();
    }
    out
}

fn memory(m: &MemoryUsage) -> Value {
    let mut out = json!({
        "time": when(m.timestamp), "usageBytes": m.usage_bytes, "workingSetBytes": m.working_set_bytes,
        "rssBytes": m.rss_bytes, "pageFaults": m.page_faults, "majorPageFaults": m.major_page_faults
    });
    if m.available_bytes > 0 {
        out["availableBytes"] = m.available_bytes.into();
    }
    out
}

/// Returns all interfaces, with the counters of the default one repeated at the top level.
fn network(interfaces: &[NetworkInterfaceUsage], default: &str) -> Value {
    let counters = |n: &NetworkInterfaceUsage| {
        json!({
            "name": n.name, "rxBytes": n.rx_bytes, "rxErrors": n.rx_errors,
            "txBytes": n.tx_bytes, "txErrors": n.tx_errors
        })
    };
    let mut out = interfaces.iter().find(|n| n.name == default).map_or_else(|| json!({"name": ""}), counters);
    out["time"] = json!(Timestamp::now());
    out["interfaces"] = interfaces.iter().map(counters).collect();
    out
}

fn published(server: &Server, p: &PodSandboxStats) -> PodSnapshot {
    server.registry.get(&p.metadata.uid).map(|pod| pod.published()).unwrap_or_default()
}

fn pod(server: &Server, p: &PodSandboxStats, everything: bool) -> Value {
    let (rates, published) = (&server.usage, published(server, p));
    let containers = p.containers.iter().map(|c| {
        json!({
            "name": c.metadata.name, "startTime": published.started_at(&c.id),
            "cpu": cpu(rates, &c.id, c.cpu), "memory": memory(&c.memory),
        })
    });
    let mut out = json!({
        "podRef": {"name": p.metadata.name, "namespace": p.metadata.namespace, "uid": p.metadata.uid},
        "startTime": published.status.as_ref().map(|status| &status.start_time),
        "cpu": cpu(rates, &p.id, p.cpu), "memory": memory(&p.memory),
        "containers": containers.collect::<Vec<_>>(),
    });
    if everything {
        out["network"] = network(&p.network, "eth0");
        out["process_stats"] = json!({"process_count": p.pids});
    }
    out
}

pub(super) fn filesystem(s: &Statvfs) -> Value {
    let [(left, all), (inodes_left, inodes)] = host_facts::free_and_total(s);
    let used = s.blocks().saturating_sub(s.blocks_free()).saturating_mul(s.fragment_size());
    json!({
        "time": Timestamp::now(), "availableBytes": left, "capacityBytes": all, "usedBytes": used,
        "inodesFree": inodes_left, "inodes": inodes, "inodesUsed": inodes - inodes_left,
    })
}

async fn add_storage(server: &Server, stats: &PodSandboxStats, out: &mut Value) {
    let Some(pod) = server.registry.get(&stats.metadata.uid).map(|pod| pod.published()) else { return };
    let storage = Storage::measure(&server.config, &pod.pod, stats).await;
    let used = |(bytes, inodes): (u64, u64)| json!({"time": Timestamp::now(), "usedBytes": bytes, "inodesUsed": inodes});
    let directory = |usage: &FilesystemUsage| used((usage.used_bytes, usage.inodes_used));
    out["ephemeral-storage"] = used(storage.total());
    for (at, c) in stats.containers.iter().enumerate() {
        out["containers"][at]["rootfs"] = storage.layers.get(&c.metadata.name).map(directory).into();
        out["containers"][at]["logs"] = storage.logs.get(&c.metadata.name).map(directory).into();
    }
    let mut volumes: Vec<_> =
        storage.empty_dirs.iter().map(|(name, usage)| (name.clone(), directory(usage))).collect();
    for claim in space::of_claims(&pod).await {
        let mut volume = filesystem(&claim.space);
        volume["pvcRef"] = json!({"name": claim.claim, "namespace": stats.metadata.namespace});
        volumes.push((claim.volume, volume));
    }
    out["volume"] = volumes
        .into_iter()
        .map(|(name, mut volume)| {
            volume["name"] = name.into();
            volume
        })
        .collect();
}

pub(super) async fn summary(State(server): State<Server>, query: Query) -> HandlerResult {
    let everything = !query.flag(&["only_cpu_and_memory"]);
    let rates = &server.usage;
    let stats = usage(&server).await?;
    let mut pods: Vec<Value> = stats.iter().map(|p| pod(&server, p, everything)).collect();
    let mut node = json!({
        "nodeName": server.config.node_name, "startTime": host_facts::boot_time(),
        "cpu": cpu(rates, "", host_facts::cpu_usage()), "memory": memory(&host_facts::memory_usage()),
    });
    if everything {
        futures::future::join_all(
            pods.iter_mut().zip(&stats).map(|(out, stats)| add_storage(&server, stats, out)),
        )
        .await;
        let (root, (left, all)) = (&server.config.root_dir, host_facts::pids());
        let images = server.runtime.image_directory().await;
        node["fs"] = statvfs(server.config.nodefs()).map(|s| filesystem(&s)).unwrap_or_default();
        node["runtime"]["imageFs"] =
            statvfs(images.as_ref().unwrap_or(root)).map(|s| filesystem(&s)).unwrap_or_default();
        node["runtime"]["containerFs"] = node["runtime"]["imageFs"].clone();
        let default = host_facts::default_interface().unwrap_or_else(|| "eth0".to_owned());
        node["network"] = network(&orlop_container::usage::network_of("self"), &default);
        node["rlimit"] = json!({"maxpid": all, "curproc": all - left});
    }
    Ok(json_response(&json!({"node": node, "pods": pods})))
}

/// Adds the CPU and memory usage of one `scope`: `node`, `pod` or `container`.
fn add_usage(out: &mut Exposition, scope: &str, labels: Labels<'_>, cpu: CpuUsage, memory: &MemoryUsage) {
    let (seconds, measured_at) = (cpu.usage_core_nano_seconds as f64 / 1e9, cpu.timestamp / 1_000_000);
    out.counter(&format!("{scope}_cpu_usage_seconds_total"), "", labels, seconds).timestamp_ms(measured_at);
    out.gauge(&format!("{scope}_memory_working_set_bytes"), "", labels, memory.working_set_bytes)
        .timestamp_ms(measured_at);
}

pub(super) async fn resource_metrics(State(server): State<Server>) -> HandlerResult {
    let pods = usage(&server).await?;
    let mut out = Exposition::default();
    add_usage(&mut out, "node", &[], host_facts::cpu_usage(), &host_facts::memory_usage());
    for p in &pods {
        let (namespace, pod) =
            (("namespace", p.metadata.namespace.as_str()), ("pod", p.metadata.name.as_str()));
        add_usage(&mut out, "pod", &[namespace, pod], p.cpu, &p.memory);
        let published = published(&server, p);
        for c in &p.containers {
            let labels = [("container", c.metadata.name.as_str()), namespace, pod];
            add_usage(&mut out, "container", &labels, c.cpu, &c.memory);
            if let Some(since) = published.started_at(&c.id) {
                out.gauge("container_start_time_seconds", "", &labels, since.as_second());
            }
        }
    }
    Ok(out.text().into_response())
}
