//! Timers, rate limits and backoff for loops.
#![forbid(unsafe_code)]

pub mod backoff;
mod bucket;

pub use backoff::Backoff;
pub use bucket::TokenBucket;

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Waits for between half and one and a half of `period`, until a time that all callers with this period share. In a loop, it
/// returns once per period.
///
/// On an idle node, waking the process costs more than most checks.
pub fn tick(period: Duration) -> Sleep {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (epoch, latest) = (*EPOCH, Instant::now() + period + period / 2);
    let excess = (latest - epoch).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    tokio::time::sleep_until(latest - Duration::from_nanos_u128(excess))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_that_start_at_different_times_expire_together() {
        let (period, start) = (Duration::from_secs(1), Instant::now());
        let mut deadlines = Vec::new();
        for _ in 0..6 {
            deadlines.push((tick(period).deadline() - start).as_millis());
            tokio::time::advance(Duration::from_millis(300)).await;
        }
        assert_eq!(deadlines, [1000, 1000, 2000, 2000, 2000, 3000]);
        assert_eq!(tick(Duration::ZERO).deadline(), Instant::now());
    }
}
