//! A queue of keys with client-go's semantics.
//!
//! - A key is queued at most once. Adding a queued key has no effect.
//! - Only one worker processes a key at a time. A key that is added while it is being processed is
//!   queued again after [`WorkQueue::done`].
//! - [`WorkQueue::add_rate_limited`] applies exponential backoff per key (5 ms to 1000 s) and a
//!   token bucket over all keys (10 per second, burst of 100).
//!
//! Source of the constants: `k8s.io/client-go/util/workqueue`, `DefaultTypedControllerRateLimiter`.
//!
//! There is no background task. Delayed keys become ready inside [`WorkQueue::get`], which sleeps until the first one
//! is due, so an idle queue costs nothing.

mod metrics;

use metrics::QueueMetrics;
use orlop_polling::backoff;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The capacity that an empty queue keeps. At startup, a queue may hold a key for every pod.
const IDLE_CAPACITY: usize = 64;

/// The rate limits for retries.
#[derive(Clone, Copy, Debug)]
pub struct RateLimits {
    /// Delay after the first failure of a key.
    pub base: Duration,
    /// Longest delay of a key.
    pub max: Duration,
    /// Retries per second over all keys.
    pub per_second: f64,
    /// The burst size of the token bucket.
    pub burst: f64,
}

impl Default for RateLimits {
    fn default() -> Self {
        Self {
            base: Duration::from_millis(5),
            max: Duration::from_secs(1000),
            per_second: 10.0,
            burst: 100.0,
        }
    }
}

/// A shared queue; clones are handles to the same queue.
pub struct WorkQueue<K> {
    shared: Arc<Shared<K>>,
}

impl<K> Clone for WorkQueue<K> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

struct Shared<K> {
    state: Mutex<State<K>>,
    /// Wakes one waiter of `get` when a key becomes ready or the earliest due time changes.
    wake: Notify,
}

struct State<K> {
    limits: RateLimits,
    /// Ready keys that no worker holds, in order. A subset of `dirty`.
    queue: VecDeque<K>,
    /// Keys that need processing, with the time at which they were added.
    dirty: HashMap<K, Instant>,
    /// Keys being processed, with their start time.
    processing: HashMap<K, Instant>,
    /// Delayed keys by due time. An entry is stale if `due` disagrees with it.
    heap: BinaryHeap<Reverse<(Instant, u64)>>,
    delayed: HashMap<u64, K>,
    due: HashMap<K, (Instant, u64)>,
    serial: u64,
    failures: HashMap<K, u32>,
    tokens: f64,
    refilled: Instant,
    closed: bool,
    metrics: Option<QueueMetrics>,
}

impl<K: Clone + Eq + Hash> Default for WorkQueue<K> {
    fn default() -> Self {
        Self::new(RateLimits::default())
    }
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    /// An empty queue.
    #[must_use]
    pub fn new(limits: RateLimits) -> Self {
        let state = State {
            limits,
            queue: VecDeque::new(),
            dirty: HashMap::new(),
            processing: HashMap::new(),
            heap: BinaryHeap::new(),
            delayed: HashMap::new(),
            due: HashMap::new(),
            serial: 0,
            failures: HashMap::new(),
            tokens: limits.burst,
            refilled: Instant::now(),
            closed: false,
            metrics: None,
        };
        Self { shared: Arc::new(Shared { state: Mutex::new(state), wake: Notify::new() }) }
    }

    /// Creates an empty queue that reports metrics under this name.
    #[must_use]
    pub fn named(name: &str) -> Self
    where
        K: Send + 'static,
    {
        let queue = Self::default();
        queue.shared.state.lock().metrics = Some(QueueMetrics::new(name));
        let shared = Arc::downgrade(&queue.shared);
        orlop_telemetry::metrics::before_reading(move || {
            let Some(shared) = shared.upgrade() else { return false };
            let state = shared.state.lock();
            state.metrics.as_ref().inspect(|m| m.show(state.queue.len(), state.processing.values()));
            true
        });
        queue
    }

    /// Adds a key now.
    pub fn add(&self, key: K) {
        let ready = self.shared.state.lock().add(key);
        if ready {
            self.shared.wake.notify_one();
        }
    }

    /// Adds a key after `delay`. If the key is already delayed, the earlier time wins.
    pub fn add_after(&self, key: K, delay: Duration) {
        if delay.is_zero() {
            return self.add(key);
        }
        let earlier = self.shared.state.lock().delay(key, Instant::now() + delay);
        if earlier {
            self.shared.wake.notify_one();
        }
    }

    /// Adds a key after its current backoff, and counts another failure. Returns the delay.
    pub fn add_rate_limited(&self, key: K) -> Duration {
        let delay = self.shared.state.lock().penalty(&key);
        self.add_after(key, delay);
        delay
    }

