//! Turns the replica count that the metrics propose into the desired count, applying stabilization, rate limits and
//! bounds.

use crate::horizontal_pod_autoscaler::model::{Behavior, Rules};
use serde::{Deserialize, Serialize};
use std::cmp::{max, min};

/// The default scale-down stabilization window, in seconds.
const DOWNSCALE_STABILIZATION: i64 = 300;

/// A time in milliseconds, and a number of replicas.
type Entry = (i64, i32);

/// The state stored in the key's memo.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    /// Recent recommendations, before any limit was applied.
    recommendations: Vec<Entry>,
    /// Recent scale-up events, with the number of replicas added.
    ups: Vec<Entry>,
    /// Recent scale-down events, with the number of replicas removed.
    downs: Vec<Entry>,
    /// The replica count that the last plan requested. The scale shows whether the write succeeded.
    asked: Option<i32>,
}

impl History {
    /// Initializes the history with the current replica count.
    pub(crate) fn begin(&mut self, current: i32, now: i64) {
        if self.recommendations.is_empty() {
            self.recommendations.push((now, current));
        }
    }

    /// Records a scale event that is about to be written.
    pub(crate) fn scaled(&mut self, behavior: Option<&Behavior>, from: i32, to: i32, now: i64) {
        self.asked = Some(to);
        let Some(behavior) = behavior else { return };
        let (changes, rules) = if to > from {
            (&mut self.ups, &behavior.scale_up)
        } else {
            (&mut self.downs, &behavior.scale_down)
        };
        let longest = rules.policies.iter().map(|policy| policy.period_seconds).max().unwrap_or_default();
        changes.retain(|(at, _)| *at >= now - longest * 1000);
        changes.push((now, (to - from).abs()));
    }

    /// Removes the scale event of a write that failed, and returns whether it did.
    pub(crate) fn settle(&mut self, current: i32, has_failed: bool) -> bool {
        let is_refused = self.asked.take().is_some_and(|asked| has_failed && asked != current);
        if is_refused {
            let last = |changes: &[Entry]| changes.last().map(|(at, _)| *at);
            if last(&self.ups) > last(&self.downs) {
                self.ups.pop()
            } else {
                self.downs.pop()
            };
        }
        is_refused
    }
}

/// The reason and message of a condition.
pub(crate) type ConditionText = (&'static str, &'static str);

/// The desired replica count and the resulting conditions.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) replicas: i32,
    pub(crate) able: ConditionText,
    pub(crate) is_limited: bool,
    pub(crate) limited: ConditionText,
}

const READY: ConditionText = ("ReadyForNewScale", "recommended size matches current size");
const HIGHER: ConditionText = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const LOWER: ConditionText = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const WITHIN: ConditionText = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_FEW: ConditionText =
    ("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const TOO_MANY: ConditionText =
    ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FAST_UP: ConditionText =
    ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const TOO_FAST_DOWN: ConditionText =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");

/// The current, minimum and maximum replica counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) current: i32,
    pub(crate) min: i32,
    pub(crate) max: i32,
}

/// Computes the desired replica count and records the recommendation.
pub(crate) fn decide(
    memory: &mut History,
    behavior: Option<&Behavior>,
    range: Range,
    wanted: i32,
    now: i64,
) -> Decision {
    let (stable, able) = match behavior {
        None => (highest(memory, wanted, now), HIGHER),
        Some(behavior) => {
            let words = if wanted >= range.current { LOWER } else { HIGHER };
            (stabilized(memory, behavior, range.current, wanted, now), words)
        }
    };
    let (replicas, limited) = match behavior {
        None => limit_without_behavior(range, stable),
        Some(behavior) => limit_with_behavior(memory, behavior, range, stable, now),
    };
    Decision {
        replicas,
        able: if stable == wanted { READY } else { able },
        is_limited: replicas != stable,
        limited,
    }
}

