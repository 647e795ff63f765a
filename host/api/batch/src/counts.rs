//! How many pods a `batch/v1` Job has at a time. Admission and the scheduler derive the size of a gang from it.

use crate::condition::{TIME_LIMIT_EXCEEDED, TimedOutPods};
use orlop_apimachinery::json::{items, list, number, text};
use serde_json::Value;

/// The pod counts of a Job or a Job template.
#[derive(Clone, Copy, Debug)]
pub struct PodCounts {
    parallelism: i64,
    completions: Option<i64>,
}

impl PodCounts {
    /// Reads a Job's `spec`.
    #[must_use]
    pub fn of(spec: &Value) -> Self {
        let count = |field: &str| spec[field].as_i64().map(|it| it.clamp(0, i32::MAX.into()));
        Self { parallelism: count("parallelism").unwrap_or(1), completions: count("completions") }
    }

    /// Returns the number of pods that exist at a time before any has ended.
    #[must_use]
    pub fn initial(self) -> i64 {
        self.remaining(&Value::Null)
    }

    /// Returns the number of pods that exist at a time in a Job with this `status`.
    #[must_use]
    pub fn remaining(self, status: &Value) -> i64 {
        let uncounted = list(&status["uncountedTerminatedPods"]["succeeded"]).len();
        let succeeded = number(&status["succeeded"]).saturating_add(i64::try_from(uncounted).unwrap_or(0));
        // A Job that lists failed indexes includes those that timed out.
        let failed = status["failedIndexes"].as_str().map_or_else(|| timed_out(status), count_indexes);
        let done = succeeded.saturating_add(failed);

        let remaining = match self.completions {
            Some(completions) => completions.saturating_sub(done),
            // The other pods may finish, but are not replaced.
            None if done > 0 => number(&status["active"]),
            None => self.parallelism,
        };
        remaining.clamp(0, self.parallelism)
    }

    /// Whether the Job needs more pods than can exist at a time.
    #[must_use]
    pub fn is_array(self) -> bool {
        self.completions.is_some_and(|completions| completions > self.parallelism)
    }
}

fn timed_out(status: &Value) -> i64 {
    let condition = items(&status["conditions"]).find(|it| it["type"] == TIME_LIMIT_EXCEEDED);
    condition.and_then(|it| TimedOutPods::decode(text(&it["message"]))).map_or(0, |pods| pods.count)
}

/// Counts a list such as `1,3-5`, which the API server has validated.
fn count_indexes(indexes: &str) -> i64 {
    let length = |interval: &str| {
        let (first, last) = interval.split_once('-').unwrap_or((interval, interval));
        Some(i64::from(last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)?) + 1)
    };
    indexes.split(',').filter_map(length).sum()
}
