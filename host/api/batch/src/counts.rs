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
    /// Takes the fields of a Job's `spec`.
    #[must_use]
    pub fn new(parallelism: Option<i64>, completions: Option<i64>) -> Self {
        let clamp = |count: i64| count.clamp(0, i32::MAX.into());
        Self { parallelism: parallelism.map_or(1, clamp), completions: completions.map(clamp) }
    }

    /// Reads a `spec` in admission, where it is not validated yet.
    #[must_use]
    pub fn of(spec: &Value) -> Self {
        Self::new(spec["parallelism"].as_i64(), spec["completions"].as_i64())
    }

    /// Returns the number of pods that exist at a time before any has ended.
    #[must_use]
    pub fn initial(self) -> i64 {
        self.remaining(JobProgress::default())
    }

    /// Returns the number of pods that exist at a time in a Job that has come this far.
    #[must_use]
    pub fn remaining(self, progress: JobProgress<'_>) -> i64 {
        let succeeded = progress.succeeded.saturating_add(i64::try_from(progress.uncounted).unwrap_or(0));
        let timed_out =
            || progress.timeout_message.and_then(TimedOutPods::decode).map_or(0, |pods| pods.count);
        // A Job that lists failed indexes includes those that timed out.
        let failed = progress.failed_indexes.map_or_else(timed_out, count_indexes);
        let done = succeeded.saturating_add(failed);

        let remaining = match self.completions {
            Some(completions) => completions.saturating_sub(done),
            // The other pods may finish, but are not replaced.
            None if done > 0 => progress.active,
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

/// The fields of a Job's `status` that say how many of its pods are done.
#[derive(Clone, Copy, Debug, Default)]
pub struct JobProgress<'a> {
    /// `active`
    pub active: i64,
    /// `succeeded`
    pub succeeded: i64,
    /// The length of `uncountedTerminatedPods.succeeded`.
    pub uncounted: usize,
    /// `failedIndexes`
    pub failed_indexes: Option<&'a str>,
    /// The message of the condition [`TIME_LIMIT_EXCEEDED`].
    pub timeout_message: Option<&'a str>,
}

impl<'a> JobProgress<'a> {
    /// Reads a `status` in admission, where it is not validated yet.
    #[must_use]
    pub fn of(status: &'a Value) -> Self {
        let timeout = items(&status["conditions"]).find(|it| it["type"] == TIME_LIMIT_EXCEEDED);
        Self {
            active: number(&status["active"]),
            succeeded: number(&status["succeeded"]),
            uncounted: list(&status["uncountedTerminatedPods"]["succeeded"]).len(),
            failed_indexes: status["failedIndexes"].as_str(),
            timeout_message: timeout.map(|it| text(&it["message"])),
        }
    }
}

/// Counts a list such as `1,3-5`, which the API server has validated.
fn count_indexes(indexes: &str) -> i64 {
    let length = |interval: &str| {
        let (first, last) = interval.split_once('-').unwrap_or((interval, interval));
        Some(i64::from(last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)?) + 1)
    };
    indexes.split(',').filter_map(length).sum()
}
