//! `spec.rollout`: pure functions that decide when a candidate advances.
//!
//! A staged revision goes through the configured modes, shadow before canary, and then becomes active. A mode succeeds
//! when its minima are reached. It fails as soon as a budget is exceeded, even before that.

use super::comparison::{Mode, Numbers};
use super::object::SpecError;
use orlop_plugin_api::ConditionReason;
pub use orlop_plugin_api::MIN_SAMPLES;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The default number of tolerated candidate failures.
const FAILURES: u64 = 2;

/// `spec.rollout`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Rollout {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shadow: Option<Shadow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) latency_budget: Option<LatencyBudget>,
    /// The number of calls that may fail before the candidate is abandoned. Defaults to 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) maximum_failures: Option<u64>,
    /// Keeps the candidate in its current mode. Budgets still apply.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) paused: bool,
}

/// `spec.rollout.shadow`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Shadow {
    /// Inputs that must have been compared.
    pub(crate) minimum_requests: u64,
    /// Time that must have passed.
    pub(crate) minimum_seconds: u64,
    /// The share of inputs, from 0 to 1, whose results may differ. If unset, differences are only reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) maximum_differences: Option<f64>,
}

/// `spec.rollout.canary`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Canary {
    /// The share of keys that the candidate decides, from 1 to 100.
    pub percent: u8,
    /// Inputs that the candidate must have decided.
    pub(crate) minimum_requests: u64,
    /// Time that must have passed.
    pub(crate) minimum_seconds: u64,
}

impl Default for Canary {
    fn default() -> Self {
        Self { percent: 10, minimum_requests: 0, minimum_seconds: 0 }
    }
}

/// `spec.rollout.latencyBudget`. Both fields may be set. The first also applies to the active revision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct LatencyBudget {
    /// The limit on the 99th percentile latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) milliseconds: Option<f64>,
    /// The limit on the candidate's mean latency, as a multiple of the active revision's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ratio: Option<f64>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
const fn is_false(value: &bool) -> bool {
    !*value
}

/// A revision cannot be rolled out with shadow or canary. The user must change `spec.rollout`.
#[derive(Debug, thiserror::Error)]
pub enum RolloutError {
    #[error(
        "a cloud plugin has side effects at its provider, so it supports neither shadow nor canary; \
         remove spec.rollout"
    )]
    Cloud,
    #[error(
        "a planner decides for all jobs at once, so it does not support a canary; remove spec.rollout.canary, \
         and use spec.rollout.shadow to compare it with the planner in use"
    )]
    PlannerCanary,
    #[error("only one planner can be in shadow at a time; promote or delete the planner {object} first")]
    SecondPlanner { object: String },
    #[error(
        "the plugin implements only {hooks}, which cannot be compared while it has no active revision; \
         remove spec.rollout"
    )]
    OnlyExclusiveHooks { hooks: String },
    #[error(
        "a canary cannot take a share of {hooks} while the plugin has no active revision; \
         remove spec.rollout.canary"
    )]
    ExclusiveCanary { hooks: String },
    #[error("a {candidate} plugin cannot be compared with a {active} plugin; remove spec.rollout")]
    DifferentKind { candidate: orlop_plugin::Kind, active: orlop_plugin::Kind },
    #[error(
        "`{part}` in the new revision's manifest differs from the active revision's, so the two cannot be \
         given the same input; remove spec.rollout"
    )]
    DifferentDeclaration { part: &'static str },
    #[error(
        "`{part}` in the new revision's manifest differs from the active revision's, which only a shadow \
         supports; remove spec.rollout.canary"
    )]
    DifferentCanary { part: &'static str },
    #[error(
        "the new revision may write, and the active revision writes as another user because only one of \
         them is built in; remove spec.rollout.canary"
    )]
    DifferentUser,
    #[error(
        "the active revision has spec.grants that the new one lacks, and both act as the same user; \
         remove spec.rollout.canary, or give the grants to both"
    )]
    DifferentGrants,
}

/// The next step for a candidate.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The candidate stays in its mode. Holds a description of its progress.
    Hold(String),
    /// The candidate moves to the next mode, or becomes active if there is none.
    Advance,
    /// The candidate is abandoned, with a reason and a message.
    Abandon(ConditionReason, String),
}

