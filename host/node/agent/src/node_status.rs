//! Computes the status of the Node object as a pure function of the host, the runtime and the previous status.
//!
//! [`report`] writes it to the API.

mod lease;
pub(crate) mod report;
pub(crate) mod restore;

use crate::config::NodeConfig;
use crate::eviction::thresholds::Signal;
use crate::host_facts::Capacity;
use crate::quantity::{Resources, from_bytes, from_millis};
use jiff::Timestamp;
use orlop_apimachinery::ErrorChain;
use orlop_container::RuntimeError;
use orlop_container::cri::{Image, NETWORK_READY, RUNTIME_READY, RuntimeFeatures, RuntimeStatus};
use orlop_types::QuantityText as Quantity;
use orlop_types::core::v1 as core;
use orlop_types::meta::v1::Time;
use std::collections::BTreeMap;

/// At most this many images are listed, the largest first, as upstream.
const MAX_IMAGES: usize = 50;

/// `status.declaredFeatures`, sorted. The scheduler and the API server keep pods that need another one off this node.
const DECLARED_FEATURES: [&str; 3] = [
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];

/// `status.allocatable`
pub(crate) fn allocatable(config: &NodeConfig, capacity: Capacity) -> Resources {
    resources(
        config,
        capacity.cpu_millis - config.reserved_cpu_millis,
        capacity.memory
            - config.huge_pages.total()
            - config.reserved_memory_bytes
            - config.eviction.hard_threshold(Signal::Memory, capacity.memory),
        (capacity.ephemeral_storage
            - config.reserved_storage_bytes
            - config.eviction.hard_threshold(Signal::NodeFs, capacity.ephemeral_storage))
        .max(0),
    )
}

fn resources(config: &NodeConfig, cpu: i64, memory: i64, storage: i64) -> Resources {
    let mut all = BTreeMap::from([
        ("cpu".to_owned(), from_millis(cpu.max(0))),
        ("memory".to_owned(), from_bytes(memory.max(0))),
        ("ephemeral-storage".to_owned(), Quantity(storage.to_string())),
        ("pods".to_owned(), Quantity(config.max_pods.to_string())),
    ]);
    all.extend(config.huge_pages.resources().map(|(name, bytes)| (name, from_bytes(bytes))));
    all
}

/// The inputs of the node's status.
pub(crate) struct Inputs<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) capacity: Capacity,
    pub(crate) pressures: Vec<&'static str>,
    /// Which file systems are low, and their largest volumes. Empty if none is low at the moment.
    pub(crate) disk_summary: String,
    /// The total and the healthy number of devices of each device plugin resource.
    pub(crate) devices: BTreeMap<String, [usize; 2]>,
    /// The runtime's status, or the error from reading it.
    pub(crate) runtime: Result<RuntimeStatus, RuntimeError>,
    pub(crate) info: core::NodeSystemInfo,
    pub(crate) images: Vec<Image>,
    pub(crate) port: Option<u16>,
    pub(crate) now: Timestamp,
}

fn time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

fn condition(
    kind: &str,
    (status, reason, message): (bool, &str, String),
    old: Option<&core::NodeStatus>,
    now: Timestamp,
) -> core::NodeCondition {
    let status = if status { "True" } else { "False" };
    let before = old.and_then(|s| s.conditions.as_ref()).and_then(|c| c.iter().find(|c| c.type_ == kind));
    core::NodeCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_heartbeat_time: Some(time(now)),
        last_transition_time: match before {
            Some(c) if c.status == status => c.last_transition_time.clone(),
            _ => Some(time(now)),
        },
    }
}

fn ready(runtime: &Result<RuntimeStatus, RuntimeError>) -> (bool, &'static str, String) {
    let mut errors = Vec::new();
    match runtime {
        Err(why) => errors.push(format!("container runtime is down: {}", ErrorChain(why))),
        Ok(status) => {
            for (kind, what) in
                [(RUNTIME_READY, "container runtime"), (NETWORK_READY, "container runtime network")]
            {
                match status.condition(kind) {
                    Some(c) if c.status => {}
                    Some(c) => errors.push(format!(
                        "{what} not ready: {kind}=false reason:{} message:{}",
                        c.reason, c.message
                    )),
                    None => errors.push(format!("{what} not ready: condition {kind} is missing")),
                }
            }
        }
    }
    if errors.is_empty() {
        (true, "KubeletReady", "kubelet is posting ready status".to_owned())
    } else {
        (false, "KubeletNotReady", format!("[{}]", errors.join(", ")))
    }
}

