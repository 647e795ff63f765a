//! Keeps apart the pools that different nodes publish under one name.
//!
//! A node chooses the pool names of its ResourceSlices freely, but can only write slices with its own `spec.nodeName`.
//! That field therefore identifies the *publisher*. It is empty for slices that no node can write.

use super::{Hold, Pool};
use crate::api::{ResourcePool, ResourceSliceSpec};
use serde_json::Value;
use std::collections::BTreeMap;

/// Whether one publisher's slices are a whole pool. The slices of other publishers then have no effect on it.
pub fn is_self_contained<'a>(slices: impl Iterator<Item = &'a ResourcePool> + Clone) -> bool {
    slices.clone().max_by_key(|pool| pool.generation).is_some_and(|newest| {
        let present = slices.filter(|pool| pool.generation == newest.generation).count();
        usize::try_from(newest.resource_slice_count).is_ok_and(|expected| present >= expected)
    })
}

/// Returns the node that the `nodeSelector` of an allocation names, if it allows no other.
#[must_use]
pub fn pinned_node(selector: &Value) -> Option<&str> {
    let [term] = selector["nodeSelectorTerms"].as_array()?.as_slice() else { return None };
    let mut fields = term["matchFields"].as_array()?.iter();
    let by_name = fields.find(|field| field["key"] == "metadata.name" && field["operator"] == "In")?;
    let [node] = by_name["values"].as_array()?.as_slice() else { return None };
    node.as_str()
}

impl Hold {
    /// Whether the device that it names can be one of this publisher.
    fn concerns(&self, publisher: &str) -> bool {
        publisher.is_empty() || self.node.as_deref().is_none_or(|node| node == publisher)
    }
}

/// All slices and holds with one driver and pool name.
#[derive(Default)]
pub(super) struct Publishers {
    /// The self-contained pools with their publishers. There is usually one.
    separate: Vec<(String, Pool)>,
    /// The other slices, whose pool is incomplete or spans several nodes, and all holds.
    joint: Pool,
}

impl Publishers {
    pub(super) fn is_empty(&self) -> bool {
        self.separate.is_empty() && self.joint.slices.is_empty() && self.joint.holds.is_empty()
    }

    pub(super) fn pools(&self) -> impl Iterator<Item = &Pool> {
        let has_joint = self.separate.is_empty() || !self.joint.slices.is_empty();
        self.separate.iter().map(|(_, pool)| pool).chain(has_joint.then_some(&self.joint))
    }

    /// Returns the pools that may have devices for a node.
    pub(super) fn pools_for(&self, node: &str) -> impl Iterator<Item = &Pool> {
        self.pools().filter(move |pool| pool.nodes.contains(node) || pool.nodes.contains(""))
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.pools().flat_map(|pool| &pool.nodes)
    }

    pub(super) fn change_slices(&mut self, change: impl FnOnce(&mut BTreeMap<String, ResourceSliceSpec>)) {
        let mut slices = std::mem::take(&mut self.joint.slices);
        slices.extend(self.separate.drain(..).flat_map(|(_, pool)| pool.slices));
        change(&mut slices);

        let mut by_publisher: BTreeMap<String, Pool> = BTreeMap::new();
        for (name, slice) in slices {
            by_publisher.entry(slice.node_name.clone()).or_default().slices.insert(name, slice);
        }

        for (publisher, mut pool) in by_publisher {
            if !is_self_contained(pool.slices.values().map(|slice| &slice.pool)) {
                self.joint.slices.extend(pool.slices);
                continue;
            }
            for (device, holds) in &self.joint.holds {
                for hold in holds.iter().filter(|hold| hold.concerns(&publisher)) {
                    pool.holds.entry(device.clone()).or_default().push(hold.clone());
                }
            }
            pool.refresh();
            self.separate.push((publisher, pool));
        }
        self.joint.refresh();
    }

    pub(super) fn hold(&mut self, device: &str, hold: Hold) {
        for (_, pool) in self.separate.iter_mut().filter(|(publisher, _)| hold.concerns(publisher)) {
            pool.holds.entry(device.to_owned()).or_default().push(hold.clone());
        }
        self.joint.holds.entry(device.to_owned()).or_default().push(hold);
    }

    pub(super) fn release(&mut self, device: &str, claim: &str) {
        for pool in self.separate.iter_mut().map(|(_, pool)| pool).chain([&mut self.joint]) {
            let Some(holds) = pool.holds.get_mut(device) else { continue };
            holds.retain(|hold| *hold.claim != *claim);
            if holds.is_empty() {
                pool.holds.remove(device);
            }
        }
    }
}
