//! Commits a final plan: its children, its writes, pruning, the status and the finalizer, in this order.
//!
//! Invariants:
//! - A decision with an error or a failed query deletes nothing and removes no finalizer.
//! - The status of a plan without an error is written only if the rest of the plan succeeded.

mod applied;
mod children;
mod kinds;
pub(crate) mod ownership;
mod primary;
mod retention;
mod writer;

pub(crate) use children::AppliedChildren;
pub(crate) use kinds::{Kinds, Phase, Subject};
pub(crate) use primary::add_finalizer;
pub(crate) use retention::{delete_unreferenced, release_protected};
pub(crate) use writer::{ObjectId, OwnWrites, Transition, Writer};

use crate::cache::Caches;
use crate::plan::{Failure, Op, Plan, PlannedWrite};
use orlop_apimachinery::{Gvr, Object};
use std::collections::HashSet;
use std::sync::Arc;

fn deletes(write: &PlannedWrite) -> bool {
    matches!(write.op, Op::Delete | Op::DeleteCollection) || write.subresource == "eviction"
}

/// Returns an object that the plan's `writes` delete, and that was edited after the decision had seen it.
pub(crate) fn edited_target<'o>(
    caches: &Caches,
    plan: &Plan,
    mut seen: impl Iterator<Item = (&'o Gvr, &'o Arc<Object>)>,
) -> Option<ObjectId> {
    let target = |write: &PlannedWrite| ObjectId {
        gvr: write.gvr(),
        namespace: write.namespace.clone(),
        name: write.name.clone(),
    };
    let targets: HashSet<_> = plan.writes.iter().filter(|write| deletes(write)).map(target).collect();
    if targets.is_empty() {
        return None;
    }

    seen.find_map(|(gvr, object)| {
        let id = targets.get(&ObjectId::of(gvr, object))?;
        let current = caches.existing(gvr)?.cache.get(&id.namespace, &id.name)?;
        (!current.is_being_deleted() && !applied::is_same(&current, object)).then(|| id.clone())
    })
}

/// One plan that is being committed.
pub(crate) struct Commit<'c, 'w> {
    pub(crate) writer: &'c mut Writer<'w>,
    pub(crate) plan: &'c mut Plan,
    /// Whether the decision had no error, no failed query and no [`edited_target`].
    pub(crate) may_delete: bool,
    /// Set if a deletion was left out, so that the key must be retried.
    pub(crate) has_withheld: bool,
}

impl Commit<'_, '_> {
    /// Performs the plan's `writes`, which is all that a key without a primary has.
    pub(crate) async fn writes(&mut self, about: Option<&Object>) -> Result<(), Failure> {
        if let Some(first) = self.plan.writes.iter().position(deletes).filter(|_| !self.may_delete) {
            // Later writes may rely on the deletion, or record it.
            self.plan.writes.truncate(first);
            self.has_withheld = true;
        }
        self.writer.apply(about, &self.plan.writes).await
    }

    /// Commits the plan for a primary.
    pub(crate) async fn all(
        &mut self,
        subject: &Subject,
        applied: &mut AppliedChildren,
    ) -> Result<(), Failure> {
        let has_error = !self.plan.error.is_empty();

        // A decision can take minutes. If its primary was edited meanwhile, the next decision prunes.
        let current = subject.current();
        let is_alive = current.as_ref().is_some_and(|current| !current.is_being_deleted());
        let is_unchanged = current.is_some_and(|current| applied::is_same(&current, &subject.object));

        let mut result = Ok(());
        let mut obsolete = Vec::new();
        if let Some(bodies) = self.plan.children.take().filter(|_| !has_error) {
            let mut desired = children::identify(self.writer.controller, subject, bodies)?;
            obsolete = children::obsolete(subject, &desired);
            if !self.may_delete {
                self.has_withheld |= children::keep_data(subject, &mut desired, &self.writer.child_manager());
            }

            if is_alive && !subject.is_finalizing {
                let failures = children::apply(self.writer, subject, desired, applied).await?;
                // A child stays until its replacement exists, but one namespace does not hold up the others.
                obsolete.retain(|child| !failures.contains_key(child.object.namespace()));
                result = failures.into_values().next().map_or(Ok(()), Err);
            }
        }

        if result.is_ok() {
            result = self.writes(Some(&subject.object)).await;
            obsolete.retain(|_| result.is_ok());
        }

        if !self.may_delete {
            self.has_withheld |= !obsolete.is_empty() || subject.is_finalizing;
        } else if is_unchanged {
            result = result.and(retention::prune(self.writer, &subject.object, obsolete).await);
        }

        if result.is_ok() || has_error {
            result = result.and(primary::write_status(self.writer, subject, self.plan).await);
        }
        result?;

        if subject.is_finalizing && self.may_delete && self.plan.after_milliseconds.is_none() {
            // Otherwise children that the plan left out would never be pruned.
            if !is_unchanged && is_alive {
                return Ok(());
            }
            if subject.object.is_being_deleted() && !subject.is_orphaning {
                delete_unreferenced(self.writer, &subject.object, &subject.children).await?;
            }
            primary::remove_finalizer(self.writer, subject).await?;
        }
        Ok(())
    }
}
