//! Exclusive resources of pods: user ID ranges, CPUs, pinned memory and devices. Also the shared CPUs to which
//! containers are confined.
//!
//! Each pod's allocation is a file in its directory, so it survives a restart of the agent and is removed with the pod.

mod confined;
pub(crate) mod cpus;
mod cpusets;
pub(crate) mod memory;
pub(crate) mod numa;
mod plan;
pub(crate) mod usable_cpus;

use crate::config::NodeConfig;
use crate::config::cpu_set::CpuSet;
use crate::devices::{Allocated, DeviceError, Devices};
use crate::dra::references::spec_without_dra_resources;
use crate::pod::handle::Failure;
use crate::registry::Registry;
use confined::Confinement;
use cpus::Topology;
use memory::Amounts;
use numa::NumaSet;
use orlop_container::cri::{ContainerConfig, USERS};
use orlop_record::{Member, Record};
use orlop_types::core::v1::{Pod, PodSpec};
use parking_lot::{Mutex, MutexGuard};
use plan::Planner;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use usable_cpus::UsableCpus;

const FILE: &str = "allocations.json";
/// IDs for user namespaces. They lie above those of `/etc/subuid` and systemd's containers, and below systemd's foreign
/// range.
const USER_IDS: std::ops::Range<u32> = 0x7000_0000..0x7ffe_0000;

/// The allocation of one pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct PodAllocation {
    users: Option<u32>,
    containers: BTreeMap<String, ContainerAllocation>,
    /// By container name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    confined: BTreeMap<String, Confinement>,
}

impl Record for PodAllocation {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

/// The allocation of one container. It is kept across restarts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerAllocation {
    /// Whether the container runs before the main containers, and whether it runs alongside them. A sidecar does both.
    before: bool,
    beside: bool,
    /// Its place in the order in which the pod's containers start.
    position: usize,
    pub(crate) cpus: BTreeSet<u16>,
    /// Device IDs by resource name.
    pub(crate) devices: BTreeMap<String, Vec<String>>,
    /// The responses of their plugins, from the container's first start.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    responses: BTreeMap<String, Allocated>,
    pub(crate) memory: Amounts,
    pub(crate) memory_nodes: NumaSet,
}

fn all_allocations(allocations: &PodAllocations) -> impl Iterator<Item = &ContainerAllocation> {
    allocations.values().flat_map(|allocation| allocation.containers.values())
}

fn other_pods<'a>(allocations: &'a PodAllocations, uid: &str) -> impl Iterator<Item = &'a PodAllocation> {
    allocations
        .iter()
        .filter(move |(other, pod)| *other != uid && !pod.containers.is_empty())
        .map(|(_, pod)| pod)
}

fn taken_cpus(allocations: &PodAllocations) -> BTreeSet<u16> {
    all_allocations(allocations).flat_map(|held| &held.cpus).copied().collect()
}

/// Allocations by pod UID.
type PodAllocations = BTreeMap<String, PodAllocation>;

/// Why a pod or container did not get its exclusive resources. The worker retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AllocationError {
    #[error("cannot write {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "requested number of devices unavailable for {resource}. Requested: {requested}, Available: {available}"
    )]
    DevicesUnavailable { resource: String, requested: usize, available: usize },
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("not enough cpus available to satisfy request")]
    CpusUnavailable,
    #[error("cannot confine the container to its CPUs: enable the cpuset cgroup controller on the node")]
    NoCpusetController,
    #[error("all ID ranges for user namespaces are in use")]
    UserIdsExhausted,
    #[error("Resources cannot be allocated with Topology locality")]
    TopologyAffinity,
    #[error("the memory manager found no set of NUMA nodes with enough free memory")]
    MemoryUnavailable,
}

impl AllocationError {
    /// Returns the pod's `status.reason` for an error that is not retried.
    const fn rejection_reason(&self) -> Option<&'static str> {
        match self {
            Self::TopologyAffinity => Some("TopologyAffinityError"),
            Self::MemoryUnavailable => Some("UnexpectedAdmissionError"),
            _ => None,
        }
    }
}

/// Allocates and tracks the exclusive resources of all pods.
pub(crate) struct Allocations {
    pods: PathBuf,
    allocations: Mutex<PodAllocations>,
    planner: Planner,
    /// All CPUs, whatever the policy is.
    topology: Topology,
    usable_cpus: UsableCpus,
    registry: Arc<Registry>,
}

impl Allocations {
    pub(crate) fn load(
        config: &NodeConfig,
        registry: Arc<Registry>,
        devices: Arc<Devices>,
        usable_cpus: UsableCpus,
    ) -> Self {
        let pods = config.root_dir.join("pods");
        let allocation = |pod: fs::DirEntry| {
            Some((
                pod.file_name().into_string().ok()?,
                PodAllocation::read_file_or_warn(&pod.path().join(FILE))?,
            ))
        };
        let allocations =
            fs::read_dir(&pods).into_iter().flatten().flatten().filter_map(allocation).collect();
        let sets =
            if config.numa.is_enabled() { numa::subsets(&crate::config::numa::nodes()) } else { Vec::new() };
        let planner = Planner {
            numa: config.numa.clone(),
            sets,
            cpus: Topology::of(config),
            memory: memory::allocatable(config),
            devices,
        };
        Self {
            pods,
            allocations: Mutex::new(allocations),
            planner,
            topology: Topology::read(),
            usable_cpus,
            registry,
        }
    }

