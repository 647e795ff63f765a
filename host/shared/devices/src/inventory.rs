//! The published devices, by pool, and the claims that hold them.

mod publishers;

pub use publishers::{is_self_contained, pinned_node};

use crate::api::{AllocationResult, CounterSet, Device, DeviceNodeSelector, Quantities, ResourceSliceSpec};
use orlop_apimachinery::Quantity;
use publishers::{Publishers, SliceCounts};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

/// Identifies a pool.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PoolId {
    pub driver: String,
    pub pool: String,
}

impl fmt::Display for PoolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.driver, self.pool)
    }
}

/// A node's name and labels.
#[derive(Clone, Copy)]
pub struct NodeRef<'a> {
    pub name: &'a str,
    pub label: &'a dyn Fn(&str) -> Option<&'a str>,
}

/// Why no device of a pool can be allocated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PoolProblem {
    /// The driver has not published all slices of the current generation.
    #[error("it has {present} of {expected} ResourceSlices")]
    Incomplete { present: usize, expected: i64 },
    #[error("ResourceSlice {slice} cannot be read: {error}")]
    Unreadable { slice: String, error: String },
    #[error("duplicate device name {0}")]
    DuplicateDevice(String),
    #[error("duplicate counter set name {0}")]
    DuplicateCounterSet(String),
    #[error("counter set {0} not found")]
    UnknownCounterSet(String),
    #[error("counter {counter} not found in counter set {set}")]
    UnknownCounter { set: String, counter: String },
}

/// A claim's use of a device.
#[derive(Clone, Debug)]
pub struct Hold {
    /// `namespace/name`
    pub claim: Arc<str>,
    /// The capacity that it consumes, or `None` if it has the whole device.
    pub share: Option<Quantities>,
    /// Whether the claim is expected to be deallocated, because its pods are gone.
    pub is_leaving: bool,
    /// The only node on which the claim can be used.
    node: Option<Arc<str>>,
}

/// A device with its slice and pool.
#[derive(Clone, Copy)]
pub struct Located<'a> {
    pub pool: &'a Pool,
    pub slice: &'a ResourceSliceSpec,
    pub device: &'a Device,
}

impl<'a> Located<'a> {
    /// Returns `driver/pool/device`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}/{}/{}", self.slice.driver, self.slice.pool.name, self.device.name)
    }

    /// Returns the claims that hold it. Admin access holds nothing.
    #[must_use]
    pub fn holds(&self) -> &'a [Hold] {
        self.pool.holds.get(&self.device.name).map_or(&[], |holds| holds)
    }

    /// Returns its node, unless several nodes can reach it.
    #[must_use]
    pub fn node_name(&self) -> Option<&'a str> {
        let name =
            if self.slice.per_device_node_selection { &self.device.node_name } else { &self.slice.node_name };
        Some(name.as_str()).filter(|name| !name.is_empty())
    }

    pub(crate) fn node_selector(&self) -> Option<&'a DeviceNodeSelector> {
        match self.slice.per_device_node_selection {
            true => self.device.node_selector.as_deref(),
            false => self.slice.node_selector.as_deref(),
        }
    }

    /// Whether a node can use it.
    #[must_use]
    pub fn is_on(&self, node: NodeRef<'_>) -> bool {
        match (self.node_name(), self.node_selector()) {
            (Some(name), _) => name == node.name,
            (None, Some(it)) => it.selector.matches(node.name, node.label),
            (None, None) => self.slice.all_nodes || self.device.all_nodes,
        }
    }
}

/// The slices and holds of a pool. It exists while it has either.
#[derive(Default)]
pub struct Pool {
    slices: BTreeMap<String, ResourceSliceSpec>,
    generation: i64,
    problem: Option<PoolProblem>,
    /// The nodes that its devices name. The empty name stands for devices that name none.
    nodes: BTreeSet<String>,
    /// By device.
    holds: BTreeMap<String, Vec<Hold>>,
}

