//! Exponential backoff that never gives up. For a limited number of attempts, use `backon` directly.

use backon::{BackoffBuilder, ExponentialBuilder};
use std::time::Duration;

/// The delays of a loop that retries until it succeeds.
#[derive(Debug)]
pub struct Backoff {
    builder: ExponentialBuilder,
    delays: <ExponentialBuilder as BackoffBuilder>::Backoff,
}

impl Backoff {
    /// The delay starts at `first`, and doubles up to `max`.
    #[must_use]
    pub fn new(first: Duration, max: Duration) -> Self {
        Self::unlimited(ExponentialBuilder::new().with_min_delay(first).with_max_delay(max))
    }

    /// Like [`Self::new`], but each delay is shortened at random by up to half, so that the clients of a server that
    /// failed do not retry together.
    #[must_use]
    pub fn jittered(first: Duration, max: Duration) -> Self {
        // backon's jitter only adds, by up to the delay itself.
        Self::unlimited(
            ExponentialBuilder::new().with_min_delay(first / 2).with_max_delay(max / 2).with_jitter(),
        )
    }

    fn unlimited(builder: ExponentialBuilder) -> Self {
        let builder = builder.without_max_times();
        Self { builder, delays: builder.build() }
    }

    /// Returns the delay after one more failure.
    pub fn next_delay(&mut self) -> Duration {
        self.delays.next().unwrap_or(Duration::MAX)
    }

    /// Starts again at the first delay.
    pub fn reset(&mut self) {
        self.delays = self.builder.build();
    }
}

/// Returns `first`, doubled for each of the earlier `retries`, and at most `max`. It is for callers that store a count.
///
/// backon does not fit them: it can only iterate, and it multiplies in `f32`, so that 5 ms doubles to 9.9999998 ms.
/// Kubernetes' delays and the scheduler's timers must be exact.
#[must_use]
pub fn delay(first: Duration, max: Duration, retries: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(retries)).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_secs(1);
    const MAX: Duration = Duration::from_secs(30);
    const SECONDS: [u64; 8] = [1, 2, 4, 8, 16, 30, 30, 30];

    #[test]
    fn delays_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(FIRST, MAX);
        assert_eq!(SECONDS.map(|_| backoff.next_delay()), SECONDS.map(Duration::from_secs));

        backoff.reset();
        assert_eq!(backoff.next_delay(), FIRST);
    }

    #[test]
    fn jitter_shortens_a_delay_by_up_to_half() {
        let mut backoff = Backoff::jittered(FIRST, MAX);
        for whole in SECONDS.map(Duration::from_secs) {
            let delay = backoff.next_delay();
            assert!((whole / 2..=whole).contains(&delay), "{delay:?} of {whole:?}");
        }
    }

    #[test]
    fn the_delay_of_a_count_is_exact_and_never_overflows() {
        let millis = |retries| delay(Duration::from_millis(5), Duration::from_secs(1000), retries);
        assert_eq!(
            [0, 1, 17, 18, 32, u32::MAX].map(millis),
            [5, 10, 655_360, 1_000_000, 1_000_000, 1_000_000].map(Duration::from_millis)
        );
    }
}
