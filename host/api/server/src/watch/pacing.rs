//! Spreads the writes to the watches that accept deltas over time.
//!
//! Every node watches all EndpointSlices, and a write to a connection costs much more than a delta. Thousands of writes at
//! the same moment would also delay every other request. A watch with a change therefore waits for its turn, and then sends
//! all changes that it has by then.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two writes, unless [`MAX_WAIT`] requires less.
const INTERVAL: Duration = Duration::from_micros(400);
/// The same as kube-proxy's default `minSyncPeriod`.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The time of the next free turn. Each paced watch holds a clone.
#[derive(Clone, Default)]
pub(crate) struct Pacing(Arc<Mutex<Option<Instant>>>);

impl Pacing {
    /// Reserves the next free turn, and returns the time until it.
    fn reserve(&self, now: Instant) -> Duration {
        let watches = u32::try_from(Arc::strong_count(&self.0) - 1).unwrap_or(u32::MAX);
        let mut free = self.0.lock();
        let turn = free.map_or(now, |free| free.clamp(now, now + MAX_WAIT));
        *free = Some(turn + INTERVAL.min(MAX_WAIT / watches.max(1)));
        turn - now
    }

    /// Waits until the watch may write.
    pub(super) async fn turn(&self) {
        let wait = self.reserve(Instant::now());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_are_evenly_spaced_within_a_second() {
        for (count, micros) in [(3, 400), (5000, 200)] {
            let (pacing, now) = (Pacing::default(), Instant::now());
            let watches = vec![pacing.clone(); count];
            for (watch, position) in watches.iter().zip(0..) {
                assert_eq!(watch.reserve(now), Duration::from_micros(micros * position));
            }
            assert_eq!(watches[0].reserve(now + MAX_WAIT), Duration::ZERO);
        }
    }

    #[test]
    fn watches_that_end_before_their_turn_do_not_prolong_the_wait() {
        let (pacing, now) = (Pacing::default(), Instant::now());
        assert_eq!((0..10_000).map(|_| pacing.clone().reserve(now)).max(), Some(MAX_WAIT));
    }
}