/// Computes the status, keeping the transition times of `old`.
pub(crate) fn node_status(inputs: &Inputs<'_>, old: Option<&core::NodeStatus>) -> core::NodeStatus {
    let Inputs { config, capacity, pressures, now, .. } = inputs;
    let going = config
        .shutdown
        .begun
        .is_cancelled()
        .then(|| (false, "KubeletNotReady", "node is shutting down".to_owned()));
    let pressure = |name: &str, yes: (&'static str, &str), no: (&'static str, &'static str)| {
        let under = pressures.contains(&name);
        let (reason, message) = if under { yes } else { no };
        (under, reason, message.to_owned())
    };
    let memory = pressure(
        "MemoryPressure",
        ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available"),
        ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    );
    // For this reason, the node lifecycle controller's taint only makes the scheduler prefer other nodes.
    let low_disk = (
        "LowDiskSpace",
        Some(&*inputs.disk_summary).filter(|it| !it.is_empty()).unwrap_or("kubelet has disk pressure"),
    );
    let disk =
        pressure("DiskPressure", low_disk, ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"));
    let pids = pressure(
        "PIDPressure",
        ("KubeletHasInsufficientPID", "kubelet has insufficient PID available"),
        ("KubeletHasSufficientPID", "kubelet has sufficient PID available"),
    );
    let conditions = vec![
        condition("MemoryPressure", memory, old, *now),
        condition("DiskPressure", disk, old, *now),
        condition("PIDPressure", pids, old, *now),
        condition("Ready", going.unwrap_or_else(|| ready(&inputs.runtime)), old, *now),
    ];
    let address = |type_: &str, address: String| core::NodeAddress { type_: type_.to_owned(), address };
    let mut addresses = vec![
        address("InternalIP", config.node_ip.to_string()),
        address("Hostname", config.node_name.clone()),
    ];
    addresses.extend(config.external_ip.map(|ip| address("ExternalIP", ip.to_string())));
    let mut capacity_of = resources(config, capacity.cpu_millis, capacity.memory, capacity.ephemeral_storage);
    let mut allocatable = allocatable(config, *capacity);
    for (name, [all, healthy]) in &inputs.devices {
        capacity_of.insert(name.clone(), Quantity(all.to_string()));
        allocatable.insert(name.clone(), Quantity(healthy.to_string()));
    }
    // Extended resources that others added to the capacity are also allocatable.
    for (name, quantity) in old.and_then(|s| s.capacity.as_ref()).into_iter().flatten() {
        if !capacity_of.contains_key(name) {
            capacity_of.insert(name.clone(), quantity.clone());
            allocatable.insert(name.clone(), quantity.clone());
        }
    }
    let features = inputs.runtime.as_ref().ok().map(|status| &status.features);
    let mut images: Vec<&Image> = inputs.images.iter().collect();
    images.sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.id.cmp(&b.id)));
    core::NodeStatus {
        addresses: Some(addresses),
        capacity: Some(capacity_of),
        allocatable: Some(allocatable),
        conditions: Some(conditions),
        daemon_endpoints: inputs.port.map(|port| core::NodeDaemonEndpoints {
            kubelet_endpoint: Some(core::DaemonEndpoint { port: i32::from(port) }),
        }),
        images: Some(
            images
                .into_iter()
                .take(MAX_IMAGES)
                .map(|i| core::ContainerImage {
                    names: Some(i.repo_digests.iter().chain(&i.repo_tags).take(5).cloned().collect()),
                    size_bytes: i64::try_from(i.size).ok(),
                })
                .collect(),
        ),
        node_info: Some(inputs.info.clone()),
        declared_features: Some(DECLARED_FEATURES.map(str::to_owned).into()),
        runtime_handlers: features.map(handlers),
        features: features
            .map(|f| core::NodeFeatures { supplemental_groups_policy: Some(f.supplemental_groups_policy) }),
        ..Default::default()
    }
}

/// Lists the runtime handlers. The default handler has an empty name.
fn handlers(of: &RuntimeFeatures) -> Vec<core::NodeRuntimeHandler> {
    let features = core::NodeRuntimeHandlerFeatures {
        recursive_read_only_mounts: Some(of.recursive_read_only_mounts),
        user_namespaces: Some(of.user_namespaces),
    };
    let names = std::iter::once(String::new()).chain(of.handlers.clone());
    names
        .map(|name| core::NodeRuntimeHandler { name: Some(name), features: Some(features.clone()) })
        .collect()
}

