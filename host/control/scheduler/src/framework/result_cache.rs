//! Access to the results that the host has cached for a plugin.

use std::sync::Arc;

/// A plugin's cached results. Each depends only on one pod, one node and the watched objects.
pub trait ResultCache {
    /// Returns the filter's results if all of them are cached. `pod` is as for `prepare`, and the mirror must be current.
    fn recall(&mut self, pod: &Arc<[u8]>, rows: &[u32]) -> Option<Recalled>;
}

/// A filter's cached results for some rows.
pub struct Recalled {
    /// Which rows fit, as a packed bit set by position.
    pub mask: Vec<u64>,
    /// Whether the results could differ with other pods on the nodes.
    pub reads_placed_pods: bool,
}
