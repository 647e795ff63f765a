//! Exponential back-off with the kubelet's rules (`client-go/util/flowcontrol`).
//!
//! The delay counts from the event (a container's exit), not from the retry, and is forgotten
//! when an event comes more than twice the maximum after the last one.

use jiff::{SignedDuration, Timestamp};
use orlop_polling::backoff;

/// First delay.
pub(crate) const INITIAL: SignedDuration = SignedDuration::from_secs(10);
/// Longest delay.
pub(crate) const MAX: SignedDuration = SignedDuration::from_secs(300);

/// Returns the delay after this many consecutive failures: 10 s, doubling up to 300 s.
pub(crate) fn repeated(failures: u32) -> SignedDuration {
    signed_delay(INITIAL, MAX, failures.saturating_sub(1))
}

/// [`backoff::delay`] for the durations that are added to timestamps.
pub(crate) fn signed_delay(first: SignedDuration, max: SignedDuration, retries: u32) -> SignedDuration {
    backoff::delay(first.unsigned_abs(), max.unsigned_abs(), retries).try_into().unwrap_or(max)
}

/// Back-off of one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BackOff {
    /// The number of retries, and the time of the last one.
    entry: Option<(u32, Timestamp)>,
}

impl BackOff {
    /// Restores the back-off after a restart of the agent, from the container's number of `restarts` and the time of
    /// the `last` one.
    pub(crate) fn recovered(restarts: u32, last: Timestamp) -> Self {
        if restarts == 0 {
            return Self::default();
        }
        Self { entry: Some((restarts, last)) }
    }

    fn live(&self, event: Timestamp) -> Option<(u32, Timestamp)> {
        self.entry.filter(|(_, updated)| event.duration_since(*updated) <= MAX * 2)
    }

    /// Returns the earliest time for a retry after `event`, or `None` if it may happen now.
    pub(crate) fn until(&self, event: Timestamp, now: Timestamp) -> Option<Timestamp> {
        let (retries, _) = self.live(event)?;
        let until = event.saturating_add(repeated(retries)).unwrap_or(event);
        (until > now).then_some(until)
    }

    /// Records that the retry after `event` happens now.
    pub(crate) fn next(&mut self, event: Timestamp, now: Timestamp) {
        let retries = self.live(event).map_or(0, |(retries, _)| retries);
        self.entry = Some((retries.saturating_add(1), now));
    }

    /// The current delay; zero before the first retry.
    pub(crate) fn delay(&self) -> SignedDuration {
        self.entry.map_or(SignedDuration::ZERO, |(retries, _)| repeated(retries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::duration::GoDuration;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + seconds).unwrap()
    }

    #[test]
    fn doubles_to_five_minutes_and_forgets() {
        let mut b = BackOff::default();
        assert_eq!(b.until(at(0), at(0)), None, "the first restart is immediate");
        b.next(at(0), at(0));
        let mut event = 1;
        let mut seen = Vec::new();
        for _ in 0..7 {
            let until = b.until(at(event), at(event)).unwrap();
            seen.push(until.duration_since(at(event)).as_secs());
            assert_eq!(b.until(at(event), until), None);
            b.next(at(event), until);
            event = until.as_second() - 1_000_000 + 1;
        }
        assert_eq!(seen, [10, 20, 40, 80, 160, 300, 300]);
        assert_eq!(b.until(at(event + 601), at(event + 601)), None, "forgotten after ten quiet minutes");
    }

    #[test]
    fn prints_like_go() {
        for (seconds, text) in [(0, "0s"), (10, "10s"), (80, "1m20s"), (300, "5m0s"), (3661, "1h1m1s")] {
            assert_eq!(GoDuration::from(SignedDuration::from_secs(seconds)).to_string(), text);
        }
    }
}
