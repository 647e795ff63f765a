//! Performs what a handler does: its writes while it runs, and then its children, its status and the finalizer.
//!
//! Invariants:
//! - The status is saved whatever else fails.
//! - A run with an error applies and prunes no children, and keeps the finalizer.

mod applied;
pub(crate) mod children;
mod kinds;
pub(crate) mod ownership;
pub(crate) mod primary;
pub(crate) mod retention;
mod writer;
mod writes;

pub(crate) use applied::{SHAPE, is_same};
pub(crate) use children::AppliedChildren;
pub(crate) use kinds::{Child, Kinds, Phase, Subject};
pub(crate) use primary::StatusUpdate;
pub(crate) use writer::{Edit, ObjectId, OwnWrites, Transition, Writer};
pub(crate) use writes::field_manager;

use crate::plan::{Failure, Plan};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

/// The results of a run that the API server may accept later. They are written before the next run, which relies on them.
#[derive(Default)]
pub(crate) struct Unsaved {
    /// After a request with side effects, they can have the only copy of what an endpoint has issued.
    children: Option<(Subject, Vec<children::Desired>)>,
    /// Cancelled when the revision that has returned the children is replaced.
    pub(crate) revision: CancellationToken,
    pub(crate) status: Option<StatusUpdate>,
}

impl Unsaved {
    pub(crate) async fn save(
        &mut self,
        writer: &mut Writer<'_>,
        applied: &mut AppliedChildren,
    ) -> Result<(), Failure> {
        if let Some(status) = self.status.take()
            && let Err(failure) = status.write(writer).await
        {
            self.status = failure.is_transient().then_some(status);
            return Err(failure);
        }

        let Some((subject, mut desired)) = self.children.take() else { return Ok(()) };
        let result = children::apply(writer, &subject, &mut desired, &mut Vec::new(), applied).await;

        // An edit of the primary or of the plugin may be what makes the children acceptable.
        let is_current = |failure: &Failure| {
            subject.is_unchanged() && (failure.is_transient() || !self.revision.is_cancelled())
        };
        let Some(failure) = result.err().filter(|it| may_pass(it) && is_current(it)) else { return Ok(()) };
        self.children = Some((subject, desired));
        Err(failure)
    }
}

/// A quota, a role or an admission policy causes `Forbidden`, and each of them can change.
fn may_pass(failure: &Failure) -> bool {
    let is_taken = failure.is_conflict() || failure.reason == "AlreadyExists";
    failure.is_transient() && !is_taken || failure.reason == "Forbidden"
}

/// Commits the outcome of a handler's run.
pub(crate) async fn commit(
    writer: &mut Writer<'_>,
    subject: &Subject,
    plan: &mut Plan,
    applied: &mut AppliedChildren,
    unsaved: &mut Unsaved,
) -> Result<(), Failure> {
    let mut status = StatusUpdate::of_handler(subject, plan, writer);
    let has_returned = plan.error.is_empty();

    let mut result = Ok(());
    if let Some(bodies) = plan.children.take().filter(|_| has_returned) {
        result = commit_children(writer, subject, bodies, applied, &mut status, unsaved).await;
    }
    if result.is_err() && unsaved.children.is_none() {
        status.omit_observed_generation();
    }
    if let Err(failure) = &result {
        status.note_failure(failure);
    }

    if let Err(failure) = status.write(writer).await {
        if failure.is_transient() {
            unsaved.status = Some(status);
        } else {
            status.write_not_ready(writer).await;
        }
        return result.and(Err(failure));
    }
    result?;

    if subject.is_finalizing && has_returned && plan.after_milliseconds.is_none() {
        primary::finish_finalizing(writer, subject).await?;
    }
    Ok(())
}

async fn commit_children(
    writer: &mut Writer<'_>,
    subject: &Subject,
    bodies: Vec<Value>,
    applied: &mut AppliedChildren,
    status: &mut StatusUpdate,
    unsaved: &mut Unsaved,
) -> Result<(), Failure> {
    let mut desired = children::identify(writer.controller, subject, bodies)?;
    let mut obsolete = children::obsolete(subject, &desired);
    if let Some(child) = obsolete.iter().find(|child| retention::needs_annotation(child)) {
        let id = ObjectId::of(&child.gvr, &child.object);
        status.set_not_ready("ChildRetained", format!("{id} is not pruned; see the object's Events"));
    }

    let applied = children::apply(writer, subject, &mut desired, &mut obsolete, applied).await;
    if writer.has_sent_changes && applied.as_ref().is_err_and(may_pass) {
        unsaved.children = Some((subject.clone(), desired));
    }
    applied.and(retention::prune(writer, &subject.object, obsolete).await)
}
