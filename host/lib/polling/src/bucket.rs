//! A rate limit for loops that handle all pending changes in each round.

use std::time::Duration;
use tokio::time::Instant;

/// A token bucket whose tokens are time. It refills at one second per second.
pub struct TokenBucket {
    burst: Duration,
    full_at: Option<Instant>,
}

impl TokenBucket {
    /// Creates a full bucket.
    #[must_use]
    pub const fn new(burst: Duration) -> Self {
        Self { burst, full_at: None }
    }

    /// Takes the cost of a round. Returns the earliest time for the next one, if that must wait.
    pub fn take(&mut self, cost: Duration, now: Instant) -> Option<Instant> {
        let full_at = *self.full_at.insert(self.full_at.map_or(now, |at| at.max(now)) + cost);
        (full_at - now > self.burst).then(|| full_at - self.burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sustained_rate_is_limited() {
        let cost = Duration::from_millis(20);
        let (mut bucket, mut now) = (TokenBucket::new(cost * 100), Instant::now());
        for _ in 0..2 {
            assert!((0..100).all(|_| bucket.take(cost, now).is_none()));
            for _ in 0..1000 {
                assert_eq!(bucket.take(cost, now), Some(now + cost));
                now += cost;
            }
            now += cost * 100;
        }
    }
}
