//! The static memory manager policy, which pins the memory of Guaranteed pods to NUMA nodes that have enough of it.

use super::numa::{Hints, NumaSet};
use crate::config::{NodeConfig, numa};
use crate::huge_pages::{self, HugePages};
use crate::qos::{QosClass, class_of};
use crate::quantity::whole;
use orlop_apimachinery::resources::MEMORY;
use orlop_types::core::v1::{Container, PodSpec};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// Bytes of memory and huge pages, by resource name.
pub(crate) type Amounts = BTreeMap<String, i64>;

/// Returns the memory that the policy pins for a container.
pub(crate) fn pinned(pod: &PodSpec, container: &Container) -> Amounts {
    if class_of(pod) != QosClass::Guaranteed || pod.resources.is_some() {
        return Amounts::new();
    }
    let limits = container.resources.iter().flat_map(|resources| &resources.limits).flatten();
    limits
        .filter(|(name, _)| *name == MEMORY || name.starts_with(huge_pages::RESOURCE_PREFIX))
        .filter_map(|(name, amount)| Some((name.clone(), whole(&amount.0)?)))
        .collect()
}

/// Returns the allocatable memory of each NUMA node, or nothing if the policy is off.
pub(super) fn allocatable(config: &NodeConfig) -> BTreeMap<u16, Amounts> {
    let Some(reserved) = &config.numa.static_memory else { return BTreeMap::new() };
    let of_node = |node: u16| {
        let directory = PathBuf::from(format!("/sys/devices/system/node/node{node}"));
        let (info, pages) = match fs::read_to_string(directory.join("meminfo")) {
            Ok(info) => (info, HugePages::read(&directory.join("hugepages"))),
            // The kernel has no NUMA support.
            Err(_) => (fs::read_to_string("/proc/meminfo").unwrap_or_default(), config.huge_pages.clone()),
        };
        let kib = info.split_whitespace().skip_while(|word| *word != "MemTotal:").nth(1);
        let total = kib.and_then(|kib| kib.parse::<i64>().ok()).unwrap_or(0) * 1024;
        let memory = total - pages.total() - reserved.get(&node).unwrap_or(&0);
        (node, pages.resources().chain([(MEMORY.to_owned(), memory.max(0))]).collect())
    };
    numa::nodes().into_iter().map(of_node).collect()
}

/// A request for memory, and the state of the NUMA nodes.
pub(super) struct MemoryRequest<'a> {
    pub(super) wanted: &'a Amounts,
    pub(super) allocatable: &'a BTreeMap<u16, Amounts>,
    /// The memory that is pinned to sets of nodes.
    pub(super) used: Vec<(NumaSet, Amounts)>,
}

impl MemoryRequest<'_> {
    fn capacity(&self, nodes: &NumaSet, resource: &str) -> i64 {
        nodes.iter().filter_map(|node| self.allocatable.get(node)?.get(resource)).sum()
    }
}

impl Hints for MemoryRequest<'_> {
    /// The kernel decides how a container's memory is spread over its nodes. The guarantee therefore holds only if
    /// the sets of any two containers are equal or disjoint.
    fn fits(&self, nodes: &NumaSet) -> bool {
        let overlapping = || self.used.iter().filter(|(set, _)| !set.is_disjoint(nodes));
        overlapping().all(|(set, _)| set == nodes)
            && self.wanted.iter().all(|(resource, bytes)| {
                let used: i64 = overlapping().filter_map(|(_, amounts)| amounts.get(resource)).sum();
                *bytes <= self.capacity(nodes, resource) - used
            })
    }

    fn fits_when_idle(&self, nodes: &NumaSet) -> bool {
        self.wanted.iter().all(|(resource, bytes)| *bytes <= self.capacity(nodes, resource))
    }
}
