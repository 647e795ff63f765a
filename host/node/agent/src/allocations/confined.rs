//! Chooses the CPUs of containers that may see only as many as their limit. The code is pure.
//!
//! These CPUs are not exclusive. A CPU's *load* is the sum of its containers' requests, each divided evenly among that
//! container's CPUs. Requests are what the scheduler counts, so a container that requests whole CPUs always finds that
//! many on which no other such container runs. A count of containers would instead let tiny requests claim a CPU.

#[cfg(test)]
mod tests;

use super::cpus::Topology;
use crate::qos;
use orlop_types::core::v1::{Container, PodSpec};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The load of a CPU that is fully requested. Loads are in millionths of a CPU.
const FULL: u64 = 1_000_000;
/// A running container moves only for this much less load, because moving resets the affinity of its processes.
const MIN_GAIN: u64 = FULL / 10;

/// What a container asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Demand {
    /// Its limit, rounded up.
    count: usize,
    request_millis: u64,
}

impl Demand {
    /// Returns `None` if the container has no CPU limit, or is ephemeral.
    pub(super) fn of(pod: &PodSpec, name: &str) -> Option<Self> {
        let mut containers = pod.containers.iter().chain(pod.init_containers.iter().flatten());
        let container = containers.find(|container| container.name == name)?;

        let limit = usize::try_from(qos::container_limits(pod, container).cpu_millis).ok()?;
        let request_millis = qos::container_cpu_request(pod, container).unsigned_abs();
        (limit > 0).then(|| Self { count: limit.div_ceil(1000), request_millis })
    }
}

/// Returns the containers of the pod that cannot be running when the container `name` starts.
pub(super) fn not_running_with<'a>(pod: &'a PodSpec, name: &str) -> Vec<&'a Container> {
    let init = pod.init_containers.as_deref().unwrap_or_default();
    let runs_alone = |container: &&Container| container.restart_policy.as_deref() != Some("Always");

    let (earlier, rest) = match init.iter().position(|container| container.name == name) {
        Some(position) => init.split_at(position),
        None if pod.containers.iter().any(|container| container.name == name) => (init, &[][..]),
        None => return Vec::new(),
    };
    let mut stopped: Vec<_> = earlier.iter().filter(runs_alone).collect();

    // The later ones have run before if the pod starts over.
    if rest.first().filter(runs_alone).is_some() {
        stopped.extend(rest.iter().skip(1).chain(&pod.containers));
    }
    stopped
}

/// The CPUs of one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Confinement {
    pub(super) demand: Demand,
    pub(super) cpus: BTreeSet<u16>,
}

impl Confinement {
    /// The load that it puts on each of its CPUs. It is never 0, so that containers without a request spread too.
    pub(super) fn load(&self) -> u64 {
        let count = self.cpus.len().max(1) as u64;
        (self.demand.request_millis.saturating_mul(1000) / count).clamp(1, FULL)
    }
}

/// The CPUs that confined containers may use, with their loads.
pub(super) struct Pool<'a> {
    topology: &'a Topology,
    loads: BTreeMap<u16, u64>,
}

impl<'a> Pool<'a> {
    /// `topology` must reserve no CPUs. Those in `reserved` are only preferred to a CPU that is fully requested.
    pub(super) fn new(topology: &'a Topology, cpus: &BTreeSet<u16>, reserved: &BTreeSet<u16>) -> Self {
        let load = |cpu: &u16| (*cpu, if reserved.contains(cpu) { FULL - 1 } else { 0 });
        Self {
            topology,
            loads: cpus.iter().filter(|cpu| topology.places.contains_key(cpu)).map(load).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.loads.is_empty()
    }

    pub(super) fn add(&mut self, container: &Confinement) {
        for cpu in &container.cpus {
            self.loads.entry(*cpu).and_modify(|load| *load += container.load());
        }
    }

    fn remove(&mut self, container: &Confinement) {
        for cpu in &container.cpus {
            self.loads.entry(*cpu).and_modify(|load| *load -= container.load());
        }
    }

    /// Returns the CPUs for `demand`, or all if there are too few, and counts them in place of `before`. The container
    /// keeps its CPUs, unless they have left the pool, or are overloaded while others are not.
    pub(super) fn place(&mut self, demand: Demand, before: Option<&Confinement>) -> Confinement {
        let mut kept = Vec::new();
        if let Some(before) = before {
            self.remove(before);
            kept.extend(before.cpus.iter().filter(|cpu| self.loads.contains_key(cpu)));
        }
        kept.sort_by_key(|cpu| self.loads[cpu]);

        let count = demand.count.min(self.loads.len());
        let mut placed = Confinement { demand, cpus: kept.into_iter().take(count).collect() };
        placed.cpus.extend(self.least_loaded(count - placed.cpus.len(), &placed.cpus));
        self.relieve(&mut placed);

        self.add(&placed);
        placed
    }

    /// Exchanges the container's overloaded CPUs for clearly better ones.
    fn relieve(&self, container: &mut Confinement) {
        let own = container.load();
        let mut overloaded: Vec<u16> =
            container.cpus.iter().copied().filter(|cpu| self.loads[cpu] + own > FULL).collect();
        overloaded.sort_by_key(|cpu| self.loads[cpu]);

        for worst in overloaded.into_iter().rev() {
            let best = self.least_loaded(1, &container.cpus).pop_first();
            let Some(best) = best.filter(|best| self.loads[best] + MIN_GAIN <= self.loads[&worst]) else {
                return;
            };
            container.cpus.remove(&worst);
            container.cpus.insert(best);
        }
    }

    /// Returns up to `count` CPUs that are not in `own`. Among those with equal loads, the topology decides.
    fn least_loaded(&self, count: usize, own: &BTreeSet<u16>) -> BTreeSet<u16> {
        let mut chosen = BTreeSet::new();
        if count == 0 {
            return chosen;
        }

        let mut levels: BTreeMap<u64, Vec<u16>> = BTreeMap::new();
        for (cpu, load) in self.loads.iter().filter(|(cpu, _)| !own.contains(cpu)) {
            levels.entry(*load).or_default().push(*cpu);
        }

        for equals in levels.values() {
            let lacking = count - chosen.len();
            if equals.len() >= lacking {
                chosen.extend(self.topology.take_from(lacking, equals).into_iter().flatten());
                break;
            }
            chosen.extend(equals);
        }
        chosen
    }
}
