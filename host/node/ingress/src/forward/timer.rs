//! The timer that limits the wait for a backend's response.

use parking_lot::Mutex;
use std::pin::Pin;
use tokio::time::{Instant, Sleep};

/// A timer that successive requests of a client connection share. It stays armed between them, because arming a timer
/// makes the runtime wake its own event loop with a system call.
#[derive(Default)]
pub(crate) struct Timer(Mutex<Option<Pin<Box<Sleep>>>>);

impl Timer {
    /// Runs `work` until `deadline`, which is evaluated again whenever the previous one is reached. Concurrent callers
    /// get a timer of their own.
    pub(super) async fn limit<T>(
        &self,
        work: Pin<&mut impl Future<Output = T>>,
        deadline: impl Fn() -> Option<Instant>,
    ) -> Option<T> {
        let mut timer = self.0.lock().take();
        let expired = async {
            while let Some(at) = deadline() {
                let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(at)));
                if timer.is_elapsed() && at <= Instant::now() {
                    return;
                }
                if timer.is_elapsed() || at < timer.deadline() {
                    timer.as_mut().reset(at);
                }
                timer.await;
            }
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            result = work => Some(result),
            () = expired => None,
        };
        *self.0.lock() = timer;
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn each_request_has_its_own_deadline() {
        let timer = Timer::default();
        // The duration of the work, its limit, and whether it completes.
        for (work, limit, completes) in
            [(1, 60, true), (9, 2, false), (1, 3, true), (5, 6, true), (7, 6, false)]
        {
            let (start, seconds) = (Instant::now(), Duration::from_secs);
            let result =
                timer.limit(pin!(tokio::time::sleep(seconds(work))), || Some(start + seconds(limit))).await;
            assert_eq!((result.is_some(), start.elapsed()), (completes, seconds(work.min(limit))));
        }
        assert!(timer.limit(pin!(tokio::time::sleep(Duration::from_hours(9))), || None).await.is_some());
    }
}