    /// Locks the allocations and drops those of finished pods.
    fn current(&self) -> MutexGuard<'_, PodAllocations> {
        let mut allocations = self.allocations.lock();
        allocations.retain(|uid, _| {
            self.registry
                .get(uid)
                .map_or_else(|| self.pods.join(uid).exists(), |pod| !pod.published.borrow().is_finished)
        });
        allocations
    }

    fn save(
        &self,
        allocations: &mut PodAllocations,
        uid: &str,
        allocation: PodAllocation,
    ) -> Result<(), AllocationError> {
        let file = self.pods.join(uid).join(FILE);
        allocation
            .write_file_and_directory(&file)
            .map_err(|source| AllocationError::Write { path: file, source })?;
        allocations.insert(uid.to_owned(), allocation);
        Ok(())
    }

    /// Returns what a container holds.
    pub(crate) fn of_container(&self, uid: &str, name: &str) -> ContainerAllocation {
        self.allocations.lock().get(uid).and_then(|pod| pod.containers.get(name)).cloned().unwrap_or_default()
    }

    /// Iterates over the CPUs that can be allocated exclusively.
    pub(crate) fn allocatable_cpus(&self) -> impl Iterator<Item = u16> {
        self.planner.cpus.iter().flat_map(Topology::allocatable).map(|(cpu, _)| cpu)
    }

    /// Returns the memory that can be pinned to each NUMA node.
    pub(crate) const fn allocatable_memory(&self) -> &BTreeMap<u16, Amounts> {
        &self.planner.memory
    }

    /// Adds its exclusive resources to the configuration of a container that is about to start. Fails the pod if a
    /// NUMA policy rejects it.
    pub(crate) async fn apply_to_container(
        &self,
        uid: &str,
        pod: &Pod,
        name: &str,
        config: &mut ContainerConfig,
    ) -> Result<(), AllocationError> {
        if let Err(error) = self.allocate(uid, &spec_without_dra_resources(pod), name).await {
            if let Some((reason, handle)) = error.rejection_reason().zip(self.registry.get(uid)) {
                let message = error.to_string().into();
                handle.fail(Failure { reason: reason.into(), message, disruption: None, grace: None });
            }
            return Err(error);
        }
        let held = self.of_container(uid, name);
        if let Some(cpus) = self.starting_cpuset(uid, pod, name)? {
            config.resources.cpuset_cpus = cpus.to_string();
        }
        if !self.planner.memory.is_empty() {
            config.resources.cpuset_mems = CpuSet(held.memory_nodes).to_string();
        }
        for (resource, ids) in held.devices {
            let plugin = self.planner.devices.plugin(&resource)?;
            let response = match held.responses.get(&resource) {
                Some(response) => response.clone(),
                None => {
                    let response = plugin.allocate(&ids).await?;
                    self.save_response(uid, name, resource, response.clone())?;
                    response
                }
            };
            plugin.apply_to_container(ids, response, config).await?;
        }
        Ok(())
    }

    fn save_response(
        &self,
        uid: &str,
        container: &str,
        resource: String,
        response: Allocated,
    ) -> Result<(), AllocationError> {
        let mut allocations = self.allocations.lock();
        // The pod may have finished while the plugin responded.
        let Some(mut allocation) = allocations.get(uid).cloned() else { return Ok(()) };

        allocation.containers.entry(container.to_owned()).or_default().responses.insert(resource, response);
        self.save(&mut allocations, uid, allocation)
    }

    /// Allocates for all containers of a pod once the first of them needs something. With a NUMA policy, that happens
    /// before any container runs.
    ///
    /// No lock is held while planning, because a device plugin can hang. An outdated plan is discarded.
    async fn allocate(&self, uid: &str, pod: &PodSpec, starting: &str) -> Result<(), AllocationError> {
        loop {
            let own = self.allocations.lock().get(uid).cloned().unwrap_or_default();
            let members = self.planner.members(pod, &own);
            let is_due = |name: &str| name == starting || self.planner.numa.is_enabled();
            if !members.iter().any(|member| member.needs_allocation() && is_due(&member.name)) {
                return Ok(());
            }
            let others: Vec<_> = other_pods(&self.current(), uid).cloned().collect();
            let planned = self.planner.plan(&members, own.clone(), &others).await;
            let mut allocations = self.current();
            if allocations.get(uid).is_none_or(|now| *now == own) && other_pods(&allocations, uid).eq(&others)
            {
                return self.save(&mut allocations, uid, planned?);
            }
        }
    }

    /// Returns the first host ID of a pod's user namespace, allocating a range if necessary.
    pub(crate) fn users(&self, uid: &str) -> Result<u32, AllocationError> {
        let mut allocations = self.current();
        let mut allocation = allocations.get(uid).cloned().unwrap_or_default();
        let taken: BTreeSet<u32> = allocations.values().filter_map(|allocation| allocation.users).collect();
        let free = USER_IDS.step_by(USERS as usize).find(|first| !taken.contains(first));
        let first = allocation.users.or(free).ok_or(AllocationError::UserIdsExhausted)?;
        allocation.users = Some(first);
        self.save(&mut allocations, uid, allocation).map(|()| first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let text = r#"{"users":1879048192,"containers":{"c":{"before":false,"beside":true,"cpus":[2],"devices":{"a.b/c":["0"]}}}}"#;
        let allocation = PodAllocation::decode(text.as_bytes(), FILE.as_ref()).unwrap();
        assert_eq!((allocation.users, allocation.containers["c"].cpus.len()), (Some(1_879_048_192), 1));
    }
}
