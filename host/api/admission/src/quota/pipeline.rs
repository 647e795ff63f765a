//! Orders one master's writes to a namespace with quotas, without making each wait for the disk in turn.
//!
//! A write is charged on top of the writes in progress, and sent right after them, so they can share a disk sync. Its
//! transaction requires the quota to have exactly the value that they will produce. Correctness therefore does not depend
//! on that prediction: if an earlier write fails or another master interferes, the write is repeated under an exclusive
//! lock. Only then is a write rejected for exceeding a quota.

use super::{Charge, PendingUsage, Quotas};
use crate::target::Target;
use orlop_apimachinery::Status;
use orlop_registry::quota::Consumption;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};

/// The number of namespaces at which the state of idle ones is dropped.
const MAX_NAMESPACES: usize = 1024;

/// The state of each namespace with quotas. Pipelined writes share its lock.
#[derive(Default)]
pub(super) struct Namespaces(Mutex<HashMap<Box<str>, Arc<RwLock<Namespace>>>>);

#[derive(Default)]
struct Namespace {
    /// The revision of the last charged write.
    revision: AtomicU64,
    /// Locked until a write has been sent, so that writes reach the store in the order of their charges.
    pending: tokio::sync::Mutex<PendingUsage>,
    /// Each write in progress holds a clone.
    in_progress: Arc<()>,
}

/// Exclusive permission, within this master, to change a namespace's quota usage.
pub struct NamespaceLock(OwnedRwLockWriteGuard<Namespace>);

impl NamespaceLock {
    /// Records the revision of a write, which the next writer must see.
    pub fn written(&self, revision: u64) {
        self.0.revision.fetch_max(revision, Ordering::SeqCst);
    }
}

impl Namespaces {
    fn get(&self, namespace: &str) -> Arc<RwLock<Namespace>> {
        let mut known = self.0.lock();
        if known.len() >= MAX_NAMESPACES {
            known.retain(|_, lock| Arc::strong_count(lock) > 1);
        }
        known.entry(namespace.into()).or_default().clone()
    }
}

impl Quotas {
    /// Locks a namespace, and waits until the cache has all of this master's earlier writes to it.
    pub async fn lock_namespace(&self, namespace: &str) -> Result<NamespaceLock, Status> {
        let mut lock = self.namespaces.get(namespace).write_owned().await;
        lock.pending.get_mut().clear();
        self.wait_for(*lock.revision.get_mut()).await?;
        Ok(NamespaceLock(lock))
    }

    /// Charges a write after those in progress. `commit` runs its transaction, and returns the revision and a result if that
    /// succeeded.
    ///
    /// Returns `None` if nothing was written. The caller must then try again under [`Self::lock_namespace`].
    pub async fn pipeline<T, F: Future<Output = Result<Option<(u64, T)>, Status>>>(
        &self,
        target: &Target<'_>,
        consumption: &Consumption,
        commit: impl FnOnce(&[Charge]) -> F,
    ) -> Result<Option<T>, Status> {
        let namespace = self.namespaces.get(target.namespace).read_owned().await;
        let mut pending = namespace.pending.lock().await;
        if Arc::strong_count(&namespace.in_progress) == 1 {
            pending.clear();
            self.wait_for(namespace.revision.load(Ordering::SeqCst)).await?;
        }
        let Ok(charges) = self.charge_after(&pending, target, consumption) else { return Ok(None) };
        let in_progress = (!charges.is_empty()).then(|| namespace.in_progress.clone());
        let mut committed = std::pin::pin!(commit(&charges));
        pending.extend(charges.into_iter().map(|charge| (charge.key, charge.used)));
        // The first poll adds the transaction to the store's queue.
        let sent = futures::poll!(&mut committed);
        drop(pending);
        let outcome = match sent {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => committed.await,
        };
        let Some((revision, result)) = outcome? else { return Ok(None) };
        if in_progress.is_some() {
            namespace.revision.fetch_max(revision, Ordering::SeqCst);
        }
        Ok(Some(result))
    }
}
