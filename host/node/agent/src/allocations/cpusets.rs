//! Decides the cpuset of each container without exclusive CPUs, and keeps it current while the container runs.
//!
//! A confined container has its own part of the shared pool. Under the static policy, every other container has the
//! whole pool. Without that policy, other containers have no cpuset.

use super::confined::{self, Confinement, Demand, Pool};
use super::{AllocationError, Allocations, PodAllocations, taken_cpus};
use crate::annotations::{self, CONFINE_CPUS};
use crate::config::cpu_set::CpuSet;
use crate::pod::model::spec_of;
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_container::cri::LinuxContainerResources;
use orlop_types::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

/// Iterates over the confined containers, with their pod's UID and their name.
fn confinements(allocations: &PodAllocations) -> impl Iterator<Item = (&String, &String, &Confinement)> {
    allocations.iter().flat_map(|(uid, pod)| pod.confined.iter().map(move |(name, held)| (uid, name, held)))
}

impl Allocations {
    /// Returns the cpuset of a container that is about to start, and has its exclusive CPUs. `None` means no cpuset.
    pub(super) fn starting_cpuset(
        &self,
        uid: &str,
        pod: &Pod,
        name: &str,
    ) -> Result<Option<CpuSet>, AllocationError> {
        let exclusive = self.of_container(uid, name).cpus;
        let is_confined = annotations::is_set(pod, CONFINE_CPUS);
        if !is_confined && self.planner.cpus.is_none() {
            return Ok(None);
        }

        let mut allocations = self.current();
        if is_confined {
            self.release_stopped_containers(&mut allocations, uid, pod, name)?;
            if let Some(demand) = Demand::of(spec_of(pod), name).filter(|_| exclusive.is_empty()) {
                let mut allocation = allocations.get(uid).cloned().unwrap_or_default();
                let placed = self.pool(&allocations)?.place(demand, allocation.confined.get(name));
                allocation.confined.insert(name.to_owned(), placed);
                self.save(&mut allocations, uid, allocation)?;
            }
        }

        if exclusive.is_empty() {
            Ok(shared_cpuset(&allocations, uid, name, self.shared_pool(&allocations).as_ref()))
        } else {
            Ok(Some(CpuSet(exclusive)))
        }
    }

    /// The scheduler counts on init containers and later containers using the same CPUs.
    fn release_stopped_containers(
        &self,
        allocations: &mut PodAllocations,
        uid: &str,
        pod: &Pod,
        starting: &str,
    ) -> Result<(), AllocationError> {
        let Some(mut allocation) = allocations.get(uid).cloned() else { return Ok(()) };
        for stopped in confined::not_running_with(spec_of(pod), starting) {
            allocation.confined.remove(&stopped.name);
        }
        self.save(allocations, uid, allocation)
    }

    /// Returns `None` if the static policy is off.
    fn shared_pool(&self, allocations: &PodAllocations) -> Option<CpuSet> {
        Some(self.planner.cpus.as_ref()?.shared(&taken_cpus(allocations)))
    }

    fn pool(&self, allocations: &PodAllocations) -> Result<Pool<'_>, AllocationError> {
        let usable = self.usable_cpus.read().ok_or(AllocationError::NoCpusetController)?;
        let none = BTreeSet::new();
        let reserved = self.planner.cpus.as_ref().map_or(&none, |topology| &topology.reserved);

        let mut pool = Pool::new(&self.topology, &(&usable - &taken_cpus(allocations)), reserved);
        if pool.is_empty() {
            return Err(AllocationError::CpusUnavailable);
        }
        for (_, _, confinement) in confinements(allocations) {
            pool.add(confinement);
        }
        Ok(pool)
    }

    /// Places the confined containers again, after resizes, exclusive allocations and the end of other containers.
    fn rebalance(&self, allocations: &mut PodAllocations) {
        let mut all: Vec<_> = confinements(allocations)
            .map(|(uid, name, held)| (uid.clone(), name.clone(), held.clone()))
            .collect();
        if all.is_empty() {
            return;
        }
        // Without a pool there is no better place. A container that starts reports the cause.
        let Ok(mut pool) = self.pool(allocations) else { return };

        // The lighter container gives way.
        all.sort_by_key(|(_, _, held)| held.load());
        for (uid, name, before) in all {
            let Some(pod) = self.registry.get(&uid).map(|handle| handle.published().pod) else { continue };
            let demand = Demand::of(spec_of(&pod), &name).unwrap_or(before.demand);
            let placed = pool.place(demand, Some(&before));
            let Some(allocation) = allocations.get_mut(&uid).filter(|_| placed != before) else { continue };

            // A full disk must not keep the container on another's exclusive CPUs, so it moves in any case.
            allocation.confined.insert(name, placed);
            let allocation = allocation.clone();
            if let Err(error) = self.save(allocations, &uid, allocation) {
                tracing::warn!(uid, error = %ErrorChain(&error), "cannot record the new CPUs of a container");
            }
        }
    }

    /// Returns the cpusets that running containers without exclusive CPUs should have, by container ID.
    fn running_cpusets(&self) -> BTreeMap<Box<str>, CpuSet> {
        let mut cpusets = BTreeMap::new();
        if self.planner.cpus.is_none() && confinements(&self.allocations.lock()).next().is_none() {
            return cpusets;
        }

        // List the containers before reading the allocations, so that every running container has its allocation.
        let pods: Vec<_> =
            self.registry.all().iter().map(|pod| (pod.uid.clone(), pod.published().containers)).collect();
        let mut allocations = self.current();
        self.rebalance(&mut allocations);

        let pool = self.shared_pool(&allocations);
        for (uid, containers) in pods {
            for container in containers {
                let held = allocations.get(&*uid).and_then(|pod| pod.containers.get(&container.name));
                if let Some((id, _, true)) = container.current
                    && held.is_none_or(|held| held.cpus.is_empty())
                    && let Some(cpus) = shared_cpuset(&allocations, &uid, &container.name, pool.as_ref())
                {
                    cpusets.insert(id, cpus);
                }
            }
        }
        cpusets
    }

    /// Applies changed cpusets to running containers. Runs until it is dropped.
    pub(crate) async fn reconcile_cpusets(self: Arc<Self>, runtime: Arc<dyn Runtime>) {
        let mut applied = BTreeMap::new();
        loop {
            tokio::time::sleep(RECONCILE_INTERVAL).await;

            let before = std::mem::take(&mut applied);
            for (id, cpus) in self.running_cpusets() {
                let resources =
                    LinuxContainerResources { cpuset_cpus: cpus.to_string(), ..Default::default() };
                if before.get(&id) == Some(&cpus)
                    || runtime.update_container_resources(&id, resources).await.is_ok()
                {
                    applied.insert(id, cpus);
                }
            }
        }
    }
}

/// Returns the CPUs to which a container is confined, or else the shared pool.
fn shared_cpuset(
    allocations: &PodAllocations,
    uid: &str,
    name: &str,
    pool: Option<&CpuSet>,
) -> Option<CpuSet> {
    let confinement = allocations.get(uid).and_then(|pod| pod.confined.get(name));
    confinement.map(|held| CpuSet(held.cpus.clone())).or_else(|| pool.cloned())
}