impl Rollout {
    /// Checks the ranges.
    pub fn check(&self) -> Result<(), SpecError> {
        let violation = |path, message: String| Err(SpecError::Field { path, message });
        if let Some(share) = self.shadow.as_ref().and_then(|s| s.maximum_differences)
            && !(0.0..=1.0).contains(&share)
        {
            return violation("rollout.shadow.maximumDifferences", format!("{share} is not between 0 and 1"));
        }
        if let Some(percent) = self.canary.as_ref().map(|c| c.percent)
            && !(1..=100).contains(&percent)
        {
            return violation("rollout.canary.percent", format!("{percent} is not between 1 and 100"));
        }
        let budget = self.latency_budget.clone().unwrap_or_default();
        for (path, value) in [
            ("rollout.latencyBudget.milliseconds", budget.milliseconds),
            ("rollout.latencyBudget.ratio", budget.ratio),
        ] {
            if value.is_some_and(|v| !v.is_finite() || v <= 0.0) {
                return violation(path, "must be more than 0".to_owned());
            }
        }
        Ok(())
    }

    /// Returns the rollout that keeps a candidate in shadow, with the same budgets.
    pub(crate) fn paused_in_shadow(self) -> Self {
        Self { shadow: Some(self.shadow.unwrap_or_default()), canary: None, paused: true, ..self }
    }

    /// Returns the rollout that activates a candidate at once. The latency budget still applies to the active revision.
    pub(crate) fn without_stages(self) -> Self {
        Self { shadow: None, canary: None, paused: false, ..self }
    }

    /// The mode after `now`; `None` means active.
    pub fn next(&self, now: Option<Mode>) -> Option<Mode> {
        let canary = || self.canary.as_ref().map(|c| Mode::Canary { percent: c.percent });
        match now {
            None if self.shadow.is_some() => Some(Mode::Shadow),
            None | Some(Mode::Shadow) => canary(),
            Some(Mode::Canary { .. }) => None,
        }
    }

    /// Evaluates a mode from its metrics and the candidate's failures since it began.
    pub fn judge(&self, mode: Mode, numbers: &Numbers, failures: u64, last: &str) -> Outcome {
        let max = self.maximum_failures.unwrap_or(FAILURES);
        if failures > max {
            return Outcome::Abandon(
                ConditionReason::TooManyFailures,
                format!("{failures} calls failed, but at most {max} may; last: {last}"),
            );
        }
        if let Some(violation) = self.too_slow(numbers) {
            return Outcome::Abandon(ConditionReason::TooSlow, violation);
        }
        let (requests, wanted, seconds) = match mode {
            Mode::Shadow => {
                let shadow = self.shadow.clone().unwrap_or_default();
                if let Some(share) = shadow.maximum_differences
                    && as_float(numbers.different)
                        > share * as_float(numbers.compared.max(shadow.minimum_requests))
                {
                    let message = format!(
                        "{} of {} inputs had different results, more than {:.2} %",
                        numbers.different,
                        numbers.compared,
                        share * 100.0
                    );
                    return Outcome::Abandon(ConditionReason::TooManyDifferences, message);
                }
                (numbers.compared, shadow.minimum_requests, shadow.minimum_seconds)
            }
            Mode::Canary { .. } => {
                let canary = self.canary.clone().unwrap_or_default();
                (numbers.candidate.count, canary.minimum_requests, canary.minimum_seconds)
            }
        };
        if self.paused {
            return Outcome::Hold("paused".to_owned());
        }
        let elapsed = numbers.elapsed;
        if requests >= wanted && elapsed >= Duration::from_secs(seconds) {
            return Outcome::Advance;
        }
        Outcome::Hold(format!("{requests} of {wanted} requests, {} of {seconds} s", elapsed.as_secs()))
    }

    /// Whether there is an absolute latency budget, which also applies to the active revision.
    pub fn has_deadline(&self) -> bool {
        self.latency_budget.as_ref().is_some_and(|b| b.milliseconds.is_some())
    }

    /// Checks the 99th percentile latency, given in microseconds.
    pub fn is_late(&self, p99: f64) -> Option<String> {
        let max = self.latency_budget.as_ref()?.milliseconds.filter(|max| p99 > max * 1000.0)?;
        Some(format!("the 99th percentile latency was {:.1} ms, above the limit of {max} ms", p99 / 1000.0))
    }

    fn too_slow(&self, numbers: &Numbers) -> Option<String> {
        let budget = self.latency_budget.as_ref()?;
        if numbers.candidate.count < MIN_SAMPLES {
            return None;
        }
        if let Some(violation) = self.is_late(numbers.candidate.p99) {
            return Some(violation);
        }
        if let Some(max) = budget.ratio
            && numbers.active.count >= MIN_SAMPLES
            && numbers.candidate.mean > max * numbers.active.mean
        {
            return Some(format!(
                "the mean latency was {:.0} µs, compared with {:.0} µs for the active revision; the limit is {max} times as long",
                numbers.candidate.mean, numbers.active.mean
            ));
        }
        None
    }
}

