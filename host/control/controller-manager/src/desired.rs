//! Performs what a handler does: its writes while it runs, and then its children, its status and the finalizer.
//!
//! Invariants:
//! - The status is saved whatever else fails.
//! - A run with an error applies and prunes no children, and keeps the finalizer.

mod adoption;
mod applied;
mod bindings;
mod child_set;
mod children;
pub(crate) mod collection;
pub(crate) mod deselection;
mod exclusive;
mod failures;
mod identity;
mod kinds;
mod lists;
mod owner_references;
pub(crate) mod ownership;
mod plugins;
pub(crate) mod primary;
pub(crate) mod readiness;
mod replacement;
pub(crate) mod retention;
mod successors;
mod writer;
mod writes;

pub(crate) use applied::is_same;
pub(crate) use children::AppliedChildren;
pub(crate) use failures::Failures;
pub(crate) use kinds::{Kinds, Phase, Subject};
pub(crate) use primary::StatusUpdate;
pub(crate) use successors::Successors;
pub(crate) use writer::{ObjectId, OwnWrites, Transition, Writer};
pub(crate) use writes::field_manager;

use crate::plan::{Failure, Plan};

/// Writes a status that the API server may accept by now. The next run relies on it.
pub(crate) async fn save_status(
    writer: &mut Writer<'_>,
    unsaved: &mut Option<StatusUpdate>,
) -> Result<(), Failure> {
    let Some(status) = unsaved.take() else { return Ok(()) };
    let result = status.write(writer).await;
    *unsaved = result.as_ref().is_err_and(Failure::is_transient).then_some(status);
    result
}

/// Commits the outcome of a handler's run.
pub(crate) async fn commit(
    writer: &mut Writer<'_>,
    subject: &Subject,
    plan: &mut Plan,
    applied: &mut AppliedChildren,
    successors: &mut Successors,
    unsaved: &mut Option<StatusUpdate>,
) -> Result<(), Failures> {
    let mut status = StatusUpdate::new(subject, plan, writer);
    let has_returned = plan.error.is_empty();

    let mut failures = Failures::default();
    if let Some(bodies) = plan.children.take().filter(|_| has_returned) {
        failures = child_set::commit(writer, subject, bodies, applied, successors, &mut status).await;
    }
    if let Some(failure) = failures.first() {
        status.omit_observed_generation();
        status.note_failure(failure);
    }

    if let Err(failure) = status.write(writer).await {
        if failure.is_transient() {
            *unsaved = Some(status);
        } else {
            status.write_not_ready(writer).await;
        }
        failures.add(failure);
    }
    failures.into_result()?;

    if subject.is_finalizing && has_returned && plan.after_milliseconds.is_none() {
        primary::finish_finalizing(writer, subject).await?;
    }
    Ok(())
}
