//! `/configz`: the node's settings as a KubeletConfiguration, for agents that adapt to them.
//!
//! It has only the fields that correspond to a setting of this node.

use super::Server;
use super::routes::json_response;
use crate::config::NodeConfig;
use crate::config::numa::{TopologyPolicy, TopologyScope};
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

pub(super) async fn configz(State(server): State<Server>) -> Response {
    json_response(&json!({"kubeletconfig": configuration(&server.config)}))
}

fn configuration(config: &NodeConfig) -> Value {
    let topology_policy = match config.numa.policy {
        TopologyPolicy::None => "none",
        TopologyPolicy::BestEffort => "best-effort",
        TopologyPolicy::Restricted => "restricted",
        TopologyPolicy::SingleNumaNode => "single-numa-node",
    };
    let topology_scope = match config.numa.scope {
        TopologyScope::Container => "container",
        TopologyScope::Pod => "pod",
    };

    let reserved_memory = config.numa.static_memory.iter().flatten();
    let reserved_memory = reserved_memory
        .map(|(node, bytes)| json!({"numaNode": node, "limits": {"memory": bytes.to_string()}}));
    let thresholds = |is_hard: bool| -> Value {
        let selected = config.eviction.thresholds.iter().filter(|it| it.grace.is_none() == is_hard);
        selected.map(|threshold| (threshold.signal.name(), threshold.limit())).collect()
    };

    json!({
        "clusterDNS": config.cluster_dns,
        "clusterDomain": config.cluster_domain,
        "containerLogMaxFiles": config.log_rotation.max_files,
        "containerLogMaxSize": config.log_rotation.max_size.unwrap_or(0).to_string(),
        "cpuManagerPolicy": if config.static_cpus.is_some() { "static" } else { "none" },
        "evictionHard": thresholds(true),
        "evictionSoft": thresholds(false),
        "imageGCHighThresholdPercent": config.image_collection.high_threshold_percent,
        "imageGCLowThresholdPercent": config.image_collection.low_threshold_percent,
        "maxPods": config.max_pods,
        "memoryManagerPolicy": if config.numa.static_memory.is_some() { "Static" } else { "None" },
        "nodeLeaseDurationSeconds": config.lease_duration.as_secs(),
        "podLogsDir": config.log_root.join("pods").to_string_lossy(),
        "podPidsLimit": config.pod_max_pids.unwrap_or(-1),
        "reservedMemory": reserved_memory.collect::<Value>(),
        "reservedSystemCPUs": config.static_cpus.as_ref().map(ToString::to_string).unwrap_or_default(),
        "resolvConf": config.resolv_conf.to_string_lossy(),
        "staticPodPath": config.static_pod_dir.as_deref().map(|path| path.to_string_lossy()).unwrap_or_default(),
        "systemReserved": {
            "cpu": format!("{}m", config.reserved_cpu_millis),
            "ephemeral-storage": config.reserved_storage_bytes.to_string(),
            "memory": config.reserved_memory_bytes.to_string(),
        },
        "topologyManagerPolicy": topology_policy,
        "topologyManagerScope": topology_scope,
    })
}