fn as_float(count: u64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^53")]
    let float = count as f64;
    float
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::Times;
    use serde_json::json;

    fn rollout(value: serde_json::Value) -> Rollout {
        let rollout: Rollout = serde_json::from_value(value).unwrap();
        rollout.check().unwrap();
        rollout
    }

    fn times(count: u64, mean: f64, p99: f64) -> Times {
        Times { count, mean, p99 }
    }

    #[test]
    fn modes_come_in_their_order() {
        let both = rollout(json!({ "shadow": {}, "canary": { "percent": 5 } }));
        let canary = Some(Mode::Canary { percent: 5 });
        assert_eq!(both.next(None), Some(Mode::Shadow));
        assert_eq!(both.next(Some(Mode::Shadow)), canary);
        assert_eq!(both.next(canary), None);
        assert_eq!(rollout(json!({ "canary": {} })).next(None), Some(Mode::Canary { percent: 10 }));
        assert_eq!(Rollout::default().next(None), None);
    }

    #[test]
    fn minima_and_budgets() {
        let rollout = rollout(json!({
            "shadow": { "minimumRequests": 100, "minimumSeconds": 5, "maximumDifferences": 0.1 },
            "latencyBudget": { "milliseconds": 2, "ratio": 1.5 },
        }));
        let numbers = |compared, different, seconds| Numbers {
            elapsed: Duration::from_secs(seconds),
            compared,
            different,
            ..Numbers::default()
        };
        let judge = |n: &Numbers, failures| rollout.judge(Mode::Shadow, n, failures, "trapped");
        assert!(matches!(judge(&numbers(99, 0, 6), 0), Outcome::Hold(w) if w.contains("99 of 100")));
        assert!(matches!(judge(&numbers(100, 0, 4), 0), Outcome::Hold(_)));
        assert_eq!(judge(&numbers(100, 10, 5), 0), Outcome::Advance);
        assert!(matches!(
            judge(&numbers(100, 11, 5), 0),
            Outcome::Abandon(ConditionReason::TooManyDifferences, _)
        ));
        assert!(matches!(
            judge(&numbers(12, 11, 0), 0),
            Outcome::Abandon(ConditionReason::TooManyDifferences, _)
        ));
        assert!(matches!(judge(&numbers(12, 10, 0), 0), Outcome::Hold(_)), "it may still come right");
        assert!(matches!(judge(&numbers(12, 0, 0), 2), Outcome::Hold(_)));
        assert!(
            matches!(judge(&numbers(12, 0, 0), 3), Outcome::Abandon(ConditionReason::TooManyFailures, m) if m.contains("trapped"))
        );
        let slow = |active, candidate| Numbers { active, candidate, ..numbers(50, 0, 1) };
        let fine = slow(times(50, 100.0, 200.0), times(50, 140.0, 900.0));
        assert!(matches!(judge(&fine, 0), Outcome::Hold(_)));
        let slow_mean = slow(times(50, 100.0, 200.0), times(50, 160.0, 900.0));
        assert!(
            matches!(judge(&slow_mean, 0), Outcome::Abandon(ConditionReason::TooSlow, m) if m.contains("160 µs"))
        );
        let slow_tail = slow(times(50, 100.0, 200.0), times(50, 100.0, 2_100.0));
        assert!(matches!(judge(&slow_tail, 0), Outcome::Abandon(ConditionReason::TooSlow, _)));
        let few = slow(times(50, 100.0, 200.0), times(19, 9_000.0, 9_000.0));
        assert!(matches!(judge(&few, 0), Outcome::Hold(_)));
    }

    #[test]
    fn a_paused_candidate_stays_and_a_canary_counts_what_it_decided() {
        let mut rollout = rollout(json!({ "canary": { "minimumRequests": 10 }, "paused": true }));
        let mode = Mode::Canary { percent: 10 };
        let numbers = Numbers { candidate: times(10, 1.0, 1.0), ..Numbers::default() };
        assert_eq!(rollout.judge(mode, &numbers, 0, ""), Outcome::Hold("paused".into()));
        rollout.paused = false;
        assert_eq!(rollout.judge(mode, &numbers, 0, ""), Outcome::Advance);
    }

    #[test]
    fn invalid_values_are_reported() {
        for (value, path) in [
            (json!({ "shadow": { "maximumDifferences": 2 } }), "rollout.shadow.maximumDifferences"),
            (json!({ "canary": { "percent": 0 } }), "rollout.canary.percent"),
            (json!({ "latencyBudget": { "ratio": 0 } }), "rollout.latencyBudget.ratio"),
        ] {
            let rollout: Rollout = serde_json::from_value(value).unwrap();
            assert!(rollout.check().unwrap_err().to_string().contains(path), "{path}");
        }
    }
}
