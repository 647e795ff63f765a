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

/// Commits the outcome of a handler's run. `unsaved` receives a status that the API server may accept later.
pub(crate) async fn commit(
    writer: &mut Writer<'_>,
    subject: &Subject,
    plan: &mut Plan,
    applied: &mut AppliedChildren,
    unsaved: &mut Option<StatusUpdate>,
) -> Result<(), Failure> {
    let mut status = StatusUpdate::new(subject, plan);
    let has_returned = plan.error.is_empty();

    let mut result = Ok(());
    if let Some(bodies) = plan.children.take().filter(|_| has_returned) {
        result = commit_children(writer, subject, bodies, applied, &mut status).await;
    }
    if let Err(failure) = &result {
        status.note_failure(failure);
    }

    if let Err(failure) = status.write(writer).await {
        if failure.is_transient() {
            *unsaved = Some(status);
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
) -> Result<(), Failure> {
    let desired = children::identify(writer.controller, subject, bodies)?;
    let mut obsolete = children::obsolete(subject, &desired);
    if let Some(child) = obsolete.iter().find(|child| retention::needs_annotation(child)) {
        let id = ObjectId::of(&child.gvr, &child.object);
        status.set_not_ready("ChildRetained", format!("{id} is not pruned; see the object's Events"));
    }

    let applied = children::apply(writer, subject, desired, &mut obsolete, applied).await;
    applied.and(retention::prune(writer, &subject.object, obsolete).await)
}
