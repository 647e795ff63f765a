//! The static CPU manager policy, which gives containers exclusive CPUs.

use crate::config::NodeConfig;
use crate::config::cpu_set::{CpuSet, read};
use crate::qos::{QosClass, class_of};
use crate::quantity::cpu_millis;
use orlop_types::core::v1::{Container, PodSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// Returns the number of exclusive CPUs for a container: its whole-number CPU limit in a Guaranteed pod, otherwise 0.
pub(crate) fn exclusive(pod: &PodSpec, container: &Container) -> usize {
    let millis = cpu_millis(container.resources.as_ref().and_then(|r| r.limits.as_ref())).unwrap_or(0);
    let is_entitled = class_of(pod) == QosClass::Guaranteed && pod.resources.is_none() && millis % 1000 == 0;
    if is_entitled { usize::try_from(millis / 1000).unwrap_or(0) } else { 0 }
}

pub(super) struct Topology {
    /// The NUMA node and core of each CPU.
    pub(super) places: BTreeMap<u16, (u16, u16)>,
    pub(super) reserved: BTreeSet<u16>,
}

impl Topology {
    /// Reads the online CPUs, and reserves none.
    pub(super) fn read() -> Self {
        let nodes = read("/sys/devices/system/node/online").0;
        let place = |cpu: u16| {
            let node = nodes.iter().find(|node| {
                fs::exists(format!("/sys/devices/system/cpu/cpu{cpu}/node{node}")).unwrap_or(false)
            });
            let core = read(&format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list"))
                .0
                .pop_first();
            (cpu, (node.copied().unwrap_or(0), core.unwrap_or(cpu)))
        };
        Self { places: CpuSet::online().0.into_iter().map(place).collect(), reserved: BTreeSet::new() }
    }

    /// Returns `None` if the static policy is off.
    pub(super) fn of(config: &NodeConfig) -> Option<Self> {
        let mut this = Self { reserved: config.static_cpus.clone()?.0, ..Self::read() };
        if this.reserved.is_empty() {
            let count = usize::try_from(config.reserved_cpu_millis).unwrap_or(0).div_ceil(1000).max(1);
            this.reserved = this.take(count.min(this.places.len()), &BTreeSet::new())?;
        }
        Some(this)
    }

    /// Returns the shared pool, on which all other containers run.
    pub(super) fn shared(&self, taken: &BTreeSet<u16>) -> CpuSet {
        CpuSet(self.places.keys().filter(|cpu| !taken.contains(cpu)).copied().collect())
    }

    /// Iterates over the CPUs that can be allocated exclusively, each with its NUMA node.
    pub(super) fn allocatable(&self) -> impl Iterator<Item = (u16, u16)> {
        self.places
            .iter()
            .filter(|(cpu, _)| !self.reserved.contains(cpu))
            .map(|(cpu, (node, _))| (*cpu, *node))
    }

    /// Like [`Self::take`], from the given CPUs only.
    pub(super) fn take_from(&self, count: usize, candidates: &[u16]) -> Option<BTreeSet<u16>> {
        self.take(count, &self.places.keys().filter(|cpu| !candidates.contains(cpu)).copied().collect())
    }

    /// Picks `count` free CPUs from as few NUMA nodes and cores as possible, preferring the fullest ones that suffice.
    pub(super) fn take(&self, count: usize, taken: &BTreeSet<u16>) -> Option<BTreeSet<u16>> {
        let mut free: Vec<u16> = self.shared(taken).0.difference(&self.reserved).copied().collect();
        let (mut chosen, mut node) = (BTreeSet::new(), Vec::new());
        while let lacking @ 1.. = count - chosen.len() {
            // Use up one NUMA node before moving to the next.
            if node.is_empty() {
                node = best(&free, lacking, |cpu| self.places[&cpu].0)?;
                free.retain(|cpu| !node.contains(cpu));
            }
            chosen.extend(best(&node, lacking, |cpu| self.places[&cpu].1)?.into_iter().take(lacking));
            node.retain(|cpu| !chosen.contains(cpu));
        }
        Some(chosen)
    }
}

/// Returns the smallest group that has enough CPUs, or else the largest group.
fn best(cpus: &[u16], count: usize, group: impl Fn(u16) -> u16) -> Option<Vec<u16>> {
    let mut groups: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
    cpus.iter().for_each(|cpu| groups.entry(group(*cpu)).or_default().push(*cpu));
    groups.into_values().min_by_key(|group| (group.len() < count, group.len().abs_diff(count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_get_whole_cores_of_one_node() {
        // Two NUMA nodes with two cores each. The threads of a core are n and n + 4.
        let machine = Topology {
            places: (0..8).map(|cpu| (cpu, (cpu % 4 / 2, cpu % 4))).collect(),
            reserved: [0].into(),
        };
        let take = |count, taken: &str| {
            machine.take(count, &taken.parse::<CpuSet>().unwrap().0).map(|cpus| CpuSet(cpus).to_string())
        };
        for (count, taken, wanted) in
            [(1, "0", "4"), (2, "0", "1,5"), (4, "0", "2,3,6,7"), (5, "0", "2,3,4,6,7"), (3, "1", "2,3,6")]
        {
            assert_eq!(take(count, taken).unwrap(), wanted);
        }
        assert_eq!(take(5, "1-3"), None);
    }
}
