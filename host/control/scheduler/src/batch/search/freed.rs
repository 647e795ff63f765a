//! What becomes free on each node before a reservation begins.
//!
//! A reservation prefers that capacity to capacity that is idle now, which then stays open to jobs of any length.

use crate::batch::resources::scarcest;
use crate::table::Slot;
use orlop_apimachinery::protocol::planner::Amounts;
use std::collections::{BTreeMap, BTreeSet};

/// See the module.
#[derive(Default)]
pub(in crate::batch) struct Freed {
    amounts: BTreeMap<Slot, Amounts>,
    /// The nodes among these on which the last plan had no reservation.
    unreserved: Vec<Slot>,
}

impl Freed {
    /// `pods` are the nodes and requests of the pods that end. `reserved` are the nodes of the last plan's reservations.
    pub(in crate::batch) fn new<'a>(
        pods: impl Iterator<Item = (Slot, &'a Amounts)>,
        reserved: &BTreeSet<Slot>,
    ) -> Self {
        let mut amounts: BTreeMap<Slot, Amounts> = BTreeMap::new();
        for (slot, requests) in pods {
            *amounts.entry(slot).or_default() += requests;
        }

        let unreserved = amounts.keys().copied().filter(|slot| !reserved.contains(slot)).collect();
        Self { amounts, unreserved }
    }

    /// Takes a pod's requests from a node if `sign` is 1, and gives them back if it is -1.
    pub(super) fn shift(&mut self, slot: Slot, requests: &Amounts, sign: i64) {
        match self.amounts.get_mut(&slot) {
            Some(amounts) if sign > 0 => *amounts -= requests,
            Some(amounts) => *amounts += requests,
            None => {}
        }
    }

    /// Returns the open nodes on which a pod takes the least idle capacity, unless `previous` is as good.
    ///
    /// A pod leaves its previous node only for an unreserved one, so that it cannot delay a reservation that is renewed later.
    pub(super) fn better_nodes(
        &self,
        requests: &Amounts,
        previous: Option<Slot>,
        is_open: impl Fn(Slot) -> bool,
    ) -> Vec<Slot> {
        let Some((resource, needed)) = scarcest(requests) else { return Vec::new() };
        let covered =
            |slot: Slot| self.amounts.get(&slot).map_or(0, |freed| freed.get(resource).clamp(0, needed));
        let to_beat = previous.map_or(0, covered);
        if to_beat == needed {
            return Vec::new();
        }

        let mut nodes = match previous {
            Some(_) => self.unreserved.clone(),
            None => self.amounts.keys().copied().collect(),
        };
        nodes.retain(|slot| covered(*slot) > to_beat && is_open(*slot));
        let most = nodes.iter().map(|slot| covered(*slot)).max();
        nodes.retain(|slot| Some(covered(*slot)) == most);
        nodes
    }
}
