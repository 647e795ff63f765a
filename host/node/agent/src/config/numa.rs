//! The settings of the topology manager and the memory manager.

use super::NodeConfig;
use super::cpu_set::{CpuSet, read};
use crate::eviction::thresholds::Signal;
use crate::host_facts;
use std::collections::{BTreeMap, BTreeSet};

/// Every set of NUMA nodes is considered for a container.
const MAX_NUMA_NODES: usize = 12;

/// What the topology manager does about a container's CPUs, memory and devices.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopologyPolicy {
    /// They are allocated independently.
    #[default]
    None,
    /// They come from as few NUMA nodes as are possible now.
    BestEffort,
    /// The pod is rejected if they need more NUMA nodes than on an idle host.
    Restricted,
    /// The pod is rejected if they need more than one NUMA node.
    SingleNumaNode,
}

/// What is aligned as a unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopologyScope {
    /// Each container.
    #[default]
    Container,
    /// All containers of a pod.
    Pod,
}

/// The NUMA settings of a node.
#[derive(Clone, Debug, Default)]
pub struct Numa {
    /// `topologyManagerPolicy`
    pub policy: TopologyPolicy,
    /// `topologyManagerScope`
    pub scope: TopologyScope,
    /// Enables the static memory policy, with the bytes that are reserved for the host on each NUMA node.
    pub static_memory: Option<BTreeMap<u16, i64>>,
}

/// The settings do not suit the host.
#[derive(Debug, thiserror::Error)]
pub enum InvalidNuma {
    /// The search would take too long.
    #[error(
        "the topology and memory managers support at most {MAX_NUMA_NODES} NUMA nodes, but this host has {0}"
    )]
    TooManyNodes(usize),
    /// A reservation names a node that does not exist.
    #[error("--reserved-memory: this host only has the NUMA nodes {0}")]
    UnknownNode(CpuSet),
    /// The scheduler and the memory manager would disagree about the allocatable memory.
    #[error(
        "--reserved-memory must add up to {expected} bytes, the memory of --system-reserved and --eviction-hard, not to {found}"
    )]
    ReservedMemory {
        /// The memory that is not allocatable.
        expected: i64,
        /// The sum of the reservations.
        found: i64,
    },
}

/// Returns the NUMA nodes that have CPUs or memory. A kernel without NUMA support has node 0.
pub(crate) fn nodes() -> BTreeSet<u16> {
    let [cpus, memory] =
        ["has_cpu", "has_memory"].map(|list| read(&format!("/sys/devices/system/node/{list}")).0);
    Some(&cpus | &memory).filter(|all| !all.is_empty()).unwrap_or_else(|| [0].into())
}

impl Numa {
    pub(crate) fn is_enabled(&self) -> bool {
        self.policy != TopologyPolicy::None || self.static_memory.is_some()
    }

    /// Checks the settings against the host and the node's other reservations.
    ///
    /// # Errors
    /// The first mismatch.
    pub fn validate(&self, config: &NodeConfig) -> Result<(), InvalidNuma> {
        let nodes = nodes();
        if self.is_enabled() && nodes.len() > MAX_NUMA_NODES {
            return Err(InvalidNuma::TooManyNodes(nodes.len()));
        }
        let Some(reserved) = &self.static_memory else { return Ok(()) };
        if reserved.keys().any(|node| !nodes.contains(node)) {
            return Err(InvalidNuma::UnknownNode(CpuSet(nodes)));
        }
        let threshold =
            config.eviction.hard_threshold(Signal::Memory, host_facts::capacity(config.nodefs()).memory);
        let expected = config.reserved_memory_bytes.saturating_add(threshold);
        let found = reserved.values().copied().fold(0, i64::saturating_add);
        if found == expected { Ok(()) } else { Err(InvalidNuma::ReservedMemory { expected, found }) }
    }
}
