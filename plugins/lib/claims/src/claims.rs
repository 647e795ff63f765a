//! The state of each claim, from which its holds in the inventory follow.

use orlop_devices::Inventory;
use orlop_devices::api::{AllocationResult, ResourceClaim};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// A ResourceClaim as the API server has it.
pub struct Claim {
    pub object: ResourceClaim,
    /// As JSON.
    pub spec: Arc<str>,
}

/// An allocation that the API server does not report yet.
pub(crate) struct Assumed {
    pub(crate) allocation: Arc<AllocationResult>,
    /// The leaving claims that must be deallocated before it can be stored.
    pub(crate) predecessors: BTreeSet<Arc<str>>,
    /// Whether a pod was reserved with it. Otherwise it is only an estimate.
    pub(crate) is_final: bool,
}

#[derive(Default)]
pub(crate) struct Entry {
    pub(crate) claim: Option<Claim>,
    /// The number of pods in the mirror that refer to it.
    pub(crate) users: u32,
    /// The pods between `reserve` and the end of their binding.
    pub(crate) placements: BTreeSet<u64>,
    pub(crate) assumed: Option<Assumed>,
    /// Whether a pod has waited for its deallocation without success. It may belong to a pod of another scheduler.
    pub(crate) is_staying: bool,
    /// What the inventory has: the allocation, and whether it is leaving.
    held: Option<(Arc<AllocationResult>, bool)>,
}

impl Entry {
    pub(crate) fn stored(&self) -> Option<&Arc<AllocationResult>> {
        self.claim.as_ref()?.object.status.allocation.as_ref()
    }

    pub(crate) fn allocation(&self) -> Option<&Arc<AllocationResult>> {
        self.stored().or(self.assumed.as_ref().map(|assumed| &assumed.allocation))
    }

    pub(crate) fn is_leaving(&self) -> bool {
        // The controller deallocates only these claims.
        let ends_with_pods = |Claim { object, .. }: &Claim| {
            let consumers = &object.status.reserved_for;
            object.is_protected()
                && !consumers.is_empty()
                && consumers.iter().all(|it| it.resource == "pods" && it.api_group.is_empty())
        };
        self.users == 0
            && !self.is_staying
            && (self.assumed.is_some() || self.claim.as_ref().is_some_and(ends_with_pods))
    }
}

/// All claims that exist or that a placed pod refers to.
#[derive(Default)]
pub(crate) struct Claims {
    entries: HashMap<Arc<str>, Entry>,
    pub(crate) inventory: Inventory,
}

impl Claims {
    pub(crate) fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.get(key)
    }

    /// Changes an entry, and updates the inventory.
    pub(crate) fn update(&mut self, key: &Arc<str>, change: impl FnOnce(&mut Entry)) {
        let entry = self.entries.entry(key.clone()).or_default();
        change(entry);
        let is_unused = entry.users == 0 && entry.placements.is_empty();
        if is_unused || entry.stored().is_some() {
            entry.assumed = None;
        }
        entry.is_staying &= entry.users == 0 && entry.stored().is_some();
        let held = entry.allocation().map(|allocation| (allocation.clone(), entry.is_leaving()));
        if held != entry.held {
            entry.held.iter().for_each(|(allocation, _)| self.inventory.release(key, allocation));
            held.iter()
                .for_each(|(allocation, is_leaving)| self.inventory.hold(key, allocation, *is_leaving));
        }
        entry.held = held;
        if is_unused && entry.claim.is_none() {
            self.entries.remove(key);
        }
    }

    /// Forgets all objects, but not the pods and their assumed allocations.
    pub(crate) fn clear_objects(&mut self) {
        self.inventory = Inventory::default();
        for key in self.entries.keys().cloned().collect::<Vec<_>>() {
            self.update(&key, |entry| (entry.claim, entry.held) = (None, None));
        }
    }
}