    /// Resets a key's backoff, after it has succeeded or been abandoned.
    pub fn forget(&self, key: &K) {
        self.shared.state.lock().failures.remove(key);
    }

    /// Failures of a key since it was last forgotten.
    #[must_use]
    pub fn num_requeues(&self, key: &K) -> u32 {
        self.shared.state.lock().failures.get(key).copied().unwrap_or(0)
    }

    /// Waits for the next key. Returns `None` after [`WorkQueue::shut_down`]. Call [`WorkQueue::done`] after processing
    /// the key. Cancel-safe.
    pub async fn get(&self) -> Option<K> {
        self.get_batch(1).await.and_then(|mut keys| keys.pop())
    }

    /// Waits for a key, then takes up to `max` ready keys. Returns `None` after [`WorkQueue::shut_down`]. Call
    /// [`WorkQueue::done`] for each key. Cancel-safe.
    pub async fn get_batch(&self, max: usize) -> Option<Vec<K>> {
        loop {
            let next = {
                let mut state = self.shared.state.lock();
                let next = state.promote_due(Instant::now());
                if !state.queue.is_empty() {
                    let keys: Vec<K> = (0..max.max(1)).map_while(|_| state.take()).collect();
                    let more = !state.queue.is_empty();
                    drop(state);
                    if more {
                        self.shared.wake.notify_one();
                    }
                    return Some(keys);
                }
                if state.closed {
                    drop(state);
                    // Pass the wake-up on to the next waiter.
                    self.shared.wake.notify_one();
                    return None;
                }
                next
            };
            match next {
                Some(due) => tokio::select! {
                    () = self.shared.wake.notified() => {}
                    () = tokio::time::sleep_until(due) => {}
                },
                None => self.shared.wake.notified().await,
            }
        }
    }

    /// Marks a key as processed. If it was added again in the meantime, it becomes ready immediately.
    pub fn done(&self, key: &K) {
        let ready = {
            let mut state = self.shared.state.lock();
            if let (Some(since), Some(metrics)) = (state.processing.remove(key), &state.metrics) {
                metrics.worked.observe(since.elapsed().as_secs_f64());
            }
            if state.dirty.contains_key(key) && !state.closed {
                state.queue.push_back(key.clone());
                true
            } else {
                false
            }
        };
        if ready {
            self.shared.wake.notify_one();
        }
    }

    /// Number of keys that are ready and wait for a worker.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.state.lock().queue.len()
    }

    /// Whether no key is ready.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether nothing is ready, held by a worker or delayed.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let state = self.shared.state.lock();
        state.queue.is_empty() && state.processing.is_empty() && state.due.is_empty()
    }

    /// Stops accepting keys. [`WorkQueue::get`] returns `None` once the ready keys have been taken.
    pub fn shut_down(&self) {
        self.shared.state.lock().closed = true;
        self.shared.wake.notify_one();
    }
}

impl<K: Clone + Eq + Hash> State<K> {
    /// Whether a worker must be woken.
    fn add(&mut self, key: K) -> bool {
        if self.closed || self.dirty.contains_key(&key) {
            return false;
        }
        self.dirty.insert(key.clone(), Instant::now());
        self.metrics.as_ref().inspect(|metrics| metrics.adds.inc());
        if self.processing.contains_key(&key) {
            return false;
        }
        self.queue.push_back(key);
        true
    }

    /// Whether the key is now due before all others.
    fn delay(&mut self, key: K, at: Instant) -> bool {
        if self.closed || self.due.get(&key).is_some_and(|(known, _)| *known <= at) {
            return false;
        }
        self.serial += 1;
        let first = self.heap.peek().is_none_or(|Reverse((due, _))| at < *due);
        self.heap.push(Reverse((at, self.serial)));
        if let Some((_, stale)) = self.due.insert(key.clone(), (at, self.serial)) {
            self.delayed.remove(&stale);
        }
        self.delayed.insert(self.serial, key);
        first
    }

    /// Moves the due keys to the queue and returns the next due time.
    fn promote_due(&mut self, now: Instant) -> Option<Instant> {
        while let Some(Reverse((at, serial))) = self.heap.peek().copied() {
            let stale = !self.delayed.contains_key(&serial);
            if at > now && !stale {
                return Some(at);
            }
            self.heap.pop();
            if let Some(key) = self.delayed.remove(&serial) {
                self.due.remove(&key);
                self.add(key);
            }
        }
        None
    }

