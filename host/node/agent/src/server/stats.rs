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
use orlop_types::meta::v1::Time;
use serde::Serialize;
use serde_json::{Value, json};

/// A pod in the summary. The optional parts are left out of a summary of CPU and memory.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PodStats {
    pod_ref: Value,
    start_time: Option<Time>,
    cpu: CpuStats,
    memory: MemoryStats,
    containers: Vec<ContainerStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<NetworkStats>,
    #[serde(rename = "process_stats", skip_serializing_if = "Option::is_none")]
    process_stats: Option<Value>,
    #[serde(flatten)]
    storage: Option<PodStorage>,
}

#[derive(Serialize)]
struct PodStorage {
    #[serde(rename = "ephemeral-storage")]
    ephemeral_storage: DirectoryStats,
    volume: Vec<VolumeStats>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStats {
    name: String,
    start_time: Option<Timestamp>,
    cpu: CpuStats,
    memory: MemoryStats,
    #[serde(flatten)]
    storage: Option<ContainerStorage>,
}

#[derive(Serialize)]
struct ContainerStorage {
    rootfs: Option<DirectoryStats>,
    logs: Option<DirectoryStats>,
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum VolumeStats {
    EmptyDir {
        name: String,
        #[serde(flatten)]
        used: DirectoryStats,
    },
    Claim {
        name: String,
        pvc_ref: Value,
        #[serde(flatten)]
        space: FilesystemStats,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeStats<'a> {
    node_name: &'a str,
    start_time: Option<Timestamp>,
    cpu: CpuStats,
    memory: MemoryStats,
    #[serde(flatten)]
    details: Option<Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CpuStats {
    time: String,
    usage_core_nano_seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_nano_cores: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemoryStats {
    time: String,
    usage_bytes: u64,
    working_set_bytes: u64,
    rss_bytes: u64,
    page_faults: u64,
    major_page_faults: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    available_bytes: Option<u64>,
}

/// All interfaces, with the counters of the default one repeated at the top level.
#[derive(Serialize)]
struct NetworkStats {
    time: Timestamp,
    #[serde(flatten)]
    default: Value,
    interfaces: Vec<Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DirectoryStats {
    time: Timestamp,
    used_bytes: u64,
    inodes_used: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FilesystemStats {
    time: Timestamp,
    pub(super) available_bytes: i64,
    pub(super) capacity_bytes: i64,
    pub(super) used_bytes: u64,
    pub(super) inodes_free: i64,
    pub(super) inodes: i64,
    pub(super) inodes_used: i64,
}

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
fn cpu(rates: &Usage, id: &str, used: CpuUsage) -> CpuStats {
    CpuStats {
        time: when(used.timestamp),
        usage_core_nano_seconds: used.usage_core_nano_seconds,
        usage_nano_cores: rates.nano_cores(id, used),
    }
}

fn memory(used: &MemoryUsage) -> MemoryStats {
    MemoryStats {
        time: when(used.timestamp),
        usage_bytes: used.usage_bytes,
        working_set_bytes: used.working_set_bytes,
        rss_bytes: used.rss_bytes,
        page_faults: used.page_faults,
        major_page_faults: used.major_page_faults,
        available_bytes: Some(used.available_bytes).filter(|bytes| *bytes > 0),
    }
}

fn network(interfaces: &[NetworkInterfaceUsage], default: &str) -> NetworkStats {
    let counters = |n: &NetworkInterfaceUsage| {
        json!({
            "name": n.name, "rxBytes": n.rx_bytes, "rxErrors": n.rx_errors,
            "txBytes": n.tx_bytes, "txErrors": n.tx_errors
        })
    };
    NetworkStats {
        time: Timestamp::now(),
        default: interfaces.iter().find(|n| n.name == default).map_or_else(|| json!({"name": ""}), counters),
        interfaces: interfaces.iter().map(counters).collect(),
    }
}

fn published(server: &Server, p: &PodSandboxStats) -> PodSnapshot {
    server.registry.get(&p.metadata.uid).map(|pod| pod.published()).unwrap_or_default()
}

fn pod(server: &Server, p: &PodSandboxStats, everything: bool) -> PodStats {
    let rates = &server.usage;
    let published = published(server, p);
    let containers = p.containers.iter().map(|c| ContainerStats {
        name: c.metadata.name.clone(),
        start_time: published.started_at(&c.id),
        cpu: cpu(rates, &c.id, c.cpu),
        memory: memory(&c.memory),
        storage: None,
    });

    PodStats {
        pod_ref: json!({"name": p.metadata.name, "namespace": p.metadata.namespace, "uid": p.metadata.uid}),
        start_time: published.status.as_ref().and_then(|status| status.start_time.clone()),
        cpu: cpu(rates, &p.id, p.cpu),
        memory: memory(&p.memory),
        containers: containers.collect(),
        network: everything.then(|| network(&p.network, "eth0")),
        process_stats: everything.then(|| json!({"process_count": p.pids})),
        storage: None,
    }
}

pub(super) fn filesystem(s: &Statvfs) -> FilesystemStats {
    let [(available_bytes, capacity_bytes), (inodes_free, inodes)] = host_facts::free_and_total(s);
    FilesystemStats {
        time: Timestamp::now(),
        available_bytes,
        capacity_bytes,
        used_bytes: s.blocks().saturating_sub(s.blocks_free()).saturating_mul(s.fragment_size()),
        inodes_free,
        inodes,
        inodes_used: inodes - inodes_free,
    }
}

async fn add_storage(server: &Server, stats: &PodSandboxStats, out: &mut PodStats) {
    let Some(pod) = server.registry.get(&stats.metadata.uid).map(|pod| pod.published()) else { return };
    let storage = Storage::measure(&server.config, &pod.pod, stats).await;
    let used = |(used_bytes, inodes_used)| DirectoryStats { time: Timestamp::now(), used_bytes, inodes_used };
    let directory = |usage: &FilesystemUsage| used((usage.used_bytes, usage.inodes_used));

    for container in &mut out.containers {
        container.storage = Some(ContainerStorage {
            rootfs: storage.layers.get(&container.name).map(directory),
            logs: storage.logs.get(&container.name).map(directory),
        });
    }

    let claims = space::of_claims(&pod).await.into_iter().map(|claim| VolumeStats::Claim {
        pvc_ref: json!({"name": claim.claim, "namespace": stats.metadata.namespace}),
        space: filesystem(&claim.space),
        name: claim.volume,
    });
    let empty_dirs = storage
        .empty_dirs
        .iter()
        .map(|(name, usage)| VolumeStats::EmptyDir { name: name.clone(), used: directory(usage) });
    out.storage = Some(PodStorage {
        ephemeral_storage: used(storage.total()),
        volume: empty_dirs.chain(claims).collect(),
    });
}

/// Returns the parts of the node's summary other than CPU and memory.
async fn node_details(server: &Server) -> Value {
    let images = server.runtime.image_directory().await;
    let measure = |path: &std::path::Path| statvfs(path).ok().map(|space| filesystem(&space));
    let image_fs = measure(images.as_ref().unwrap_or(&server.config.root_dir));

    let default = host_facts::default_interface().unwrap_or_else(|| "eth0".to_owned());
    let (left, all) = host_facts::pids();
    json!({
        "fs": measure(server.config.nodefs()),
        "runtime": {"imageFs": image_fs, "containerFs": image_fs},
        "network": network(&orlop_container::usage::network_of("self"), &default),
        "rlimit": {"maxpid": all, "curproc": all - left},
    })
}

pub(super) async fn summary(State(server): State<Server>, query: Query) -> HandlerResult {
    let everything = !query.flag(&["only_cpu_and_memory"]);
    let stats = usage(&server).await?;
    let mut pods: Vec<_> = stats.iter().map(|p| pod(&server, p, everything)).collect();
    let mut node = NodeStats {
        node_name: &server.config.node_name,
        start_time: host_facts::boot_time(),
        cpu: cpu(&server.usage, "", host_facts::cpu_usage()),
        memory: memory(&host_facts::memory_usage()),
        details: None,
    };

    if everything {
        let measurements = pods.iter_mut().zip(&stats).map(|(out, stats)| add_storage(&server, stats, out));
        futures::future::join_all(measurements).await;
        node.details = Some(node_details(&server).await);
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
