//! Chooses the exclusive CPUs, pinned memory and devices for all containers of a pod.

use super::cpus::{self, Topology};
use super::memory::{self, Amounts, MemoryRequest};
use super::numa::{self, Availability, Hints, NumaSet, Unit, UnitRequest};
use super::{AllocationError, ContainerAllocation, PodAllocation};
use crate::config::numa::{Numa, TopologyScope};
use crate::devices::Devices;
use crate::quantity::bytes_of;
use orlop_types::core::v1::{Container, PodSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[cfg(test)]
mod tests;

/// What a container needs and does not have yet.
#[derive(Clone, Default, PartialEq)]
struct Demand {
    cpus: usize,
    devices: BTreeMap<String, usize>,
    memory: Amounts,
}

/// A container of the pod.
pub(super) struct Member {
    pub(super) name: String,
    is_init: bool,
    /// It is a main container or a sidecar.
    keeps_running: bool,
    demand: Demand,
}

impl Member {
    pub(super) fn needs_allocation(&self) -> bool {
        self.demand != Demand::default()
    }
}

/// Returns the largest sum over containers that run at the same time. The items are in the order of their start, and
/// each has an amount and whether the container keeps running.
fn peak<N: Copy + Default + Ord + std::ops::Add<Output = N>>(
    containers: impl Iterator<Item = (N, bool)>,
) -> N {
    let (mut running, mut peak) = (N::default(), N::default());
    for (amount, keeps_running) in containers {
        peak = peak.max(running + amount);
        if keeps_running {
            running = running + amount;
        }
    }
    peak
}

/// Like [`peak`], for each resource.
fn peaks<N>(containers: &[(&BTreeMap<String, N>, bool)]) -> BTreeMap<String, N>
where
    N: Copy + Default + Ord + std::ops::Add<Output = N>,
{
    let names: BTreeSet<&String> = containers.iter().flat_map(|(amounts, _)| amounts.keys()).collect();
    let of = |name| {
        peak(containers.iter().map(|(all, keeps)| (all.get(name).copied().unwrap_or_default(), *keeps)))
    };
    names.into_iter().map(|name| (name.clone(), of(name))).collect()
}

/// The existing allocations, as one container sees them.
struct Holders<'a> {
    other_pods: &'a [PodAllocation],
    /// The containers of its own pod that run at the same time, and those that do not.
    concurrent: Vec<&'a ContainerAllocation>,
    sequential: Vec<&'a ContainerAllocation>,
}

impl Holders<'_> {
    fn availability(&self, holds: impl Fn(&ContainerAllocation) -> bool) -> Availability {
        let others = self.other_pods.iter().flat_map(|pod| pod.containers.values());
        if others.chain(self.concurrent.iter().copied()).any(&holds) {
            Availability::Unavailable
        } else if self.sequential.iter().copied().any(&holds) {
            Availability::Reusable
        } else {
            Availability::Free
        }
    }

    fn memory(&self) -> Vec<(NumaSet, Amounts)> {
        let mut used: Vec<_> =
            self.concurrent.iter().map(|c| (c.memory_nodes.clone(), c.memory.clone())).collect();
        used.extend(self.sequential.iter().map(|c| (c.memory_nodes.clone(), Amounts::new())));
        for pod in self.other_pods {
            let mut all: Vec<_> = pod.containers.values().collect();
            all.sort_by_key(|c| (&c.memory_nodes, c.position));
            for group in all.chunk_by(|a, b| a.memory_nodes == b.memory_nodes) {
                let amounts: Vec<_> = group.iter().map(|c| (&c.memory, c.beside)).collect();
                used.push((group[0].memory_nodes.clone(), peaks(&amounts)));
            }
        }
        used
    }
}

struct Requests<'a> {
    cpus: UnitRequest<u16>,
    devices: Vec<(&'a String, UnitRequest<String>)>,
    memory: Option<MemoryRequest<'a>>,
}

/// The resources of the host, and the policies for them.
pub(super) struct Planner {
    pub(super) numa: Numa,
    /// All sets of NUMA nodes, the smallest first.
    pub(super) sets: Vec<NumaSet>,
    pub(super) cpus: Option<Topology>,
    /// Empty unless the static memory policy is on.
    pub(super) memory: BTreeMap<u16, Amounts>,
    pub(super) devices: Arc<Devices>,
}

impl Planner {
    /// Returns the containers in the order of their start.
    pub(super) fn members(&self, pod: &PodSpec, own: &PodAllocation) -> Vec<Member> {
        let resources = self.devices.counts();
        let member = |container: &Container, is_init: bool| {
            let held = own.containers.get(&container.name).cloned().unwrap_or_default();
            let count = |name: &String| {
                let count = bytes_of(container.resources.as_ref()?.limits.as_ref(), name)?;
                (count > 0 && !held.devices.contains_key(name))
                    .then(|| (name.clone(), u32::try_from(count).unwrap_or(u32::MAX) as usize))
            };
            let mut demand =
                Demand { devices: resources.keys().filter_map(count).collect(), ..Demand::default() };
            if self.cpus.is_some() && held.cpus.is_empty() {
                demand.cpus = cpus::exclusive(pod, container);
            }
            if !self.memory.is_empty() && held.memory.is_empty() {
                demand.memory = memory::pinned(pod, container);
            }
            let keeps_running = !is_init || container.restart_policy.as_deref() == Some("Always");
            Member { name: container.name.clone(), is_init, keeps_running, demand }
        };
        let init = pod.init_containers.iter().flatten().map(|container| member(container, true));
        init.chain(pod.containers.iter().map(|container| member(container, false))).collect()
    }