    fn take(&mut self) -> Option<K> {
        let key = self.queue.pop_front()?;
        let now = Instant::now();
        if let (Some(since), Some(metrics)) = (self.dirty.remove(&key), &self.metrics) {
            metrics.waited.observe((now - since).as_secs_f64());
        }
        if self.queue.is_empty() && self.queue.capacity() > 4 * IDLE_CAPACITY {
            self.queue.shrink_to(IDLE_CAPACITY);
            self.dirty.shrink_to(IDLE_CAPACITY);
        }
        self.processing.insert(key.clone(), now);
        Some(key)
    }

    fn penalty(&mut self, key: &K) -> Duration {
        self.metrics.as_ref().inspect(|metrics| metrics.retries.inc());
        let failures = self.failures.entry(key.clone()).or_insert(0);
        let own = backoff::delay(self.limits.base, self.limits.max, *failures);
        *failures = failures.saturating_add(1);
        let now = Instant::now();
        let fresh = now.duration_since(self.refilled).as_secs_f64() * self.limits.per_second;
        self.refilled = now;
        self.tokens = (self.tokens + fresh).min(self.limits.burst) - 1.0;
        let shared = if self.tokens < 0.0 {
            Duration::from_secs_f64(-self.tokens / self.limits.per_second)
        } else {
            Duration::ZERO
        };
        own.max(shared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_memory_of_a_burst_is_released() {
        let queue = WorkQueue::default();
        (0..10_000).for_each(|key| queue.add(key));
        for key in 0..10_000 {
            assert_eq!(queue.get().await, Some(key));
            queue.done(&key);
        }
        let state = queue.shared.state.lock();
        assert!(state.queue.capacity() + state.dirty.capacity() < 4 * IDLE_CAPACITY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_is_queued_once_and_held_by_one_worker() {
        let queue = WorkQueue::default();
        queue.add("a");
        queue.add("a");
        queue.add("b");
        assert_eq!(queue.get_batch(10).await.unwrap(), ["a", "b"]);
        queue.add("a");
        assert!(queue.is_empty(), "held keys are not handed out again");
        queue.done(&"a");
        assert_eq!(queue.get().await, Some("a"));
        queue.done(&"a");
        queue.done(&"b");
        assert!(queue.is_idle());
    }

    #[tokio::test(start_paused = true)]
    async fn delays_expire_in_order_and_the_earliest_wins() {
        let queue = WorkQueue::default();
        let start = Instant::now();
        queue.add_after("late", Duration::from_secs(60));
        queue.add_after("early", Duration::from_secs(5));
        queue.add_after("late", Duration::from_secs(20));
        queue.add_after("early", Duration::from_secs(50));
        assert_eq!(queue.get().await, Some("early"));
        assert_eq!(start.elapsed().as_secs(), 5);
        assert_eq!(queue.get().await, Some("late"));
        assert_eq!(start.elapsed().as_secs(), 20);
        queue.done(&"early");
        queue.done(&"late");
        assert!(queue.is_idle());
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_learns_of_an_earlier_delay() {
        let queue = WorkQueue::default();
        let start = Instant::now();
        queue.add_after(1, Duration::from_secs(100));
        let other = queue.clone();
        let waiter = async { (other.get().await, start.elapsed().as_secs()) };
        let adder = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            queue.add_after(2, Duration::from_secs(1));
        };
        let (got, ()) = tokio::join!(waiter, adder);
        assert_eq!(got, (Some(2), 2));
    }

    #[tokio::test(start_paused = true)]
    async fn failures_back_off_and_are_forgotten() {
        let queue = WorkQueue::default();
        let delays: Vec<_> = (0..4).map(|_| queue.add_rate_limited("a").as_millis()).collect();
        assert_eq!(delays, [5, 10, 20, 40]);
        assert_eq!(queue.num_requeues(&"a"), 4);
        queue.forget(&"a");
        assert_eq!(queue.add_rate_limited("a").as_millis(), 5);
        for _ in 0..40 {
            queue.add_rate_limited("b");
        }
        assert_eq!(queue.add_rate_limited("b"), Duration::from_secs(1000));
    }

    #[tokio::test(start_paused = true)]
    async fn the_bucket_limits_all_keys_together() {
        let queue = WorkQueue::default();
        let delays: Vec<_> = (0..105).map(|key| queue.add_rate_limited(key)).collect();
        assert_eq!(delays[99], Duration::from_millis(5));
        assert_eq!(delays[104].as_millis(), 500);
    }

    #[tokio::test]
    async fn shutting_down_ends_all_workers() {
        let queue = WorkQueue::<u32>::default();
        queue.add(1);
        queue.shut_down();
        queue.add(2);
        assert_eq!(queue.get().await, Some(1));
        let (a, b) = tokio::join!(queue.get(), queue.get());
        assert_eq!((a, b), (None, None));
    }
}
