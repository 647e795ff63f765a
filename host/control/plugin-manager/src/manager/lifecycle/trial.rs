//! The trial: the leader tries a new revision on real input before that revision first decides.
//!
//! A refusal is kept in the status, and holds for its generation on every master. The input may be gone after a restart or a
//! failover, and a second trial would then pass.

use super::{Action, Context};
use crate::manager::observed::Observed;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::{StageError, controls};
use orlop_plugin_set::trial::{TrialError, TrialRunner, Verdict};
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

#[derive(Default)]
pub(super) struct Trial {
    running: Option<Running>,
    passed: Option<Passed>,
    /// The generation that the leader has refused, and its failures.
    refused: Option<(i64, String)>,
    /// The value of [`orlop_plugin_api::annotations::SKIP_TRIAL`].
    waiver: Option<String>,
}

struct Running {
    /// That of the staging or the candidate that waits for the result.
    serial: u64,
    plugin: Arc<ActivePlugin>,
    _cancel: DropGuard,
}

struct Passed {
    /// The process-local revision.
    revision: u64,
    /// The failures that were too few for a refusal.
    failures: Option<String>,
}

pub(in crate::manager) struct TrialJob {
    pub(in crate::manager) serial: u64,
    pub(in crate::manager) runner: Arc<dyn TrialRunner>,
    pub(in crate::manager) candidate: Arc<ActivePlugin>,
    pub(in crate::manager) active: Option<Arc<ActivePlugin>>,
    pub(in crate::manager) cancel: CancellationToken,
}

impl Trial {
    /// Returns whether the waiver has changed.
    pub(super) fn observe(&mut self, observed: &Observed) -> bool {
        if let Some(failures) = &observed.failed_trial {
            self.refused = Some((observed.generation, failures.clone()));
        }
        std::mem::replace(&mut self.waiver, observed.skip_trial.clone()) != self.waiver
    }

    /// Whether the staging or the candidate with this serial waits for its trial.
    pub(super) fn is_running(&self, serial: u64) -> bool {
        self.running.as_ref().is_some_and(|running| running.serial == serial)
    }

    /// Returns the failures of a revision that has passed.
    pub(super) fn tolerated(&self, plugin: &ActivePlugin) -> Option<&String> {
        self.passed.as_ref().filter(|passed| passed.revision == plugin.revision)?.failures.as_ref()
    }

    /// Returns the leader's refusal of this generation, unless a user has overridden it.
    pub(super) fn refusal(&self, plugin: &ActivePlugin, generation: i64) -> Option<StageError> {
        let (_, failures) = self.refused.as_ref().filter(|(refused, _)| *refused == generation)?;
        (!self.is_waived(plugin)).then(|| failed(plugin, failures.clone()))
    }

    /// Returns the runner if a new revision must be tried before it decides.
    pub(super) fn runner(&self, plugin: &ActivePlugin, cx: &Context<'_>) -> Option<Arc<dyn TrialRunner>> {
        let has_passed = self.passed.as_ref().is_some_and(|passed| passed.revision == plugin.revision);
        let is_exempt = plugin.builtin || has_passed || self.is_waived(plugin);
        cx.trial_runners.get(plugin.manifest().kind).filter(|_| !is_exempt)
    }

    /// Starts a trial, which cancels the one in progress.
    pub(super) fn start(
        &mut self,
        serial: u64,
        runner: Arc<dyn TrialRunner>,
        candidate: Arc<ActivePlugin>,
        active: Option<Arc<ActivePlugin>>,
    ) -> Action {
        let cancel = CancellationToken::new();
        self.running =
            Some(Running { serial, plugin: candidate.clone(), _cancel: cancel.clone().drop_guard() });
        Action::Try(TrialJob { serial, runner, candidate, active, cancel })
    }

    pub(super) fn cancel(&mut self) {
        self.running = None;
    }

    /// Ends the trial with this serial. Returns its revision, and why that is refused.
    pub(super) fn finish(
        &mut self,
        serial: u64,
        result: Result<Verdict, TrialError>,
    ) -> Option<(Arc<ActivePlugin>, Option<StageError>)> {
        let Running { plugin, .. } = self.running.take_if(|running| running.serial == serial)?;

        let tolerated = match result {
            _ if self.is_waived(&plugin) => Ok(None),
            Ok(Verdict::Passed) => Ok(None),
            Ok(Verdict::Tolerated(failures)) => Ok(Some(failures.to_string())),
            Ok(Verdict::Refused(failures)) => Err(failed(&plugin, failures.to_string())),
            Err(error) => Err(StageError::TrialIncomplete(error)),
        };
        let outcome =
            tolerated.map(|failures| self.passed = Some(Passed { revision: plugin.revision, failures }));
        Some((plugin, outcome.err()))
    }

    fn is_waived(&self, plugin: &ActivePlugin) -> bool {
        self.waiver.as_ref().is_some_and(|given| *given == waiver(plugin))
    }
}

fn waiver(plugin: &ActivePlugin) -> String {
    controls::waiver(plugin.digest(), &plugin.facts.spec)
}

fn failed(plugin: &ActivePlugin, failures: String) -> StageError {
    StageError::TrialFailed { failures, waiver: waiver(plugin) }
}
