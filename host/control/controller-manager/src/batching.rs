//! Lets keys accumulate while a controller is called very often with few of them.
//!
//! A call costs two thread switches and runs on cold caches, whatever the number of its keys. The Leases of 5,000 nodes alone
//! would cause 500 calls a second.

use std::time::Duration;
use tokio::time::Instant;

/// The time between two batches that are not full, once the burst is used up.
const INTERVAL: Duration = Duration::from_millis(20);
/// The number of batches that are not delayed after a quiet period.
const BURST: u32 = 100;

/// A token bucket, represented by the time at which it is full again.
#[derive(Default)]
pub(crate) struct Batching(Option<Instant>);

impl Batching {
    /// Counts a batch that is not full. Returns the earliest time for the next one, if that must wait.
    pub(crate) fn next_after(&mut self, now: Instant) -> Option<Instant> {
        let full = *self.0.insert(self.0.map_or(now, |full| full.max(now)) + INTERVAL);
        (full - now > INTERVAL * BURST).then(|| full - INTERVAL * BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sustained_rate_is_limited() {
        let (mut batching, mut now) = (Batching::default(), Instant::now());
        for _ in 0..2 {
            assert!((0..BURST).all(|_| batching.next_after(now).is_none()));
            for _ in 0..1000 {
                assert_eq!(batching.next_after(now), Some(now + INTERVAL));
                now += INTERVAL;
            }
            now += INTERVAL * BURST;
        }
    }
}
