//! What pods hold that no other pod may have at the same time: ranges of users, processors, devices.
//!
//! Each pod's share is a file in its folder, so that it outlives the agent and goes with the pod.

pub(crate) mod cpus;

use crate::config::NodeConfig;
use crate::pod::actions::Shared;
use crate::pod::model::Role;
use crate::pods::Registry;
use crate::quantity::bytes_of;
use cpus::{CpuSet, Topology};
use k8s_openapi::api::core::v1::{Container, PodSpec};
use orlop_container::cri::{ContainerConfig, LinuxContainerResources, USERS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use tokio::sync::{Mutex, MutexGuard};

const FILE: &str = "allocations.json";
/// Ids for user namespaces: above those of `/etc/subuid` and of systemd's containers, below systemd's foreign ones.
const USER_IDS: std::ops::Range<u32> = 0x7000_0000..0x7ffe_0000;

/// Of one pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Share {
    users: Option<u32>,
    containers: BTreeMap<String, Held>,
}

/// Of one container, over its restarts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Held {
    /// Whether it runs before the main containers, and whether beside them. A sidecar does both.
    before: bool,
    beside: bool,
    cpus: BTreeSet<u16>,
    /// By resource.
    devices: BTreeMap<String, Vec<String>>,
}

fn all_held(shares: &Shares) -> impl Iterator<Item = &Held> {
    shares.values().flat_map(|share| share.containers.values())
}

fn taken_cpus(shares: &Shares) -> BTreeSet<u16> {
    all_held(shares).flat_map(|held| &held.cpus).copied().collect()
}

/// By the uids of pods.
type Shares = BTreeMap<String, Share>;

/// See the module.
pub(crate) struct Allocations {
    pods: PathBuf,
    shares: Mutex<Shares>,
    topology: Option<Topology>,
}

impl Allocations {
    pub(crate) fn load(config: &NodeConfig) -> Self {
        let pods = config.root_dir.join("pods");
        let share = |pod: fs::DirEntry| {
            Some((pod.file_name().into_string().ok()?, crate::notes::read(&pod.path().join(FILE))?))
        };
        let shares = fs::read_dir(&pods).into_iter().flatten().flatten().filter_map(share).collect();
        Self { pods, shares: Mutex::new(shares), topology: Topology::of(config) }
    }

