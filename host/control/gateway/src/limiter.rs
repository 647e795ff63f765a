//! Limits the rate and concurrency of an endpoint, and shares them between namespaces.
//!
//! Each namespace has at most one request in the endpoint's first-in, first-out queue, so namespaces take turns.

use crate::endpoint::EffectiveLimits;
use crate::keyed::{Handle, Keyed};
use orlop_polling::TokenBucket;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The number of requests in progress on a master at which each endpoint is limited to one.
const MAX_TOTAL: usize = 256;
/// An idle endpoint can send the requests of this period at once.
const BURST: Duration = Duration::from_secs(2);

pub(crate) struct Limiter {
    limits: EffectiveLimits,
    namespaces: Keyed<Share>,
    /// Locked by the request at the head of the queue.
    rate: Mutex<Rate>,
    in_flight: AtomicUsize,
    /// The requests in progress to all endpoints.
    total: Arc<AtomicUsize>,
    released: Notify,
}

struct Share {
    slots: Arc<Semaphore>,
    turn: Mutex<()>,
}

struct Rate {
    bucket: TokenBucket,
    not_before: Option<Instant>,
}

/// Held while a request is in progress.
pub(crate) struct Permit<'a> {
    limiter: &'a Limiter,
    _slot: Option<OwnedSemaphorePermit>,
    _share: Handle<'a, Share>,
}

impl Limiter {
    pub(crate) fn new(limits: EffectiveLimits, total: Arc<AtomicUsize>) -> Self {
        Self {
            limits,
            namespaces: Keyed::default(),
            rate: Mutex::new(Rate { bucket: TokenBucket::new(BURST), not_before: None }),
            in_flight: AtomicUsize::new(0),
            total,
            released: Notify::new(),
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(SeqCst)
    }

    /// Waits until the namespace may send a request. Cancel-safe.
    pub(crate) async fn acquire<'a>(&'a self, namespace: &'a str) -> Permit<'a> {
        let share = self.namespaces.get(namespace, || Share {
            slots: Arc::new(Semaphore::new(self.limits.concurrency.div_ceil(2))),
            turn: Mutex::default(),
        });
        let slot = share.slots.clone().acquire_owned().await.ok();
        let turn = share.turn.lock().await;

        let mut rate = self.rate.lock().await;
        if let Some(time) = rate.not_before {
            tokio::time::sleep_until(time).await;
        }
        while !self.has_capacity() {
            self.released.notified().await;
        }

        rate.not_before = rate.bucket.take(self.limits.interval, Instant::now());
        self.in_flight.fetch_add(1, SeqCst);
        self.total.fetch_add(1, SeqCst);
        drop(turn);
        Permit { limiter: self, _slot: slot, _share: share }
    }

    /// An endpoint takes no more of the total than it leaves to the others. It can always send one request, so it only
    /// ever waits for its own.
    fn has_capacity(&self) -> bool {
        let free = MAX_TOTAL.saturating_sub(self.total.load(SeqCst));
        self.in_flight() < self.limits.concurrency.min(free).max(1)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.limiter.in_flight.fetch_sub(1, SeqCst);
        self.limiter.total.fetch_sub(1, SeqCst);
        self.limiter.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn take_all<'a>(limiter: &'a Limiter, namespace: &'a str) -> Vec<Permit<'a>> {
        std::iter::from_fn(|| limiter.acquire(namespace).now_or_never()).collect()
    }

    #[test]
    fn a_namespace_gets_half_of_the_concurrency() {
        let limiter = Limiter::new(EffectiveLimits::NAMED, Arc::default());
        let permits = ["a", "b", "c"].map(|namespace| take_all(&limiter, namespace));
        assert_eq!(permits.each_ref().map(Vec::len), [8, 8, 0]);

        drop(permits);
        assert_eq!(take_all(&limiter, "c").len(), 8);
    }

    #[test]
    fn stalled_endpoints_leave_capacity_for_others() {
        let limits = EffectiveLimits { concurrency: 128, ..EffectiveLimits::NAMED };
        let total = Arc::<AtomicUsize>::default();
        let limiters = [(); 11].map(|()| Limiter::new(limits, total.clone()));

        let permits = limiters.each_ref().map(|limiter| take_all(limiter, "a"));
        assert_eq!(permits.each_ref().map(Vec::len), [64, 64, 64, 32, 16, 8, 4, 2, 1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn namespaces_take_turns_at_the_rate_limit() {
        let limits = EffectiveLimits { interval: Duration::from_secs(1), ..EffectiveLimits::NAMED };
        let limiter = Limiter::new(limits, Arc::default());
        let start = Instant::now();
        let send = async |namespace| {
            limiter.acquire(namespace).await;
            start.elapsed().as_secs()
        };

        let seconds = futures::future::join_all(["a", "a", "a", "a", "a", "a", "a", "b"].map(send)).await;
        assert_eq!(seconds, [0, 0, 0, 1, 3, 4, 5, 2]);
    }
}
