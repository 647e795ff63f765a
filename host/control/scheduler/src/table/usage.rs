//! The `usage.*` columns: what nodes were measured to use, and the pods that the measurements do not include.

use super::{Footprint, NodeTable, Slot};
use crate::columns::{self, ColumnSet, S64};
use crate::resources::amount;
use serde_json::Value;

/// The measured resource usage of a whole node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// Milli-CPU.
    pub cpu: i64,
    /// The working set in bytes.
    pub memory: i64,
}

impl NodeUsage {
    /// Reads the `usage` of a NodeMetrics object. Returns `None` unless it has valid quantities for CPU and memory.
    #[must_use]
    pub fn from_value(usage: &Value) -> Option<Self> {
        let of = |resource| amount(resource, usage.get(resource)?).filter(|units| *units >= 0);
        Some(Self { cpu: of("cpu")?, memory: of("memory")? })
    }
}

impl NodeTable {
    /// Sets or clears the measurement of a node. Returns whether a column changed.
    pub fn set_usage(&mut self, slot: Slot, usage: Option<NodeUsage>) -> bool {
        let mut changed = ColumnSet::NONE;
        if self.is_live(slot) {
            self.put_usage(slot, usage, &mut changed);
        }
        self.changes.push(slot, changed);
        changed != ColumnSet::NONE
    }

    pub(super) fn put_usage(&mut self, slot: Slot, usage: Option<NodeUsage>, changed: &mut ColumnSet) {
        let NodeUsage { cpu, memory } = usage.unwrap_or_default();
        self.put_s64(columns::USAGE_CPU, slot, cpu, changed);
        self.put_s64(columns::USAGE_MEMORY, slot, memory, changed);
        self.put_u32(columns::USAGE_KNOWN, slot, usage.is_some().into(), changed);
    }

    /// Whether the node has a measurement.
    #[must_use]
    pub fn is_measured(&self, slot: Slot) -> bool {
        self.u32s.get(columns::USAGE_KNOWN - S64).and_then(|cells| cells.get(slot as usize)) == Some(&1)
    }

    /// Adds a pod to the `usage.unmeasured-*` columns if `sign` is 1, and subtracts it if `sign` is -1.
    pub fn add_unmeasured(&mut self, slot: Slot, pod: &Footprint, sign: i64) {
        let mut changed = ColumnSet::NONE;
        for (index, units) in [
            (columns::UNMEASURED_CPU, pod.nonzero_cpu),
            (columns::UNMEASURED_MEMORY, pod.nonzero_memory),
            (columns::UNMEASURED_PODS, 1),
        ] {
            let value = self.s64(index, slot).wrapping_add(sign.wrapping_mul(units));
            self.put_s64(index, slot, value, &mut changed);
        }
        self.changes.push(slot, changed);
    }
}
