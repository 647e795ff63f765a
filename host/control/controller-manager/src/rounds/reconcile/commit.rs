//! Commits the result of a decision, and keeps what the key's next decision needs.

use super::{Attempt, KeyError};
use crate::apply::failure;
use crate::desired::{self, StatusUpdate, readiness};
use crate::plan::{Op, Plan};
use crate::released;
use crate::rounds::decision::Undecided;
use crate::rounds::revision::{Content, Input};
use crate::rounds::tracker::History;
use std::time::Duration;

impl Attempt<'_> {
    /// Adds preconditions to a plan's deletions. Returns the reason if they may be based on missing or outdated data.
    fn guard_deletions(&self, input: &Input, plan: &mut Plan) -> Option<String> {
        let lists = self.transcript.answers.iter().filter_map(|answer| match &answer.content {
            Content::Objects(gvr, objects) => Some(objects.iter().map(move |object| (gvr, object))),
            _ => None,
        });
        let caches = &self.controller.caches;

        self.transcript.failed_query.clone().or_else(|| {
            let edited = released::add_preconditions(
                caches,
                &mut plan.writes,
                input.subject.as_ref(),
                lists.flatten(),
            )
            .err()?;
            Some(format!("{edited} changed during the decision"))
        })
    }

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
        let result = if self.writer.is_released {
            self.commit_plan(input, &mut plan).await
        } else {
            self.commit_run(input, &mut plan).await
        };

        self.controller.status.update(|status| {
            status.reconciles += 1;
            status.writes += self.writer.own.count as u64;
            status.failures_in_a_row = 0;
        });
        self.report_dropped_field();
        self.report_ignored_field();

        let failure = result.as_ref().err().and_then(KeyError::failure).cloned();
        self.after = plan.after_milliseconds.map(Duration::from_millis).filter(|_| failure.is_none());
        if plan.memo.is_null() && !plan.error.is_empty() {
            plan.memo.clone_from(&input.pending.memo);
        }
        let failure = self.transcript.rejected.take().filter(|_| result.is_err()).or(failure);
        self.controller.keep_memo(self.key, plan.memo, failure.filter(|it| !it.is_conflict()));

        // A handler that has not caught a conflict just runs again.
        if plan.error.is_empty()
            || result.as_ref().is_err_and(KeyError::is_conflict) && !self.writer.is_released
        {
            return result;
        }
        Err(KeyError::Plan(plan.error))
    }

    /// Saves the status of a run that the host has ended.
    async fn abandon(&mut self, input: &Input, undecided: Undecided) -> KeyError {
        if self.writer.has_sent_changes && !matches!(undecided, Undecided::Stale) {
            self.history.replay = None;
        }

        if self.writer.is_released {
            if matches!(undecided, Undecided::Stale) {
                self.keep_responses(input);
            }
        } else if let Some(subject) = &input.subject {
            let mut plan = self.transcript.unfinished.take().unwrap_or_default();
            readiness::include_own_ready(&mut plan.conditions, &subject.object, &self.controller.name);

            let mut status = StatusUpdate::of_handler(subject, &plan, &mut self.writer);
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

    /// Commits the plan of a plugin with rounds.
    async fn commit_plan(&mut self, input: &Input, plan: &mut Plan) -> Result<(), KeyError> {
        let reason_to_withhold = self.guard_deletions(input, plan);
        let may_delete = plan.error.is_empty() && reason_to_withhold.is_none();
        let confirmed = self.controller.confirm_inputs(&input.pending, &input.item.json, &plan.writes).await;

        let mut commit = released::Commit { writer: &mut self.writer, plan, may_delete, has_withheld: false };
        let written = match (confirmed, &input.subject) {
            (Err(error), _) => Err(failure(Op::Delete, "objects", &error)),
            (Ok(()), Some(subject)) => commit.all(subject, &mut self.history.applied).await,
            (Ok(()), None) => commit.writes(self.object.as_deref()).await,
        };
        let withheld = reason_to_withhold.filter(|_| commit.has_withheld);

        let result =
            written.map_err(KeyError::Write).and(withheld.map_or(Ok(()), |it| Err(KeyError::Withheld(it))));
        if result.is_err() && plan.error.is_empty() {
            self.keep_responses(input);
        } else {
            self.history.replay = None;
        }
        result
    }

    fn keep_responses(&mut self, input: &Input) {
        let answers = std::mem::take(&mut self.transcript.answers);
        self.history.replay = self.context.replays.keep(input.now, answers, self.history.replay.take());
    }

    fn report_ignored_field(&mut self) {
        let (Some(message), Some(revision)) = (self.writer.ignored_field.take(), &self.revision) else {
            return;
        };
        revision.plugin.warn(&self.key.path(), &message);
        self.controller.applier.warn(self.object.as_deref(), "FieldIgnored", message);
    }

    fn report_dropped_field(&mut self) {
        let (Some(path), Some(revision)) = (self.writer.dropped_field.take(), &self.revision) else { return };
        let message = format!("the API server dropped the field {path}; add it to the schema of the CRD");
        revision.plugin.plan_failed(&self.key.path(), &message);
        self.controller.applier.warn(self.object.as_deref(), "StatusFieldDropped", message);
    }
}
