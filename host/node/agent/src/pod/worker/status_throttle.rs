//! Decides when a pod's status is written: at once if it is urgent, after a short delay if it is routine, and with
//! exponential back-off if the API server did not accept it before.
//!
//! A status is not accepted if the request fails, or if the stored status differs from the one sent. Without back-off,
//! both would repeat endlessly, because the pod still differs from its object.

use crate::pod::backoff::signed_delay;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// How long a routine status (still starting) is held back, so that a pod that starts quickly is written only once.
const BATCH_DELAY: SignedDuration = SignedDuration::from_millis(300);
/// The first back-off delay. It is also the minimum delay between a rejection and any other status.
const INITIAL_DELAY: SignedDuration = SignedDuration::from_secs(1);
/// The maximum delay before a rejected status is sent again.
const MAX_REJECTED_DELAY: SignedDuration = SignedDuration::from_mins(5);
/// The maximum delay while the API server is unavailable.
const MAX_UNAVAILABLE_DELAY: SignedDuration = SignedDuration::from_secs(10);

/// The write schedule of one pod's status.
#[derive(Debug, Default)]
pub(super) struct StatusThrottle {
    held: Option<Timestamp>,
    /// Nothing is written before this time.
    quiet: Option<Timestamp>,
    rejection: Option<Rejection>,
}

#[derive(Debug)]
struct Rejection {
    /// The rejected patch, without timestamps.
    patch: Value,
    tries: u32,
    at: Timestamp,
    until: Timestamp,
    /// A retry will not succeed either.
    permanent: bool,
}

impl StatusThrottle {
    /// Records that there is nothing to write.
    pub(super) fn idle(&mut self) {
        self.held = None;
    }

    /// Records that a container is replaced because its spec changed. If that is quick, the pod stays Ready, as with a
    /// kubelet, which checks its containers once a second.
    pub(super) fn replacing(&mut self, now: Timestamp) {
        self.quiet = Some(after(now, INITIAL_DELAY));
    }

    /// Returns when `patch` may be sent. A time up to `now` means immediately.
    pub(super) fn due(&mut self, patch: &Value, is_urgent: bool, now: Timestamp) -> Timestamp {
        let held = if is_urgent { now } else { *self.held.get_or_insert_with(|| after(now, BATCH_DELAY)) };
        let held = held.max(self.quiet.unwrap_or(held));
        let allowed = match &self.rejection {
            Some(r) if r.patch == without_timestamps(patch) => r.until,
            // The status has changed, so try again, but at a limited rate.
            Some(r) => after(r.at, INITIAL_DELAY),
            None => return held,
        };
        held.max(allowed)
    }

    /// Returns whether the API server has permanently rejected exactly this patch.
    pub(super) fn is_permanently_rejected(&self, patch: &Value) -> bool {
        self.rejection.as_ref().is_some_and(|r| r.permanent && r.patch == without_timestamps(patch))
    }

    /// Records that a status was accepted.
    pub(super) fn on_accepted(&mut self) {
        self.rejection = None;
    }

    /// Records that `patch` was not accepted; `permanent` means that it was rejected as invalid. Returns whether this
    /// is the first permanent rejection.
    pub(super) fn on_rejected(&mut self, patch: &Value, permanent: bool, now: Timestamp) -> bool {
        let tries = self.rejection.as_ref().map_or(0, |r| r.tries);
        let is_first = self.rejection.as_ref().is_none_or(|r| !r.permanent) && permanent;
        let max = if permanent { MAX_REJECTED_DELAY } else { MAX_UNAVAILABLE_DELAY };
        let pause = signed_delay(INITIAL_DELAY, max, tries);
        let (patch, until) = (without_timestamps(patch), after(now, pause));
        self.rejection = Some(Rejection { patch, tries: tries.saturating_add(1), at: now, until, permanent });
        is_first
    }
}

fn after(at: Timestamp, pause: SignedDuration) -> Timestamp {
    at.saturating_add(pause).unwrap_or(at)
}

/// Removes the transition times of conditions, which differ each time the patch is built.
fn without_timestamps(patch: &Value) -> Value {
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
    fn routine_statuses_are_delayed() {
        let mut status_throttle = StatusThrottle::default();
        let due = status_throttle.due(&patch("Pending", 0), false, at(0));
        assert_eq!(due, at(0) + BATCH_DELAY);
        assert_eq!(
            status_throttle.due(&patch("Pending", 0), false, at(5)),
            due,
            "the deadline is not extended"
        );
        assert_eq!(status_throttle.due(&patch("Running", 0), true, at(0)), at(0));
        status_throttle.replacing(at(0));
        assert_eq!(status_throttle.due(&patch("Running", 0), true, at(0)), at(0) + INITIAL_DELAY);
    }

    #[test]
    fn a_rejected_status_backs_off() {
        let mut status_throttle = StatusThrottle::default();
        let (mut now, mut pauses) = (0, Vec::new());
        for _ in 0..11 {
            let is_first = status_throttle.on_rejected(&patch("Running", now), true, at(now));
            assert_eq!(is_first, now == 0, "only the first rejection is reported");
            let due = status_throttle.due(&patch("Running", now + 1), true, at(now));
            pauses.push(due.duration_since(at(now)).as_secs());
            now += pauses.last().unwrap();
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert!(
            status_throttle.is_permanently_rejected(&patch("Running", 0))
                && !status_throttle.is_permanently_rejected(&patch("Failed", 0))
        );
        assert_eq!(
            status_throttle.due(&patch("Failed", 0), true, at(now)),
            at(now),
            "another status is sent at once"
        );
        status_throttle.on_accepted();
        assert_eq!(status_throttle.due(&patch("Running", 0), true, at(now)), at(now));
    }

    #[test]
    fn an_unavailable_api_is_retried_soon() {
        let mut status_throttle = StatusThrottle::default();
        for _ in 0..9 {
            assert!(!status_throttle.on_rejected(&patch("Running", 0), false, at(0)));
        }
        assert_eq!(status_throttle.due(&patch("Running", 0), true, at(0)), at(0) + MAX_UNAVAILABLE_DELAY);
        assert!(!status_throttle.is_permanently_rejected(&patch("Running", 0)));
    }
}