    /// Without those of pods that have ended.
    async fn current(&self, registry: &Registry) -> MutexGuard<'_, Shares> {
        let mut shares = self.shares.lock().await;
        shares.retain(|uid, _| {
            registry.get(uid).map_or_else(|| self.pods.join(uid).exists(), |pod| !pod.published.borrow().over)
        });
        shares
    }

    fn keep(&self, shares: &mut Shares, uid: &str, share: Share) -> Result<(), String> {
        let file = self.pods.join(uid).join(FILE);
        crate::notes::write(&file, &share).map_err(|e| format!("cannot write {}: {e}", file.display()))?;
        shares.insert(uid.to_owned(), share);
        Ok(())
    }

    /// Gives a container that is about to start its processors and devices.
    pub(crate) async fn equip(
        &self,
        node: &Shared,
        uid: &str,
        (pod, spec, role): (&PodSpec, &Container, Role),
        config: &mut ContainerConfig,
    ) -> Result<(), String> {
        let asked = |name: String| {
            Some((
                usize::try_from(bytes_of(spec.resources.as_ref()?.limits.as_ref(), &name)?)
                    .ok()
                    .filter(|n| *n > 0)?,
                name,
            ))
        };
        let wanted: Vec<(usize, String)> = node.devices.counts().into_keys().filter_map(asked).collect();
        if wanted.is_empty() && self.topology.is_none() {
            return Ok(());
        }
        let mut shares = self.current(&node.registry).await;
        let share = shares.entry(uid.to_owned()).or_default();
        let mut held = share.containers.get(&spec.name).cloned().unwrap_or_default();
        (held.before, held.beside) = (role.is_init(), role != Role::Init);
        // What never runs at the same time takes turns, as the scheduler reckons.
        share
            .containers
            .retain(|_, other| role == Role::Ephemeral || other.beside && (held.beside || other.before));
        let mut share = share.clone();
        for (count, resource) in wanted {
            if held.devices.contains_key(&resource) {
                continue;
            }
            let plugin = node.devices.plugin(&resource)?;
            let taken: BTreeSet<&String> =
                all_held(&shares).filter_map(|held| held.devices.get(&resource)).flatten().collect();
            let free: Vec<String> = plugin.healthy.iter().filter(|id| !taken.contains(id)).cloned().collect();
            if free.len() < count {
                return Err(format!(
                    "requested number of devices unavailable for {resource}. Requested: {count}, Available: {}",
                    free.len()
                ));
            }
            held.devices.insert(resource, plugin.choose(free, count).await?);
        }
        if let Some(topology) = &self.topology {
            let taken = taken_cpus(&shares);
            if held.cpus.is_empty() {
                held.cpus = topology
                    .take(cpus::exclusive(pod, spec), &taken)
                    .ok_or("not enough cpus available to satisfy request")?;
            }
            config.resources.cpuset_cpus =
                if held.cpus.is_empty() { topology.shared(&taken) } else { CpuSet(held.cpus.clone()) }
                    .to_string();
        }
        if held.cpus.is_empty() && held.devices.is_empty() {
            return Ok(());
        }
        share.containers.insert(spec.name.clone(), held.clone());
        self.keep(&mut shares, uid, share)?;
        drop(shares);
        for (resource, ids) in held.devices {
            node.devices.plugin(&resource)?.equip(ids, config).await?;
        }
        Ok(())
    }

    /// Keeps containers without processors of their own on those that are nobody's, until it is dropped.
    pub(crate) async fn keep_apart(&self, node: &Shared) {
        let Some(topology) = &self.topology else { return };
        let mut applied: BTreeMap<Box<str>, String> = BTreeMap::new();
        loop {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            // Before the shares are read: a container that runs has its own by then.
            let pods: Vec<_> =
                node.registry.all().iter().map(|pod| (pod.uid.clone(), pod.published().containers)).collect();
            let shares = self.current(&node.registry).await.clone();
            let (pool, before) =
                (topology.shared(&taken_cpus(&shares)).to_string(), std::mem::take(&mut applied));
            for (uid, containers) in pods {
                for container in containers {
                    let held = shares.get(&*uid).and_then(|share| share.containers.get(&container.name));
                    let Some((id, _, true)) =
                        container.current.filter(|_| held.is_none_or(|held| held.cpus.is_empty()))
                    else {
                        continue;
                    };
                    let resources =
                        LinuxContainerResources { cpuset_cpus: pool.clone(), ..Default::default() };
                    if before.get(&id) == Some(&pool)
                        || node.runtime.update_container_resources(&id, resources).await.is_ok()
                    {
                        applied.insert(id, pool.clone());
                    }
                }
            }
        }
    }

    /// The first id of a pod's user namespace.
    pub(crate) async fn users(&self, registry: &Registry, uid: &str) -> Result<u32, String> {
        let mut shares = self.current(registry).await;
        let mut share = shares.get(uid).cloned().unwrap_or_default();
        let taken: BTreeSet<u32> = shares.values().filter_map(|share| share.users).collect();
        let free = USER_IDS.step_by(USERS as usize).find(|first| !taken.contains(first));
        let first = share.users.or(free).ok_or("all ranges for user namespaces are taken")?;
        share.users = Some(first);
        self.keep(&mut shares, uid, share).map(|()| first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let text = r#"{"users":1879048192,"containers":{"c":{"before":false,"beside":true,"cpus":[2],"devices":{"a.b/c":["0"]}}}}"#;
        let share: Share = crate::notes::tests::parse(text).unwrap();
        assert_eq!((share.users, share.containers["c"].cpus.len()), (Some(1_879_048_192), 1));
    }
}
