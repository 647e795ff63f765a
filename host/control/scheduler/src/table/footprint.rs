//! The resources that pods occupy on nodes.

use super::{NodeTable, Slot};
use crate::columns::{self, ColumnSet, S64, U32, dictionary};
use crate::table::placed_pods::PlacedPod;
use std::sync::Arc;

/// The resources that one pod occupies on a node, in the table's representation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Milli-CPU.
    pub cpu: i64,
    /// Bytes.
    pub memory: i64,
    /// Bytes.
    pub ephemeral_storage: i64,
    /// Milli-CPU, as scored.
    pub nonzero_cpu: i64,
    /// Bytes, as scored.
    pub nonzero_memory: i64,
    /// The names of extended resources, sorted, with their units.
    pub extended: Box<[(Arc<str>, i64)]>,
    /// Host IPs, each with a protocol and port that are packed as in column `node.host-ports`.
    pub host_ports: Box<[(Arc<str>, u32)]>,
    /// The fields that plugins read once the pod is placed, or `None` if they read none.
    pub placed: Option<Arc<PlacedPod>>,
}

impl Footprint {
    /// Columns and what the pod adds to them.
    pub(crate) const fn amounts(&self) -> [(usize, i64); 6] {
        [
            (columns::REQUESTED_CPU, self.cpu),
            (columns::REQUESTED_MEMORY, self.memory),
            (columns::REQUESTED_EPHEMERAL, self.ephemeral_storage),
            (columns::REQUESTED_PODS, 1),
            (columns::NONZERO_CPU, self.nonzero_cpu),
            (columns::NONZERO_MEMORY, self.nonzero_memory),
        ]
    }

    /// Whether `other` uses less of any resource.
    #[must_use]
    pub fn shrinks_to(&self, other: &Self) -> bool {
        other.cpu < self.cpu
            || other.memory < self.memory
            || other.ephemeral_storage < self.ephemeral_storage
            || self.extended.iter().any(|(name, units)| other.units_of(name) < *units)
    }

    /// Returns the requested units of an extended resource.
    pub(crate) fn units_of(&self, resource: &str) -> i64 {
        let found = self.extended.binary_search_by(|(name, _)| (**name).cmp(resource));
        found.map_or(0, |at| self.extended[at].1)
    }
}

impl NodeTable {
    /// Accounts a pod to the node called `name`, which need not be known. Returns its slot.
    pub fn add_pod(&mut self, name: &str, pod: &Footprint) -> Slot {
        let slot = self.slot_for(name);
        self.account(slot, pod, 1);
        slot
    }

    /// Accounts a pod to a slot.
    pub fn add_pod_at(&mut self, slot: Slot, pod: &Footprint) {
        self.account(slot, pod, 1);
    }

    /// Takes a pod away from a slot.
    pub fn remove_pod(&mut self, slot: Slot, pod: &Footprint) {
        self.account(slot, pod, -1);
        self.free_if_unused(slot);
    }

    /// Hypothetically adds a pod to a live node if `sign` is 1, and removes it if `sign` is -1.
    pub(crate) fn shift(&mut self, slot: Slot, pod: &Footprint, sign: i64, with_usage: bool) {
        self.account(slot, pod, sign);
        if with_usage {
            self.add_unmeasured(slot, pod, sign);
        }
    }

    /// Returns a pod's items of the column `node.host-ports`.
    pub(super) fn packed_host_ports(&self, pod: &Footprint) -> impl Iterator<Item = u64> {
        pod.host_ports.iter().filter_map(|(ip, port)| {
            Some(u64::from(self.number(dictionary::HOST_IPS, ip)?) << u32::BITS | u64::from(*port))
        })
    }

    /// Accounts the TCP ports of a node's ingress controller, on all addresses. Returns whether it has given one up.
    pub(super) fn set_ingress_ports(&mut self, slot: Slot, ports: &[u16], changed: &mut ColumnSet) -> bool {
        let old = self.ingress_ports.remove(&slot).unwrap_or_default();
        if !ports.is_empty() {
            self.ingress_ports.insert(slot, ports.to_vec());
        }
        if old == ports {
            return false;
        }

        let mut cell = self.host_ports(slot).to_vec();
        super::overlay::apply(&mut cell, -1, old.iter().copied().map(u64::from));
        super::overlay::apply(&mut cell, 1, ports.iter().copied().map(u64::from));
        self.put_list(columns::HOST_PORTS, slot, cell.into(), changed);
        old.iter().any(|port| !ports.contains(port))
    }

    fn account(&mut self, slot: Slot, pod: &Footprint, sign: i64) {
        let mut changed = ColumnSet::NONE;
        for (index, units) in pod.amounts() {
            let value = self.s64(index, slot).wrapping_add(sign * units);
            self.put_s64(index, slot, value, &mut changed);
        }
        for (name, units) in &pod.extended {
            self.request(name, slot, sign * units, &mut changed);
        }
        if !pod.host_ports.is_empty() {
            let at = columns::HOST_PORTS - S64 - U32;
            let mut ports =
                self.lists.get(at).and_then(|c| c.get(slot as usize)).map_or_else(Vec::new, |p| p.to_vec());
            super::overlay::apply(&mut ports, sign, self.packed_host_ports(pod));
            self.put_list(columns::HOST_PORTS, slot, ports.into(), &mut changed);
        }
        if let (Some(placed), Some(cell)) = (&pod.placed, self.pods.get_mut(slot as usize)) {
            if sign > 0 {
                cell.push(placed.number());
            } else if let Some(at) = cell.iter().position(|n| *n == placed.number()) {
                cell.swap_remove(at);
            }
            changed = changed.or(ColumnSet::one(columns::PODS));
        }
        self.changes.push(slot, changed);
    }
}
