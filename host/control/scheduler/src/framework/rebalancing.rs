//! The types of the `rebalance` hook.

/// A plugin's limits on rebalancing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebalanceSettings {
    /// The time from a change in the cluster to the next pass, and between passes.
    pub interval_seconds: u32,
    /// How long a pod must have been ready.
    pub min_age_seconds: u32,
    /// The maximum number of pods that one pass examines.
    pub max_pods: u32,
    /// The maximum number of pods that one pass evicts.
    pub max_evictions: u32,
    /// Whether moves are only reported as events.
    pub dry_run: bool,
}

impl RebalanceSettings {
    /// Describes the first value that is outside the range that the WIT allows.
    #[must_use]
    pub fn range_error(&self) -> Option<String> {
        let ranges = [
            ("interval-seconds", self.interval_seconds, 1, 86_400),
            ("min-age-seconds", self.min_age_seconds, 0, 2_592_000),
            ("max-pods", self.max_pods, 1, 10_000),
            ("max-evictions", self.max_evictions, 1, 50),
        ];
        let (name, value, min, max) =
            ranges.into_iter().find(|(_, value, min, max)| !(min..=max).contains(&value))?;
        Some(format!("the rebalancing setting {name} is {value}, but must be between {min} and {max}"))
    }

    /// Returns the stricter value of each setting.
    pub(crate) fn strictest(self, other: Self) -> Self {
        Self {
            interval_seconds: self.interval_seconds.max(other.interval_seconds),
            min_age_seconds: self.min_age_seconds.max(other.min_age_seconds),
            max_pods: self.max_pods.min(other.max_pods),
            max_evictions: self.max_evictions.min(other.max_evictions),
            dry_run: self.dry_run || other.dry_run,
        }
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
