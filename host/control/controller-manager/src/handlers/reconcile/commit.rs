//! Commits the result of a decision, and keeps what the key's next decision needs.

use super::{Attempt, KeyError};
use crate::desired::{self, StatusUpdate, readiness};
use crate::handlers::decision::Undecided;
use crate::handlers::revision::Input;
use crate::handlers::tracker::History;
use crate::plan::Plan;
use std::time::Duration;

impl Attempt<'_> {
    pub(super) async fn commit(
        &mut self,
        input: &Input,
        plan: Result<Plan, Undecided>,
    ) -> Result<(), KeyError> {
        let applier = &self.controller.applier;
        if !matches!(plan, Err(Undecided::Busy(_) | Undecided::Stopped | Undecided::Stale))
            || self.writer.has_effects()
        {
            for event in self.transcript.events.drain(..) {
                applier.event(self.object.as_deref(), event);
            }
        } else {
            self.transcript.unfinished = None;
        }
        if let Some(message) = &self.transcript.failed_query {
            applier.warn(self.object.as_deref(), "QueryFailed", message.clone());
        }

        let mut plan = match plan {
            Ok(plan) => plan,
            Err(undecided) => return Err(self.abandon(input, undecided).await),
        };
        let result = self.commit_run(input, &mut plan).await;

        self.controller.status.update(|status| {
            status.reconciles += 1;
            status.writes += self.writer.own.count as u64;
            status.failures_in_a_row = 0;
        });
        self.report_dropped_field();

        let failure = result.as_ref().err().and_then(KeyError::failure).cloned();
        self.after = plan.after_milliseconds.map(Duration::from_millis).filter(|_| failure.is_none());
        if plan.memo.is_null() && !plan.error.is_empty() {
            plan.memo.clone_from(&input.pending.memo);
        }
        let failure = self.transcript.rejected.take().filter(|_| result.is_err()).or(failure);
        self.controller.keep_memo(self.key, plan.memo, failure.filter(|it| !it.is_conflict()));

        // A handler that has not caught a conflict just runs again.
        if plan.error.is_empty() || result.as_ref().is_err_and(KeyError::is_conflict) {
            return result;
        }
        Err(KeyError::Plan(plan.error))
    }

    /// Saves the status of a run that the host has ended.
    async fn abandon(&mut self, input: &Input, undecided: Undecided) -> KeyError {
        if let Some(subject) = &input.subject {
            let mut plan = self.transcript.unfinished.take().unwrap_or_default();
            readiness::include_own_ready(&mut plan.conditions, &subject.object, &self.controller.name);

            let mut status = StatusUpdate::new(subject, &plan, &mut self.writer);
            status.omit_observed_generation();
            if undecided.is_failure() {
                status.set_not_ready(
                    "ReconcileFailed",
                    "The handler failed; see the object's Events".to_owned(),
                );
            } else {
                status.omit_ready();
            }
            if status.write(&mut self.writer).await.is_err_and(|failure| failure.is_transient()) {
                self.history.unsaved_status = Some(status);
            }
        }
        undecided.into()
    }

    /// Commits what a handler has returned.
    async fn commit_run(&mut self, input: &Input, plan: &mut Plan) -> Result<(), KeyError> {
        // If this fails, the writes below resolve their conflicts themselves.
        let _ = self.writer.catch_up().await;

        let mut result = Ok(());
        if let Some(subject) = &input.subject {
            let History { applied, successors, unsaved_status, .. } = self.history;
            result =
                desired::commit(&mut self.writer, subject, plan, applied, successors, unsaved_status).await;
        }

        if let Some(rejected) = self.transcript.rejected.as_ref().filter(|_| !plan.error.is_empty()) {
            if rejected.is_conflict() {
                result = Err(rejected.clone().into());
            } else if !rejected.message.is_empty() {
                // The exception may quote the API server, and users who cannot read Secrets see it.
                plan.error = plan.error.replace(&rejected.message, rejected.public_message());
            }
        }
        result.map_err(KeyError::Commit)
    }

    fn report_dropped_field(&mut self) {
        let (Some(path), Some(revision)) = (self.writer.dropped_field.take(), &self.revision) else { return };
        let message = format!("the API server dropped the field {path}; add it to the schema of the CRD");
        revision.plugin.plan_failed(&self.key.path(), &message);
        self.controller.applier.warn(self.object.as_deref(), "StatusFieldDropped", message);
    }
}
