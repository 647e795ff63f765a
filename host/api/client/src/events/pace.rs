//! When Events follow that there are very many of: some at once, then one by one.

use std::time::Duration;
use tokio::time::Instant;

/// Written at once; upstream's scheduler writes 100.
const AT_ONCE: u32 = 500;
/// Time between two beyond; upstream's scheduler takes 20 ms.
const EVERY: Duration = Duration::from_millis(5);

/// See the module.
pub(super) struct Pace {
    /// When all that was let through would have been, one by one.
    due: Instant,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { due: Instant::now() }
    }

    /// Waits until one more may be written. Cancel-safe.
    pub(super) async fn ready(&self) {
        let ahead = self.due.saturating_duration_since(Instant::now());
        let wait = ahead.saturating_sub(EVERY * (AT_ONCE - 1));
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// One was written.
    pub(super) fn step(&mut self) {
        self.due = self.due.max(Instant::now()) + EVERY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_beyond_the_first_follows_one_by_one() {
        let mut pace = Pace::new();
        let began = Instant::now();
        let mut after = Vec::new();
        for _ in 0..700 {
            pace.ready().await;
            pace.step();
            after.push(began.elapsed());
        }
        assert_eq!(after[499], Duration::ZERO);
        assert!(after[500] >= EVERY);
        assert!(after[699] >= EVERY * 200 && after[699] < EVERY * 420, "{:?}", after[699]);
        tokio::time::advance(Duration::from_secs(60)).await;
        let later = Instant::now();
        for _ in 0..500 {
            pace.ready().await;
            pace.step();
        }
        assert_eq!(later.elapsed(), Duration::ZERO);
    }
}
