//! Throttles high-volume events: an initial burst, then a fixed rate.

use std::time::Duration;
use tokio::time::Instant;

/// The burst size. Upstream's scheduler uses 100.
const BURST: u32 = 500;
/// The interval between events after the burst. Upstream's scheduler uses 20 ms.
const INTERVAL: Duration = Duration::from_millis(5);

/// A rate limiter with a burst.
pub(super) struct Throttle {
    /// The time at which all events so far would have been written at the fixed rate.
    due: Instant,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self { due: Instant::now() }
    }

    /// Waits until one more may be written. Cancel-safe.
    pub(super) async fn ready(&self) {
        let ahead = self.due.saturating_duration_since(Instant::now());
        let wait = ahead.saturating_sub(INTERVAL * (BURST - 1));
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Records that an event was written.
    pub(super) fn step(&mut self) {
        self.due = self.due.max(Instant::now()) + INTERVAL;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn events_after_the_burst_are_throttled() {
        let mut throttle = Throttle::new();
        let began = Instant::now();
        let mut after = Vec::new();
        for _ in 0..700 {
            throttle.ready().await;
            throttle.step();
            after.push(began.elapsed());
        }
        assert_eq!(after[499], Duration::ZERO);
        assert!(after[500] >= INTERVAL);
        assert!(after[699] >= INTERVAL * 200 && after[699] < INTERVAL * 420, "{:?}", after[699]);
        tokio::time::advance(Duration::from_secs(60)).await;
        let later = Instant::now();
        for _ in 0..500 {
            throttle.ready().await;
            throttle.step();
        }
        assert_eq!(later.elapsed(), Duration::ZERO);
    }
}
