//! `status.shadow` and `status.canary`: how a candidate compares with the active revision.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of calls after which latencies are compared. Before that, one slow start would dominate.
pub const MIN_SAMPLES: u64 = 20;

/// The fields that `status.shadow` and `status.canary` both have. They cover all masters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutMetrics {
    /// The duration of the stage, rounded down to whole minutes.
    pub seconds: u64,
    /// The active revision's latency.
    pub active_microseconds: Microseconds,
    /// The candidate's latency.
    pub candidate_microseconds: Microseconds,
    /// The number of the candidate.
    pub revision: u64,
    /// Its failed calls.
    pub failures: u64,
    /// The planner that a planner is compared with, or `nothing` if no revision is active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compared_with: Option<String>,
    /// The hooks at which the candidate is not called, because no revision is active.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_compared: Vec<String>,
}

/// The latency of a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Microseconds {
    /// The mean.
    pub mean: i64,
    /// The 99th percentile.
    pub p99: i64,
}

/// `status.shadow`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ShadowStatus {
    /// The candidate, its latency and its failures.
    #[serde(flatten)]
    pub metrics: RolloutMetrics,
    /// The number of inputs that both revisions handled.
    pub compared: u64,
    /// The number of those with different results.
    pub differences: u64,
    /// The number of inputs that were dropped because the queue was full.
    pub dropped: u64,
    /// The differences by hook, if the adapter reports them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub differences_at: BTreeMap<String, HookDifferences>,
    /// The first inputs with different results.
    pub examples: Vec<Example>,
}

/// The differences at one hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookDifferences {
    /// The number of inputs with different results.
    pub inputs: u64,
    /// The number of affected nodes, for hooks that are about nodes.
    pub nodes: Option<u64>,
}

/// `status.canary`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CanaryStatus {
    /// The candidate, its latency and its failures.
    #[serde(flatten)]
    pub metrics: RolloutMetrics,
    /// The share of the inputs that it decides.
    pub percent: u8,
    /// The number of inputs that it has decided.
    pub requests: u64,
}

/// An input on which the two revisions differed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Example {
    /// The input, such as `create pods default/web-1`.
    pub key: String,
    /// A description of the active revision's result.
    pub active: String,
    /// A description of the candidate's result.
    pub candidate: String,
}

/// The calls of both revisions in one stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Numbers {
    /// Since the stage began. Only the leader measures it.
    #[serde(skip)]
    pub elapsed: Duration,
    /// The number of inputs that both revisions handled.
    pub compared: u64,
    /// The number of those with different results.
    pub different: u64,
    /// The number of inputs that were dropped because the queue was full.
    pub dropped: u64,
    /// The active revision's latency.
    pub active: Times,
    /// The candidate's latency. Its count is the number of the candidate's results.
    pub candidate: Times,
}

impl Numbers {
    /// Adds the calls on another master.
    pub fn merge(&mut self, other: &Self) {
        self.compared = self.compared.saturating_add(other.compared);
        self.different = self.different.saturating_add(other.different);
        self.dropped = self.dropped.saturating_add(other.dropped);
        self.active.merge(other.active);
        self.candidate.merge(other.candidate);
    }
}

/// Durations in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Times {
    /// The number of calls.
    pub count: u64,
    /// Their mean.
    pub mean: f64,
    /// Their 99th percentile.
    pub p99: f64,
}

impl Times {
    /// The percentile becomes that of the slower master, unless only the other one has enough samples.
    #[expect(clippy::cast_precision_loss, reason = "the counts only weigh the means")]
    fn merge(&mut self, other: Self) {
        if (other.count >= MIN_SAMPLES, other.p99) > (self.count >= MIN_SAMPLES, self.p99) {
            self.p99 = other.p99;
        }

        let total = self.mean * self.count as f64 + other.mean * other.count as f64;
        self.count = self.count.saturating_add(other.count);
        self.mean = total / self.count.max(1) as f64;
    }
}
