//! Shares an expensive result between all requests, so that its cost does not depend on their number.

use crate::internal;
use orlop_apimachinery::Status;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

const MIN_LIFETIME: Duration = Duration::from_secs(2);
const MAX_LIFETIME: Duration = Duration::from_mins(1);
/// Within these limits, a result is reused for this many times as long as it took to compute.
const LIFETIME_FACTOR: u32 = 20;

struct Entry<T> {
    result: Result<Arc<T>, Status>,
    expires: Instant,
}

#[derive(Default)]
pub(crate) struct Cached<T>(Arc<Mutex<Option<Entry<T>>>>);

impl<T: Send + Sync + 'static> Cached<T> {
    /// Returns the last result, or runs `compute` if it has expired.
    ///
    /// Cancel-safe: the computation continues, so a client cannot repeat it by disconnecting.
    pub(crate) async fn get(
        &self,
        tasks: &TaskTracker,
        compute: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<Arc<T>, Status> {
        let mut entry = self.0.clone().lock_owned().await;
        let start = Instant::now();
        if let Some(current) = entry.as_ref().filter(|entry| start < entry.expires) {
            return current.result.clone();
        }

        let refresh = tasks.spawn(async move {
            let result = compute.await.map(Arc::new);
            let lifetime = match result {
                Ok(_) => (start.elapsed() * LIFETIME_FACTOR).clamp(MIN_LIFETIME, MAX_LIFETIME),
                Err(_) => MIN_LIFETIME,
            };
            *entry = Some(Entry { result: result.clone(), expires: Instant::now() + lifetime });
            result
        });
        refresh.await.map_err(internal)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_slow_result_is_reused_even_if_its_request_was_cancelled() {
        let cached = Cached::default();
        let tasks = TaskTracker::new();
        let get = |value: u32| cached.get(&tasks, sleep(Duration::from_secs(1)).map(move |()| Ok(value)));

        assert!(get(1).now_or_never().is_none());
        assert_eq!(*get(2).await.unwrap(), 1);

        sleep(Duration::from_secs(15)).await;
        assert_eq!(*get(3).await.unwrap(), 1);

        sleep(Duration::from_secs(10)).await;
        assert_eq!(*get(4).await.unwrap(), 4);
    }
}
