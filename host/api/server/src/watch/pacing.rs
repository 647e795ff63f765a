//! Spreads the writes to the watches that accept deltas over time.
//!
//! Every node watches all EndpointSlices, and a write to a connection costs much more than a delta. Thousands of writes at
//! the same moment would also delay every other request. A watch with a change therefore waits for its turn, and then sends
//! all changes that it has by then.
//!
//! A turn that starts late shows that requests wait for a CPU too. The turns then move further apart, so that fewer writes
//! carry the same changes.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two writes, unless [`MAX_WAIT`] requires less.
const INTERVAL: Duration = Duration::from_micros(400);
/// The same as kube-proxy's default `minSyncPeriod`.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The largest factor by which a busy server stretches [`INTERVAL`] and [`MAX_WAIT`].
const MAX_SLOWDOWN: u32 = 3;
/// A turn that is delayed by more than this is late.
const LATE: Duration = Duration::from_millis(10);
/// The number of punctual turns that make up for a late one.
const LATE_WEIGHT: u32 = 50;
/// The pressure at which the slowdown is at its maximum.
const MAX_PRESSURE: u32 = 200 * LATE_WEIGHT;

#[derive(Default)]
struct Schedule {
    next_free: Option<Instant>,
    /// Rises with each late turn, and falls with each other one.
    pressure: u32,
}

impl Schedule {
    fn stretch(&self, time: Duration) -> Duration {
        time + time * (MAX_SLOWDOWN - 1) * self.pressure / MAX_PRESSURE
    }
}

/// The schedule of the turns. Each paced watch holds a clone.
#[derive(Clone, Default)]
pub(crate) struct Pacing(Arc<Mutex<Schedule>>);

impl Pacing {
    /// Reserves the next free turn, and returns its time.
    fn reserve(&self, now: Instant) -> Instant {
        let watches = u32::try_from(Arc::strong_count(&self.0) - 1).unwrap_or(u32::MAX);
        let mut schedule = self.0.lock();
        let turn = schedule.next_free.map_or(now, |free| free.clamp(now, now + MAX_WAIT * MAX_SLOWDOWN));
        schedule.next_free = Some(turn + schedule.stretch(INTERVAL.min(MAX_WAIT / watches.max(1))));
        turn
    }

    /// Records how long after its time a turn started.
    fn observe(&self, delay: Duration) {
        let pressure = &mut self.0.lock().pressure;
        *pressure =
            if delay > LATE { MAX_PRESSURE.min(*pressure + LATE_WEIGHT) } else { pressure.saturating_sub(1) };
    }

    /// Waits until the watch may write.
    pub(super) async fn turn(&self) {
        let now = Instant::now();
        let turn = self.reserve(now);
        if turn > now {
            tokio::time::sleep_until(turn).await;
        }
        self.observe(turn.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time between the turns of 5,000 watches.
    fn spacing(pacing: &Pacing) -> Duration {
        let (watches, now) = (vec![pacing.clone(); 5000], Instant::now());
        pacing.0.lock().next_free = None;
        let first = watches[0].reserve(now);
        watches[1].reserve(now) - first
    }

    #[test]
    fn turns_are_evenly_spaced_within_a_second() {
        for (count, micros) in [(3, 400), (5000, 200)] {
            let (pacing, now) = (Pacing::default(), Instant::now());
            let watches = vec![pacing.clone(); count];
            for (watch, position) in watches.iter().zip(0..) {
                assert_eq!(watch.reserve(now) - now, Duration::from_micros(micros * position));
            }
            assert_eq!(watches[0].reserve(now + MAX_WAIT), now + MAX_WAIT);
        }
    }

    #[test]
    fn watches_that_end_before_their_turn_do_not_prolong_the_wait() {
        let (pacing, now) = (Pacing::default(), Instant::now());
        let last = (0..10_000).map(|_| pacing.clone().reserve(now)).max();
        assert_eq!(last, Some(now + MAX_WAIT * MAX_SLOWDOWN));
    }

    #[tokio::test(start_paused = true)]
    async fn late_turns_slow_the_writes_down_until_they_are_punctual_again() {
        let pacing = Pacing::default();
        let turns = |count| futures::future::join_all((0..count).map(|_| pacing.turn()));
        // The clock jumps past all turns, as if the server had been busy.
        tokio::join!(biased; turns(1000), async {
            tokio::task::yield_now().await;
            tokio::time::advance(MAX_WAIT * 10).await;
        });
        assert_eq!(spacing(&pacing), Duration::from_micros(600));
        for _ in 0..MAX_PRESSURE {
            pacing.turn().await;
        }
        assert_eq!(spacing(&pacing), Duration::from_micros(200));
    }

    #[test]
    fn occasional_late_turns_do_not_accumulate() {
        let pacing = Pacing::default();
        for turn in 0..100_000 {
            pacing.observe(if turn % 100 == 0 { LATE * 2 } else { LATE });
        }
        assert_eq!(spacing(&pacing), Duration::from_micros(200));
    }
}
