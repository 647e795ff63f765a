//! Keeps apart the pools that different nodes publish under one name.
//!
//! A node chooses the pool names of its ResourceSlices freely, but can only write slices with its own `spec.nodeName`.
//! That field therefore identifies the *publisher*. It is empty for slices that no node can write.
//!
//! A pool can also span nodes. Each publisher's part is then checked on its own, and the others only count towards its
//! `resourceSliceCount`. The exception are parts that depend on each other for their counter sets.

use super::{Hold, Pool, PoolProblem};
use crate::api::{ResourcePool, ResourceSliceSpec};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The number of slices with each `generation` and `resourceSliceCount`.
pub(super) type SliceCounts = BTreeMap<(i64, i64), usize>;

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

impl Pool {
    /// Whether one publisher's slices can be used without those of others.
    fn is_independent(&self) -> bool {
        let pools = self.slices.values().map(|slice| &slice.pool);
        let generation = pools.clone().map(|pool| pool.generation).max();
        let newest = self.slices.values().filter(|slice| Some(slice.pool.generation) == generation);

        let defined = newest.clone().flat_map(|slice| &slice.shared_counters);
        let consumed = newest.flat_map(|slice| &slice.devices).flat_map(|device| &device.consumes_counters);
        let defined: BTreeSet<_> = defined.map(|set| &set.name).collect();
        is_self_contained(pools) || defined == consumed.map(|set| &set.name).collect()
    }
}

/// Adds a hold to the pools of the publishers to which its device can belong.
fn add_hold(pools: &mut [(String, Pool)], device: &str, hold: &Hold) {
    let add = |pool: &mut Pool| pool.holds.entry(device.to_owned()).or_default().push(hold.clone());
    let Some(node) = hold.node.as_deref() else { return pools.iter_mut().for_each(|(_, pool)| add(pool)) };

    for publisher in BTreeSet::from(["", node]) {
        if let Ok(at) = pools.binary_search_by(|(name, _)| name.as_str().cmp(publisher)) {
            add(&mut pools[at].1);
        }
    }
}

/// All slices and holds with one driver and pool name.
#[derive(Default)]
pub(super) struct Publishers {
    /// The independent pools with their publishers, sorted. There is usually one.
    separate: Vec<(String, Pool)>,
    /// The other slices, and all holds.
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

        let mut counts = SliceCounts::new();
        let mut by_publisher: BTreeMap<String, Pool> = BTreeMap::new();
        for (name, slice) in slices {
            *counts.entry((slice.pool.generation, slice.pool.resource_slice_count)).or_default() += 1;
            by_publisher.entry(slice.node_name.clone()).or_default().slices.insert(name, slice);
        }

        for (publisher, mut pool) in by_publisher {
            if pool.is_independent() {
                pool.refresh(&counts);
                self.separate.push((publisher, pool));
            } else {
                self.joint.slices.extend(pool.slices);
            }
        }
        self.joint.refresh(&counts);
        self.reject_namesakes();

        for (device, holds) in &self.joint.holds {
            for hold in holds {
                add_hold(&mut self.separate, device, hold);
            }
        }
    }

    /// Keeps nodes from offering a device under the name of one that no node has published. An allocation would not
    /// tell them apart, and would hold both.
    fn reject_namesakes(&mut self) {
        let [(publisher, common), nodes @ ..] = self.separate.as_mut_slice() else { return };
        if !publisher.is_empty() || nodes.is_empty() {
            return;
        }

        let names: BTreeSet<_> = common.devices().map(|it| &it.device.name).collect();
        for (_, pool) in nodes {
            let namesake =
                pool.devices().map(|it| &it.device.name).find(|name| names.contains(name)).cloned();
            if let Some(name) = namesake {
                pool.problem = Some(PoolProblem::DuplicateDevice(name));
            }
        }
    }

    pub(super) fn hold(&mut self, device: &str, hold: Hold) {
        add_hold(&mut self.separate, device, &hold);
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
