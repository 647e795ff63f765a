//! When a pod's status is written: at once where it says something, a moment later where it does not, and
//! after a growing pause where it says what the API has not taken before.
//!
//! What the API does not take is either an error, or an answer in which the status is another than the one
//! sent. Both would otherwise be repeated without end, because the pod still differs from its object.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// How long an unremarkable status (still starting) is held back, so that a pod that starts
/// quickly is written once.
const HOLD: SignedDuration = SignedDuration::from_millis(300);
/// First pause; the least one between a refusal and any other status.
const FIRST: SignedDuration = SignedDuration::from_secs(1);
/// Longest pause before a refused status is sent again.
const REFUSED: SignedDuration = SignedDuration::from_mins(5);
/// Longest pause where the API cannot be reached, or cannot answer now.
const AWAY: SignedDuration = SignedDuration::from_secs(10);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Pace {
    held: Option<Timestamp>,
    /// Nothing is written before.
    quiet: Option<Timestamp>,
    refusal: Option<Refusal>,
}

#[derive(Debug)]
struct Refusal {
    /// What was not taken, without times.
    patch: Value,
    tries: u32,
    at: Timestamp,
    until: Timestamp,
    /// It will not be taken later either.
    for_good: bool,
}

impl Pace {
    /// Nothing is to be written.
    pub(super) fn idle(&mut self) {
        self.held = None;
    }

    /// A container is replaced because its spec changed. Where that is quick the pod stays Ready, as with a kubelet, which
    /// looks at its containers once a second.
    pub(super) fn replacing(&mut self, now: Timestamp) {
        self.quiet = Some(after(now, FIRST));
    }

    /// When `patch` may be sent; not later than `now`: at once.
    pub(super) fn due(&mut self, patch: &Value, remarkable: bool, now: Timestamp) -> Timestamp {
        let held = if remarkable { now } else { *self.held.get_or_insert_with(|| after(now, HOLD)) };
        let held = held.max(self.quiet.unwrap_or(held));
        let allowed = match &self.refusal {
            Some(r) if r.patch == timeless(patch) => r.until,
            // The pod has changed: worth another try, but not a flood of them.
            Some(r) => after(r.at, FIRST),
            None => return held,
        };
        held.max(allowed)
    }

    /// Whether the API has refused this very status and will not take it later.
    pub(super) fn is_hopeless(&self, patch: &Value) -> bool {
        self.refusal.as_ref().is_some_and(|r| r.for_good && r.patch == timeless(patch))
    }

    /// A status was taken.
    pub(super) fn taken(&mut self) {
        self.refusal = None;
    }

    /// The API has not taken `patch`; `for_good` where it answered as to a wrong one. Returns whether that is
    /// news.
    pub(super) fn refused(&mut self, patch: &Value, for_good: bool, now: Timestamp) -> bool {
        let tries = self.refusal.as_ref().map_or(0, |r| r.tries);
        let news = self.refusal.as_ref().is_none_or(|r| !r.for_good) && for_good;
        let pause = (FIRST * (1_i32 << tries.min(9))).min(if for_good { REFUSED } else { AWAY });
        let (patch, until) = (timeless(patch), after(now, pause));
        self.refusal = Some(Refusal { patch, tries: tries.saturating_add(1), at: now, until, for_good });
        news
    }
}

fn after(at: Timestamp, pause: SignedDuration) -> Timestamp {
    at.saturating_add(pause).unwrap_or(at)
}

/// A patch without the times of its conditions, which are those of its making.
fn timeless(patch: &Value) -> Value {
    let mut patch = patch.clone();
    let conditions = patch.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten().filter_map(Value::as_object_mut) {
        condition.remove("lastTransitionTime");
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_700_000_000 + seconds).unwrap()
    }

    fn patch(phase: &str, second: i64) -> Value {
        json!({"status": {"phase": phase, "conditions": [
            {"type": "Ready", "status": "False", "lastTransitionTime": at(second).to_string()}]}})
    }

    #[test]
    fn unremarkable_news_wait_a_moment() {
        let mut pace = Pace::default();
        let due = pace.due(&patch("Pending", 0), false, at(0));
        assert_eq!(due, at(0) + HOLD);
        assert_eq!(pace.due(&patch("Pending", 0), false, at(5)), due, "the moment does not move on");
        assert_eq!(pace.due(&patch("Running", 0), true, at(0)), at(0));
        pace.replacing(at(0));
        assert_eq!(pace.due(&patch("Running", 0), true, at(0)), at(0) + FIRST);
    }

    #[test]
    fn a_refused_status_waits_longer_each_time() {
        let mut pace = Pace::default();
        let (mut now, mut pauses) = (0, Vec::new());
        for _ in 0..11 {
            let news = pace.refused(&patch("Running", now), true, at(now));
            assert_eq!(news, now == 0, "it is said once");
            let due = pace.due(&patch("Running", now + 1), true, at(now));
            pauses.push(due.duration_since(at(now)).as_secs());
            now += pauses.last().unwrap();
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert!(pace.is_hopeless(&patch("Running", 0)) && !pace.is_hopeless(&patch("Failed", 0)));
        assert_eq!(pace.due(&patch("Failed", 0), true, at(now)), at(now), "another status is sent at once");
        pace.taken();
        assert_eq!(pace.due(&patch("Running", 0), true, at(now)), at(now));
    }

    #[test]
    fn an_absent_api_is_asked_again_soon() {
        let mut pace = Pace::default();
        for _ in 0..9 {
            assert!(!pace.refused(&patch("Running", 0), false, at(0)));
        }
        assert_eq!(pace.due(&patch("Running", 0), true, at(0)), at(0) + AWAY);
        assert!(!pace.is_hopeless(&patch("Running", 0)));
    }
}