impl Pool {
    /// Returns why its devices cannot be allocated.
    #[must_use]
    pub const fn problem(&self) -> Option<&PoolProblem> {
        self.problem.as_ref()
    }

    /// Returns the devices of its newest generation, in the order in which they are tried.
    pub fn devices(&self) -> impl Iterator<Item = Located<'_>> {
        self.current().flat_map(move |slice| {
            slice.devices.iter().map(move |device| Located { pool: self, slice, device })
        })
    }

    /// Returns the holds by device name, including those on devices that are no longer published.
    #[must_use]
    pub const fn holds(&self) -> &BTreeMap<String, Vec<Hold>> {
        &self.holds
    }

    fn current(&self) -> impl Iterator<Item = &ResourceSliceSpec> {
        self.slices.values().filter(|slice| slice.pool.generation == self.generation)
    }

    pub(crate) fn counter_sets(&self) -> impl Iterator<Item = &CounterSet> {
        self.current().flat_map(|slice| &slice.shared_counters)
    }

    /// Must be called after its slices have changed. `counts` includes the slices of other publishers.
    fn refresh(&mut self, counts: &SliceCounts) {
        self.generation = self.slices.values().map(|slice| slice.pool.generation).max().unwrap_or(0);
        self.problem = self.check_slices(counts).and_then(|()| self.check_devices()).err();
        let nodes: BTreeSet<&str> = self.devices().map(|it| it.node_name().unwrap_or_default()).collect();
        self.nodes = nodes.into_iter().map(str::to_owned).collect();
    }

    fn check_slices(&self, counts: &SliceCounts) -> Result<(), PoolProblem> {
        let own = self.current().count();
        for (name, slice) in self.slices.iter().filter(|(_, it)| it.pool.generation == self.generation) {
            if let Some(error) = &slice.error {
                return Err(PoolProblem::Unreadable { slice: name.clone(), error: error.clone() });
            }

            // Other publishers can complete a pool, but their surplus slices do not invalidate it.
            let expected = slice.pool.resource_slice_count;
            let present = counts.get(&(self.generation, expected)).map_or(own, |all| own.max(*all));
            if !usize::try_from(expected).is_ok_and(|expected| (own..=present).contains(&expected)) {
                return Err(PoolProblem::Incomplete { present, expected });
            }
        }
        Ok(())
    }

    fn check_devices(&self) -> Result<(), PoolProblem> {
        let mut sets = BTreeMap::new();
        if let Some(set) = self.counter_sets().find(|set| sets.insert(set.name.as_str(), *set).is_some()) {
            return Err(PoolProblem::DuplicateCounterSet(set.name.clone()));
        }
        let mut names = BTreeSet::new();
        for Located { device, .. } in self.devices() {
            if !names.insert(&device.name) {
                return Err(PoolProblem::DuplicateDevice(device.name.clone()));
            }
            if let Some(set) = device.consumes_counters.iter().find(|set| !sets.contains_key(&*set.name)) {
                return Err(PoolProblem::UnknownCounterSet(set.name.clone()));
            }
            for ((set, counter), _) in counters(&device.consumes_counters) {
                if !sets.get(set).is_some_and(|set| set.counters.contains_key(counter)) {
                    return Err(PoolProblem::UnknownCounter {
                        set: set.to_owned(),
                        counter: counter.to_owned(),
                    });
                }
            }
        }
        Ok(())
    }
}

/// Flattens counter sets into amounts by the names of set and counter.
pub(crate) fn counters<'a>(
    sets: impl IntoIterator<Item = &'a CounterSet>,
) -> impl Iterator<Item = ((&'a str, &'a str), Quantity)> {
    sets.into_iter().flat_map(|set| set.counters.iter().map(|(name, it)| ((&*set.name, &**name), it.value)))
}

/// The nodes whose devices or holds have changed.
pub enum Changed {
    /// These nodes.
    Nodes(BTreeSet<String>),
    /// Any node.
    All,
}

