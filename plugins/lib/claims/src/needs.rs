//! What a pod needs of a node, and results that pods with the same needs share.

use orlop_devices::Demand;
use orlop_devices::api::AllocationResult;
use orlop_sdk::scheduler::Node;
use std::collections::HashMap;
use std::sync::Arc;

/// The number of different needs at which a [`RowCache`] is emptied.
const MAX_CACHED: usize = 64;

/// See the module. It is valid until the tracker changes.
#[derive(Default)]
pub struct Needs {
    /// The allocations that its claims already have.
    pub(crate) allocated: Vec<Arc<AllocationResult>>,
    /// Its other claims.
    pub(crate) open: Vec<(Arc<str>, Arc<Demand>)>,
    /// Whether its claim for extended resources is not allocated either.
    pub(crate) has_open_extended: bool,
    /// The specs of all open claims.
    pub(crate) signature: Vec<Arc<str>>,
}

impl Needs {
    /// Whether a node can use the devices that are already allocated.
    #[must_use]
    pub fn is_available_on(&self, node: &Node<'_>) -> bool {
        let mut selectors = self.allocated.iter().filter_map(|it| it.node_selector.as_ref());
        selectors.all(|it| it.selector.matches(node.name(), |key| node.label(key)))
    }

    /// Whether an open claim has a prioritized list.
    #[must_use]
    pub fn has_alternatives(&self) -> bool {
        self.open.iter().any(|(_, demand)| demand.has_alternatives())
    }
}

/// By slot, a result and the [version](crate::Tracker::version) of the node that it is for.
type Rows<T> = Vec<Option<(u64, T)>>;

/// A result for each node. Every pod with claims is a class of its own, but those from one template share these.
pub struct RowCache<T>(HashMap<Vec<Arc<str>>, Rows<T>>);

impl<T> Default for RowCache<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> RowCache<T> {
    /// Returns the cached results for these needs, with one entry for each slot.
    pub fn rows(&mut self, needs: &Needs, slots: usize) -> &mut [Option<(u64, T)>] {
        if self.0.len() >= MAX_CACHED && !self.0.contains_key(&needs.signature) {
            self.0.clear();
        }
        let rows = self.0.entry(needs.signature.clone()).or_default();
        rows.resize_with(slots, || None);
        rows
    }
}