/// Returns the highest recent recommendation.
fn highest(memory: &mut History, wanted: i32, now: i64) -> i32 {
    memory.recommendations.retain(|(at, _)| *at >= now - DOWNSCALE_STABILIZATION * 1000);
    memory.recommendations.push((now, wanted));
    memory.recommendations.iter().map(|(_, replicas)| *replicas).fold(wanted, max)
}

/// Returns the count closest to the current one that the recommendations in both windows allow.
fn stabilized(memory: &mut History, behavior: &Behavior, current: i32, wanted: i32, now: i64) -> i32 {
    let since = |rules: &Rules, default| now - rules.stabilization_window_seconds.unwrap_or(default) * 1000;
    let up = since(&behavior.scale_up, 0);
    let down = since(&behavior.scale_down, DOWNSCALE_STABILIZATION);
    let recent = |since: i64| {
        let entries = memory.recommendations.iter().filter(move |(at, _)| *at > since);
        entries.map(|(_, replicas)| *replicas)
    };
    let (lowest, highest) = (recent(up).fold(wanted, min), recent(down).fold(wanted, max));
    memory.recommendations.retain(|(at, _)| *at >= up || *at >= down);
    memory.recommendations.push((now, wanted));
    min(max(current, lowest), highest)
}

/// Applies the limits without `behavior`: a scale-up may double the replicas or go up to four, whichever is more.
fn limit_without_behavior(range: Range, wanted: i32) -> (i32, ConditionText) {
    let fastest = max(range.current.saturating_mul(2), 4);
    let (most, words) = if range.max > fastest { (fastest, TOO_FAST_UP) } else { (range.max, TOO_MANY) };
    if wanted < range.min {
        (range.min, TOO_FEW)
    } else if wanted > most {
        (most, words)
    } else {
        (wanted, WITHIN)
    }
}

fn limit_with_behavior(
    memory: &History,
    behavior: &Behavior,
    range: Range,
    wanted: i32,
    now: i64,
) -> (i32, ConditionText) {
    let current = range.current;
    if wanted > current {
        let fastest = max(limit(memory, &behavior.scale_up, true, current, now), current);
        let (most, words) = if range.max > fastest { (fastest, TOO_FAST_UP) } else { (range.max, TOO_MANY) };
        if wanted > most {
            return (most, words);
        }
    } else if wanted < current {
        let fastest = min(limit(memory, &behavior.scale_down, false, current, now), current);
        let (least, words) =
            if range.min < fastest { (fastest, TOO_FAST_DOWN) } else { (range.min, TOO_FEW) };
        if wanted < least {
            return (least, words);
        }
    }
    (wanted, WITHIN)
}

/// Returns the furthest replica count that the policies allow in one direction.
fn limit(memory: &History, rules: &Rules, is_up: bool, current: i32, now: i64) -> i32 {
    if rules.select_policy == "Disabled" {
        return current;
    }
    let changed = |changes: &[Entry], seconds: i64| -> i32 {
        changes.iter().filter(|(at, _)| *at > now - seconds * 1000).map(|(_, replicas)| replicas).sum()
    };
    let proposed = rules.policies.iter().map(|policy| {
        let period = policy.period_seconds;
        let start = current - changed(&memory.ups, period) + changed(&memory.downs, period);
        let share = f64::from(policy.value) / 100.0;
        match (policy.kind.as_str(), is_up) {
            ("Percent", true) => (f64::from(start) * (1.0 + share)).ceil() as i32,
            ("Percent", false) => (f64::from(start) * (1.0 - share)) as i32,
            (_, true) => start.saturating_add(policy.value),
            (_, false) => start.saturating_sub(policy.value),
        }
    });
    // The smallest change is the lowest count when scaling up, and the highest when scaling down.
    let found = if is_up == (rules.select_policy == "Min") { proposed.min() } else { proposed.max() };
    found.unwrap_or(current)
}
