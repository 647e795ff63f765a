//! Exclusive resources of pods: user ID ranges, CPUs and devices.
//!
//! Each pod's allocation is a file in its directory, so it survives a restart of the agent and is removed with the pod.

pub(crate) mod cpus;

use crate::config::NodeConfig;
use crate::config::cpu_set::CpuSet;
use crate::devices::{DeviceError, Devices};
use crate::pod::model::Role;
use crate::quantity::bytes_of;
use crate::registry::Registry;
use cpus::Topology;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use orlop_container::Runtime;
use orlop_container::cri::{ContainerConfig, LinuxContainerResources, USERS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard};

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
}

/// The allocation of one container. It is kept across restarts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct ContainerAllocation {
    /// Whether the container runs before the main containers, and whether it runs alongside them. A sidecar does both.
    before: bool,
    beside: bool,
    cpus: BTreeSet<u16>,
    /// Device IDs by resource name.
    devices: BTreeMap<String, Vec<String>>,
}

fn all_allocations(allocations: &PodAllocations) -> impl Iterator<Item = &ContainerAllocation> {
    allocations.values().flat_map(|allocation| allocation.containers.values())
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
    #[error("all ID ranges for user namespaces are in use")]
    UserIdsExhausted,
}

/// Allocates and tracks the exclusive resources of all pods.
pub(crate) struct Allocations {
    pods: PathBuf,
    allocations: Mutex<PodAllocations>,
    topology: Option<Topology>,
    registry: Arc<Registry>,
    devices: Arc<Devices>,
}

impl Allocations {
    pub(crate) fn load(config: &NodeConfig, registry: Arc<Registry>, devices: Arc<Devices>) -> Self {
        let pods = config.root_dir.join("pods");
        let allocation = |pod: fs::DirEntry| {
            Some((pod.file_name().into_string().ok()?, crate::state_file::read(&pod.path().join(FILE))?))
        };
        let allocations =
            fs::read_dir(&pods).into_iter().flatten().flatten().filter_map(allocation).collect();
        Self { pods, allocations: Mutex::new(allocations), topology: Topology::of(config), registry, devices }
    }

    /// Locks the allocations and drops those of finished pods.
    async fn current(&self) -> MutexGuard<'_, PodAllocations> {
        let mut allocations = self.allocations.lock().await;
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
        crate::state_file::write(&file, &allocation)
            .map_err(|source| AllocationError::Write { path: file, source })?;
        allocations.insert(uid.to_owned(), allocation);
        Ok(())
    }

    /// Allocates CPUs and devices to a container that is about to start, and adds them to its configuration.
    pub(crate) async fn apply_to_container(
        &self,
        uid: &str,
        (pod, spec, role): (&PodSpec, &Container, Role),
        config: &mut ContainerConfig,
    ) -> Result<(), AllocationError> {
        let asked = |name: String| {
            Some((
                usize::try_from(bytes_of(spec.resources.as_ref()?.limits.as_ref(), &name)?)
                    .ok()
                    .filter(|n| *n > 0)?,
                name,
            ))
        };
        let wanted: Vec<(usize, String)> = self.devices.counts().into_keys().filter_map(asked).collect();
        if wanted.is_empty() && self.topology.is_none() {
            return Ok(());
        }
        let mut allocations = self.current().await;
        let allocation = allocations.entry(uid.to_owned()).or_default();
        let mut held = allocation.containers.get(&spec.name).cloned().unwrap_or_default();
        (held.before, held.beside) = (role.is_init(), role != Role::Init);
        // Containers that never run at the same time reuse resources, as the scheduler assumes.
        allocation
            .containers
            .retain(|_, other| role == Role::Ephemeral || other.beside && (held.beside || other.before));
        let mut allocation = allocation.clone();
        for (count, resource) in wanted {
            if held.devices.contains_key(&resource) {
                continue;
            }
            let plugin = self.devices.plugin(&resource)?;
            let taken: BTreeSet<&String> = all_allocations(&allocations)
                .filter_map(|held| held.devices.get(&resource))
                .flatten()
                .collect();
            let free: Vec<String> = plugin.healthy.iter().filter(|id| !taken.contains(id)).cloned().collect();
            if free.len() < count {
                return Err(AllocationError::DevicesUnavailable {
                    resource,
                    requested: count,
                    available: free.len(),
                });
            }
            held.devices.insert(resource, plugin.choose(free, count).await?);
        }
        if let Some(topology) = &self.topology {
            let taken = taken_cpus(&allocations);
            if held.cpus.is_empty() {
                held.cpus = topology
                    .take(cpus::exclusive(pod, spec), &taken)
                    .ok_or(AllocationError::CpusUnavailable)?;
            }
            config.resources.cpuset_cpus =
                if held.cpus.is_empty() { topology.shared(&taken) } else { CpuSet(held.cpus.clone()) }
                    .to_string();
        }
        if held.cpus.is_empty() && held.devices.is_empty() {
            return Ok(());
        }
        allocation.containers.insert(spec.name.clone(), held.clone());
        self.save(&mut allocations, uid, allocation)?;
        drop(allocations);
        for (resource, ids) in held.devices {
            self.devices.plugin(&resource)?.apply_to_container(ids, config).await?;
        }
        Ok(())
    }

    /// Keeps containers without exclusive CPUs on the shared pool. Runs until it is dropped.
    pub(crate) async fn reconcile_shared_cpus(self: Arc<Self>, runtime: Arc<dyn Runtime>) {
        let Some(topology) = &self.topology else { return };
        let mut applied: BTreeMap<Box<str>, String> = BTreeMap::new();
        loop {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            // List the containers before reading the allocations, so that every running container has its allocation.
            let pods: Vec<_> =
                self.registry.all().iter().map(|pod| (pod.uid.clone(), pod.published().containers)).collect();
            let allocations = self.current().await.clone();
            let (pool, before) =
                (topology.shared(&taken_cpus(&allocations)).to_string(), std::mem::take(&mut applied));
            for (uid, containers) in pods {
                for container in containers {
                    let held = allocations
                        .get(&*uid)
                        .and_then(|allocation| allocation.containers.get(&container.name));
                    let Some((id, _, true)) =
                        container.current.filter(|_| held.is_none_or(|held| held.cpus.is_empty()))
                    else {
                        continue;
                    };
                    let resources =
                        LinuxContainerResources { cpuset_cpus: pool.clone(), ..Default::default() };
                    if before.get(&id) == Some(&pool)
                        || runtime.update_container_resources(&id, resources).await.is_ok()
                    {
                        applied.insert(id, pool.clone());
                    }
                }
            }
        }
    }

    /// Returns the first host ID of a pod's user namespace, allocating a range if necessary.
    pub(crate) async fn users(&self, uid: &str) -> Result<u32, AllocationError> {
        let mut allocations = self.current().await;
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
        let allocation: PodAllocation = crate::state_file::tests::parse(text).unwrap();
        assert_eq!((allocation.users, allocation.containers["c"].cpus.len()), (Some(1_879_048_192), 1));
    }
}