/// Whether two statuses differ in anything but heartbeats.
fn differs(old: &core::NodeStatus, new: &core::NodeStatus) -> bool {
    let quiet = |s: &core::NodeStatus| {
        let mut s = core::NodeStatus {
            addresses: s.addresses.clone(),
            capacity: s.capacity.clone(),
            allocatable: s.allocatable.clone(),
            conditions: s.conditions.clone(),
            daemon_endpoints: s.daemon_endpoints.clone(),
            images: s.images.clone().filter(|i| !i.is_empty()),
            node_info: s.node_info.clone(),
            declared_features: s.declared_features.clone(),
            ..Default::default()
        };
        for c in s.conditions.iter_mut().flatten() {
            c.last_heartbeat_time = None;
        }
        if let Some(conditions) = &mut s.conditions {
            conditions.retain(|c| {
                matches!(c.type_.as_str(), "Ready" | "MemoryPressure" | "DiskPressure" | "PIDPressure")
            });
            conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
        }
        s
    };
    quiet(old) != quiet(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_container::cri::RuntimeCondition;

    pub(super) fn status_of(
        conditions: &[(&str, bool)],
        memory: i64,
        old: Option<&core::NodeStatus>,
        second: i64,
    ) -> core::NodeStatus {
        let mut config = NodeConfig::new("n", "192.0.2.1".parse().unwrap(), "/r");
        config.reserved_cpu_millis = 500;
        let conditions = conditions
            .iter()
            .map(|(kind, status)| RuntimeCondition {
                r#type: (*kind).to_owned(),
                status: *status,
                reason: "R".into(),
                message: "m".into(),
            })
            .collect();
        let inputs = Inputs {
            config: &config,
            capacity: Capacity { cpu_millis: 2000, memory: 1 << 30, ephemeral_storage: 1000 },
            pressures: if memory < 100 << 20 { vec!["MemoryPressure"] } else { Vec::new() },
            disk_summary: String::new(),
            devices: BTreeMap::new(),
            runtime: Ok(RuntimeStatus { conditions, features: Default::default() }),
            info: core::NodeSystemInfo::default(),
            images: Vec::new(),
            port: Some(10250),
            now: Timestamp::from_second(second).unwrap(),
        };
        node_status(&inputs, old)
    }

    #[test]
    fn conditions_match_upstream() {
        let good = status_of(&[(RUNTIME_READY, true), (NETWORK_READY, true)], 1 << 29, None, 1000);
        let find = |s: &core::NodeStatus, kind: &str| {
            s.conditions.as_ref().unwrap().iter().find(|c| c.type_ == kind).cloned().unwrap()
        };
        let ready = find(&good, "Ready");
        assert_eq!((ready.status.as_str(), ready.reason.as_deref()), ("True", Some("KubeletReady")));
        assert_eq!(ready.message.as_deref(), Some("kubelet is posting ready status"));
        assert_eq!(good.allocatable.as_ref().unwrap()["cpu"].0, "1500m");
        assert_eq!(good.capacity.as_ref().unwrap()["memory"].0, "1048576Ki");

        let later = status_of(&[(RUNTIME_READY, true), (NETWORK_READY, true)], 1 << 29, Some(&good), 1060);
        assert!(!differs(&good, &later), "a heartbeat is not a change");
        let bad = status_of(&[(RUNTIME_READY, true), (NETWORK_READY, false)], 1 << 20, Some(&good), 1060);
        assert!(differs(&good, &bad));
        let ready = find(&bad, "Ready");
        assert_eq!(
            ready.message.as_deref(),
            Some("[container runtime network not ready: NetworkReady=false reason:R message:m]")
        );
        assert_eq!(ready.last_transition_time.unwrap().0.as_second(), 1060);
        let memory = find(&bad, "MemoryPressure");
        assert_eq!(
            (memory.status.as_str(), memory.reason.as_deref()),
            ("True", Some("KubeletHasInsufficientMemory"))
        );
        assert_eq!(find(&bad, "DiskPressure").last_transition_time.unwrap().0.as_second(), 1000);
    }

    #[test]
    fn extended_resources_are_allocatable() {
        let mut old = status_of(&[], 1 << 29, None, 1000);
        let gpu = ("example.com/gpu".to_owned(), Quantity("4".into()));
        old.capacity.as_mut().unwrap().extend([gpu.clone()]);
        old.allocatable.as_mut().unwrap().insert("example.com/gone".into(), Quantity("1".into()));
        let new = status_of(&[], 1 << 29, Some(&old), 1010);
        for of in [new.capacity.unwrap(), new.allocatable.unwrap()] {
            assert_eq!((of.get(&gpu.0), of.get("example.com/gone")), (Some(&gpu.1), None));
        }
    }
}
