//! The adapter for controllers with `primaries` or `queries` in the world `orlop:controller@1`.
//!
//! Such a plugin returns queries instead of waiting for them, and its writes take effect only after its last round. It was
//! released with safeguards against the consequences, which its author may rely on. Handlers need none of them.
//!
//! Invariants:
//! - A decision with an error or a failed query deletes nothing and removes no finalizer.
//! - The status of a plan without an error is written only if the rest of the plan succeeded.
//! - No child is pruned that 0.2.1 kept.

mod children;
mod deletions;
pub(crate) mod dependents;
pub(crate) mod replay;
pub(crate) mod secrets;

pub(crate) use deletions::add_preconditions;

use crate::desired::children::obsolete as find_obsolete;
use crate::desired::{AppliedChildren, StatusUpdate, Subject, Writer, identity, primary, retention};
use crate::plan::{Failure, Plan};
use orlop_apimachinery::Object;

/// One plan that is being committed: its children, its writes, pruning, the status and the finalizer, in this order.
pub(crate) struct Commit<'c, 'w> {
    pub(crate) writer: &'c mut Writer<'w>,
    pub(crate) plan: &'c mut Plan,
    /// Whether the decision had no error, no failed query and no error from [`add_preconditions`].
    pub(crate) may_delete: bool,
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
        let status = StatusUpdate::new(subject, self.plan);
        let result = self.steps(subject, applied, &status).await;
        if self.plan.error.is_empty() && result.as_ref().is_err_and(|failure| !failure.is_conflict()) {
            status.write_not_ready(self.writer).await;
        }
        result
    }

    async fn steps(
        &mut self,
        subject: &Subject,
        applied: &mut AppliedChildren,
        status: &StatusUpdate,
    ) -> Result<(), Failure> {
        let has_error = !self.plan.error.is_empty();

        // A decision can take minutes. If its primary was edited meanwhile, the next decision prunes.
        let is_unchanged = subject.is_unchanged();

        let mut result = Ok(());
        let mut obsolete = Vec::new();
        if let Some(bodies) = self.plan.children.take().filter(|_| !has_error) {
            let (mut desired, rejected) = identity::identify(self.writer.controller, subject, bodies);
            if let Some(first) = rejected.into_iter().next() {
                return Err(first.failure);
            }
            obsolete = find_obsolete(subject, &desired);
            if !self.may_delete {
                self.has_withheld |= secrets::keep_data(subject, &mut desired, &self.writer.child_manager());
            }
            result = children::apply(self.writer, subject, &desired, &mut obsolete, applied).await;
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
            result = result.and(status.write(self.writer).await);
        }
        result?;

        if subject.is_finalizing && self.may_delete && self.plan.after_milliseconds.is_none() {
            primary::finish_finalizing(self.writer, subject).await?;
        }
        Ok(())
    }
}
