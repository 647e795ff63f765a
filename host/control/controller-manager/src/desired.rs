//! Commits a final plan: its children, its writes, pruning, the status and the finalizer, in this order.
//!
//! Invariants:
//! - A decision with an error or a failed query deletes nothing and removes no finalizer.
//! - The status of a plan without an error is written only if the rest of the plan succeeded.

mod applied;
mod children;
mod deletions;
mod dependents;
mod kinds;
pub(crate) mod ownership;
mod primary;
mod retention;
mod writer;

pub(crate) use children::AppliedChildren;
pub(crate) use deletions::add_preconditions;
pub(crate) use kinds::{Kinds, Phase, Subject};
pub(crate) use primary::add_finalizer;
pub(crate) use retention::{delete_unreferenced, release_protected};
pub(crate) use writer::{ObjectId, OwnWrites, Transition, Writer};

use crate::plan::{Failure, Plan};
use orlop_apimachinery::Object;

/// One plan that is being committed.
pub(crate) struct Commit<'c, 'w> {
    pub(crate) writer: &'c mut Writer<'w>,
    pub(crate) plan: &'c mut Plan,
    /// Whether the decision had no error, no failed query and no error from [`add_preconditions`].
    pub(crate) may_delete: bool,
    /// Whether the decision has changed something outside the cluster.
    pub(crate) has_side_effects: bool,
    /// Set if a deletion was left out, so that the key must be retried.
    pub(crate) has_withheld: bool,
}

impl Commit<'_, '_> {
    /// Performs the plan's `writes`, which is all that a key without a primary has.
    pub(crate) async fn writes(&mut self, about: Option<&Object>) -> Result<(), Failure> {
        let mut allowed = 0;
        let mut result = Ok(());
        for write in &self.plan.writes {
            match deletions::must_withhold(self.writer.controller, write, self.may_delete).await {
                Ok(false) => allowed += 1,
                withheld => {
                    result = withheld.map(drop);
                    self.has_withheld = true;
                    break;
                }
            }
        }

        // Later writes may rely on the deletion, or record it.
        self.plan.writes.truncate(allowed);
        self.writer.apply(about, &self.plan.writes).await.and(result)
    }

    /// Commits the plan for a primary.
    pub(crate) async fn all(
        &mut self,
        subject: &Subject,
        applied: &mut AppliedChildren,
    ) -> Result<(), Failure> {
        let result = self.steps(subject, applied).await;
        if self.plan.error.is_empty() && result.as_ref().is_err_and(|failure| failure.reason != "Conflict") {
            // The first failure is the one to report, and the key is retried anyway.
            let _ = primary::write_not_ready(self.writer, subject, self.plan).await;
        }
        result
    }

    async fn steps(&mut self, subject: &Subject, applied: &mut AppliedChildren) -> Result<(), Failure> {
        let has_error = !self.plan.error.is_empty();

        // A decision can take minutes. If its primary was edited meanwhile, the next decision prunes.
        let is_alive = subject.current().is_some_and(|current| !current.is_being_deleted());
        let is_unchanged = subject.is_unchanged();

        let mut result = Ok(());
        let mut obsolete = Vec::new();
        if let Some(bodies) = self.plan.children.take().filter(|_| !has_error) {
            let mut desired = children::identify(self.writer.controller, subject, bodies)?;
            obsolete = children::obsolete(subject, &desired);
            if !self.may_delete {
                self.has_withheld |= children::keep_data(subject, &mut desired, &self.writer.child_manager());
            }

            if is_alive && !subject.is_finalizing {
                let failures =
                    children::apply(self.writer, subject, desired, applied, self.has_side_effects).await?;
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