    /// Adds everything that `members` lack to `own`. Device plugins are asked for their preferences.
    pub(super) async fn plan(
        &self,
        members: &[Member],
        mut own: PodAllocation,
        other_pods: &[PodAllocation],
    ) -> Result<PodAllocation, AllocationError> {
        let of_pod = match self.numa.scope {
            TopologyScope::Pod => self.align_pod(members, &own, other_pods)?,
            TopologyScope::Container => None,
        };
        for (at, member) in members.iter().enumerate().filter(|(_, member)| member.needs_allocation()) {
            let mut holders = Holders { other_pods, concurrent: Vec::new(), sequential: Vec::new() };
            for (index, other) in members.iter().enumerate() {
                let overlaps = members[index.min(at)].keeps_running;
                let list = if overlaps { &mut holders.concurrent } else { &mut holders.sequential };
                list.extend(own.containers.get(&other.name));
            }
            let requests = self.requests(&member.demand, &holders)?;
            let nodes = if of_pod.is_some() { of_pod } else { self.align(&requests)? };
            let held = own.containers.entry(member.name.clone()).or_default();
            (held.before, held.beside, held.position) = (member.is_init, member.keeps_running, at);
            self.take(requests, nodes, held).await?;
        }
        Ok(own)
    }

    fn align_pod(
        &self,
        members: &[Member],
        own: &PodAllocation,
        other_pods: &[PodAllocation],
    ) -> Result<Option<&NumaSet>, AllocationError> {
        let all = || members.iter().map(|member| (&member.demand, member.keeps_running));
        let demand = Demand {
            cpus: peak(all().map(|(demand, keeps)| (demand.cpus, keeps))),
            devices: peaks(&all().map(|(demand, keeps)| (&demand.devices, keeps)).collect::<Vec<_>>()),
            memory: peaks(&all().map(|(demand, keeps)| (&demand.memory, keeps)).collect::<Vec<_>>()),
        };
        let holders =
            Holders { other_pods, concurrent: Vec::new(), sequential: own.containers.values().collect() };
        self.align(&self.requests(&demand, &holders)?)
    }

    /// Fails if the whole host has too few CPUs or devices.
    fn requests<'a>(
        &'a self,
        demand: &'a Demand,
        holders: &Holders<'_>,
    ) -> Result<Requests<'a>, AllocationError> {
        let cpu = |(id, node)| Unit {
            id,
            nodes: [node].into(),
            availability: holders.availability(|c| c.cpus.contains(&id)),
        };
        let cpus = UnitRequest {
            count: demand.cpus,
            units: self.cpus.iter().flat_map(Topology::allocatable).map(cpu).collect(),
        };
        if cpus.available().count() < cpus.count {
            return Err(AllocationError::CpusUnavailable);
        }
        let mut devices = Vec::new();
        for (resource, &count) in &demand.devices {
            let plugin = self.devices.plugin(resource)?;
            let device = |(id, nodes): (&String, &NumaSet)| {
                let holds =
                    |c: &ContainerAllocation| c.devices.get(resource).is_some_and(|ids| ids.contains(id));
                let availability = if plugin.healthy.contains(id) {
                    holders.availability(holds)
                } else {
                    Availability::Unavailable
                };
                Unit { id: id.clone(), nodes: nodes.clone(), availability }
            };
            let request = UnitRequest { count, units: plugin.all.iter().map(device).collect() };
            let available = request.available().count();
            if available < count {
                return Err(AllocationError::DevicesUnavailable {
                    resource: resource.clone(),
                    requested: count,
                    available,
                });
            }
            devices.push((resource, request));
        }
        let memory = (!demand.memory.is_empty()).then(|| MemoryRequest {
            wanted: &demand.memory,
            allocatable: &self.memory,
            used: holders.memory(),
        });
        Ok(Requests { cpus, devices, memory })
    }

    fn align(&self, requests: &Requests<'_>) -> Result<Option<&NumaSet>, AllocationError> {
        let mut hints: Vec<_> = requests.devices.iter().filter_map(|(_, request)| request.hints()).collect();
        hints.extend(requests.cpus.hints());
        hints.extend(requests.memory.as_ref().map(|request| request as &dyn Hints));
        numa::align(self.numa.policy, &self.sets, &hints)
    }

    async fn take(
        &self,
        requests: Requests<'_>,
        nodes: Option<&NumaSet>,
        held: &mut ContainerAllocation,
    ) -> Result<(), AllocationError> {
        if let Some(request) = requests.memory {
            let set = nodes.into_iter().chain(&self.sets).find(|set| request.fits(set));
            held.memory_nodes = set.ok_or(AllocationError::MemoryUnavailable)?.clone();
            held.memory = request.wanted.clone();
        }
        if let Some(topology) = &self.cpus {
            let (required, choices) = requests.cpus.candidates(nodes);
            let rest = topology.take_from(requests.cpus.count - required.len(), &choices);
            held.cpus.extend(required.into_iter().chain(rest.ok_or(AllocationError::CpusUnavailable)?));
        }
        for (resource, request) in requests.devices {
            let (required, choices) = request.candidates(nodes);
            let free = [required.clone(), choices].concat();
            let chosen = self.devices.plugin(resource)?.choose(free, &required, request.count).await?;
            held.devices.insert(resource.clone(), chosen);
        }
        Ok(())
    }
}
