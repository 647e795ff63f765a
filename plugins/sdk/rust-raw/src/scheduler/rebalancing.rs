//! Types for the `rebalance` hook.

/// The limits on rebalancing. A value out of range is a failure of the plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebalanceSettings {
    /// The time from a change in the cluster to the next pass, and between passes. From 1 to 86,400.
    pub interval_seconds: u32,
    /// How long a pod must have been ready. At most 2,592,000 (30 days).
    pub min_age_seconds: u32,
    /// The maximum number of pods that one pass examines. From 1 to 10,000.
    pub max_pods: u32,
    /// The maximum number of pods that one pass evicts. From 1 to 50.
    pub max_evictions: u32,
    /// Reports each move as an Event instead of evicting the pod.
    pub dry_run: bool,
}

impl Default for RebalanceSettings {
    fn default() -> Self {
        Self { interval_seconds: 60, min_age_seconds: 300, max_pods: 256, max_evictions: 5, dry_run: false }
    }
}

/// A better node for a running pod. Scores are the weighted sums over the profile's score plugins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The slot of the pod's node.
    pub source: u32,
    /// The slot of the best feasible node.
    pub target: u32,
    /// The score of the pod's node, or 0 if `rejected_by` is not empty.
    pub source_score: i64,
    /// The score of the target.
    pub target_score: i64,
    /// The filter plugins that would no longer place the pod on its node.
    pub rejected_by: Vec<String>,
}

impl Proposal {
    /// Returns how much higher the target scores than the pod's node.
    #[must_use]
    pub const fn gain(&self) -> i64 {
        self.target_score.saturating_sub(self.source_score)
    }
}
