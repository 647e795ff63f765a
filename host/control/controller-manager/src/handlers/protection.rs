//! Removes a child's owner reference as soon as a user protects it. The primary's next decision does so too, but that can
//! wait minutes for an endpoint, and the user's next command is often to delete the primary.

use super::Context;
use crate::desired::{Writer, retention};
use crate::keys::Key;
use orlop_client::{Delta, WorkQueue};
use orlop_retention::PRUNE;

/// Whether a change makes a child with an owner reference opt out of pruning.
pub(super) fn is_requested(delta: &Delta) -> bool {
    let (Some(old), Some(new)) = (&delta.old, &delta.new) else { return false };
    !new.meta().owner_references.is_empty()
        && new.annotation(PRUNE).is_some_and(|value| value != "true" && old.annotation(PRUNE) != Some(value))
}

/// Releases the protected children of the queue's primaries.
pub(super) async fn run(context: &Context, queue: &WorkQueue<Key>) {
    while let Some(key) = queue.get().await {
        queue.done(&key);
        let Some(kind) = context.kinds.of(&key).filter(|_| context.active.is_some()) else { continue };
        let Some(primary) = kind.shared.cache.get(&key.namespace, &key.name) else { continue };

        let children = context.kinds.children(kind, &primary);
        // The next decision retries and reports a failure.
        let _ =
            retention::release_protected(&mut Writer::new(&context.controller), &primary, &children).await;
    }
}
