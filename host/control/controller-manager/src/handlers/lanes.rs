//! Limits the decisions in progress, so that neither a slow endpoint nor one namespace delays the others.
//!
//! A decision holds one slot: in the local lane at first, and then in the lane of its last request or sleep.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const SLOTS_PER_LANE: usize = 32;
const SLOTS_PER_NAMESPACE: usize = 8;
/// The total size of the decisions that wait between two lanes.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// The size of a decision, apart from its request.
const OVERHEAD_BYTES: usize = 8 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    /// For decisions that have not left the cluster.
    Local,
    /// One of the declared endpoints.
    Endpoint(String),
    Images,
    Sleep,
}

pub(super) struct Slot {
    pub(super) lane: Lane,
    permits: Vec<OwnedSemaphorePermit>,
}

/// A lane, or one namespace's share of it.
type Scope = (Lane, Option<String>);

pub(super) struct Lanes {
    semaphores: Mutex<HashMap<Scope, Weak<Semaphore>>>,
    waiting_bytes: Semaphore,
}

impl Lanes {
    pub(super) fn new() -> Self {
        Self { semaphores: Mutex::default(), waiting_bytes: Semaphore::new(MAX_WAITING_BYTES) }
    }

    fn semaphore(&self, scope: Scope, slots: usize) -> Arc<Semaphore> {
        let mut all = self.semaphores.lock();
        if let Some(existing) = all.get(&scope).and_then(Weak::upgrade) {
            return existing;
        }

        if all.len() == all.capacity() {
            all.retain(|_, semaphore| semaphore.strong_count() > 0);
            let used = all.len();
            all.reserve(used);
        }
        let semaphore = Arc::new(Semaphore::new(slots));
        all.insert(scope, Arc::downgrade(&semaphore));
        semaphore
    }

    /// The namespace's share comes first, so that few of its keys are ever in the lane's queue.
    fn semaphores(&self, lane: &Lane, namespace: &str) -> [Arc<Semaphore>; 2] {
        [
            self.semaphore((lane.clone(), Some(namespace.to_owned())), SLOTS_PER_NAMESPACE),
            self.semaphore((lane.clone(), None), SLOTS_PER_LANE),
        ]
    }

    /// Cancel-safe.
    pub(super) async fn acquire(&self, lane: Lane, namespace: &str) -> Slot {
        let mut permits = Vec::new();
        for semaphore in self.semaphores(&lane, namespace) {
            permits.extend(semaphore.acquire_owned().await);
        }
        Slot { lane, permits }
    }

    pub(super) fn try_acquire(&self, lane: &Lane, namespace: &str) -> Option<Slot> {
        let permits = self.semaphores(lane, namespace).into_iter().map(|it| it.try_acquire_owned().ok());
        Some(Slot { lane: lane.clone(), permits: permits.collect::<Option<_>>()? })
    }

    /// Releases the slot of a decision of this size, and waits for one in another lane. If too much is waiting already, the
    /// decision continues in its old slot.
    pub(super) async fn switch(&self, slot: &mut Slot, lane: Lane, namespace: &str, bytes: usize) {
        let bytes = u32::try_from(bytes + OVERHEAD_BYTES).unwrap_or(u32::MAX);
        if let Ok(_waiting) = self.waiting_bytes.try_acquire_many(bytes) {
            slot.permits.clear();
            *slot = self.acquire(lane, namespace).await;
        }
    }
}