/// See the module.
#[derive(Default)]
pub struct Inventory {
    pools: BTreeMap<PoolId, Publishers>,
    pool_of_slice: HashMap<String, PoolId>,
    /// The pools by each of their [`Pool::nodes`].
    by_node: HashMap<String, BTreeSet<PoolId>>,
    changed: BTreeSet<String>,
}

impl Inventory {
    /// Adds, replaces or removes a ResourceSlice.
    pub fn set_slice(&mut self, name: &str, spec: Option<ResourceSliceSpec>) {
        if let Some(id) = self.pool_of_slice.remove(name) {
            self.change_slices(&id, |slices| _ = slices.remove(name));
        }
        if let Some(spec) = spec {
            let id = PoolId { driver: spec.driver.clone(), pool: spec.pool.name.clone() };
            self.change_slices(&id, |slices| _ = slices.insert(name.to_owned(), spec));
            self.pool_of_slice.insert(name.to_owned(), id);
        }
    }

    fn change_slices(&mut self, id: &PoolId, change: impl FnOnce(&mut BTreeMap<String, ResourceSliceSpec>)) {
        let mut pool = self.pools.remove(id).unwrap_or_default();
        for node in pool.nodes().cloned() {
            if self.by_node.get_mut(&node).is_some_and(|pools| pools.remove(id) && pools.is_empty()) {
                self.by_node.remove(&node);
            }
            self.changed.insert(node);
        }
        pool.change_slices(change);
        for node in pool.nodes() {
            self.by_node.entry(node.clone()).or_default().insert(id.clone());
        }
        self.put_back(id.clone(), pool);
    }

    fn put_back(&mut self, id: PoolId, pool: Publishers) {
        self.changed.extend(pool.nodes().cloned());
        if !pool.is_empty() {
            self.pools.insert(id, pool);
        }
    }

    /// Records that a claim holds the devices of an allocation.
    pub fn hold(&mut self, claim: &Arc<str>, allocation: &AllocationResult, is_leaving: bool) {
        let node = allocation.node_selector.as_ref().and_then(|it| pinned_node(&it.json)).map(Arc::from);
        for result in allocation.devices.results.iter().filter(|it| it.admin_access != Some(true)) {
            let id = PoolId { driver: result.driver.clone(), pool: result.pool.clone() };
            let share = result.share_id.as_ref().map(|_| result.consumed_capacity.clone());
            let mut pool = self.pools.remove(&id).unwrap_or_default();
            pool.hold(&result.device, Hold { claim: claim.clone(), share, is_leaving, node: node.clone() });
            self.put_back(id, pool);
        }
    }

    /// Undoes [`Self::hold`].
    pub fn release(&mut self, claim: &str, allocation: &AllocationResult) {
        for result in &allocation.devices.results {
            let id = PoolId { driver: result.driver.clone(), pool: result.pool.clone() };
            let Some(mut pool) = self.pools.remove(&id) else { continue };
            pool.release(&result.device, claim);
            self.put_back(id, pool);
        }
    }

    /// Returns the nodes that were affected since the last call.
    pub fn take_changed(&mut self) -> Changed {
        let nodes = std::mem::take(&mut self.changed);
        if nodes.contains("") { Changed::All } else { Changed::Nodes(nodes) }
    }

    /// Returns all pools. Those of different nodes can have the same ID.
    pub fn pools(&self) -> impl Iterator<Item = (&PoolId, &Pool)> {
        self.pools.iter().flat_map(|(id, publishers)| publishers.pools().map(move |pool| (id, pool)))
    }

    /// Returns the pools that may have devices for a node, sorted.
    pub(crate) fn pools_for(&self, node: &str) -> impl Iterator<Item = (&PoolId, &Pool)> {
        let ids: BTreeSet<&PoolId> =
            [node, ""].into_iter().filter_map(|it| self.by_node.get(it)).flatten().collect();
        let named = ids.into_iter().filter_map(|id| self.pools.get_key_value(id));
        named.flat_map(move |(id, publishers)| publishers.pools_for(node).map(move |pool| (id, pool)))
    }
}
