//! Starts the trial of a staged revision or a shadow, and acts on its result.

use super::Staged;
use crate::manager::lifecycle::request::StagingMode;
use crate::manager::lifecycle::{Context, Lifecycle};
use crate::manager::stage::Refusal;
use orlop_plugin_api::{ConditionReason, Stage};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::trial::{TrialError, TrialRunner, Verdict};
use std::sync::Arc;

impl Lifecycle {
    /// Returns the runner if the leader must try the revision. One that has been active before is never tried.
    pub(super) fn trial_runner(
        &self,
        plugin: &ActivePlugin,
        cx: &Context<'_>,
    ) -> Option<Arc<dyn TrialRunner>> {
        let agreed = self.agreement.agreed();
        let is_restored = self.active().is_none() && agreed.digest == plugin.digest().to_string();
        let is_known = self.observed().pinned.is_some() || self.request.is_recorded_as(agreed.number());

        let leads = cx.role.leads_for(Some(plugin.manifest().kind));
        self.trial.runner(plugin, cx).filter(|_| leads && !is_restored && !is_known)
    }

    pub(super) fn is_refused_by_trial(&self) -> bool {
        [ConditionReason::TrialFailed, ConditionReason::TrialIncomplete].contains(&self.verdict.reason())
    }

    /// The staging of a revision that would decide at once lasts until its trial has ended.
    pub(super) fn try_staged(&mut self, result: Staged, cx: &Context<'_>) {
        let result = result.map(|result| result.map(Arc::new));
        let staging = self.request.staging().filter(|staging| staging.mode == StagingMode::Rollout);
        let (Some(staging), Some(Ok(plugin))) = (staging, &result) else {
            return self.finish_request(result, cx);
        };

        if let Some(error) = self.trial.refusal(plugin, staging.generation) {
            return self.finish_request(Some(Err(Refusal::of(plugin, error, Stage::Trial))), cx);
        }

        let decides = self.rollout.settings().next(None) != Some(Mode::Shadow);
        let Some(runner) = self.trial_runner(plugin, cx).filter(|_| decides) else {
            return self.finish_request(result, cx);
        };
        let trial = self.trial.start(staging.serial, runner, plugin.clone(), self.active().cloned());
        self.actions.push(trial);
    }

    /// Returns whether the shadow must pass its trial before it is promoted.
    pub(super) fn try_shadow(&mut self, cx: &Context<'_>) -> bool {
        let Some(shadow) = self.candidate().filter(|candidate| candidate.mode == Mode::Shadow).cloned()
        else {
            return false;
        };
        let Some(runner) = self.trial_runner(&shadow.plugin, cx) else { return false };

        self.verdict.stages.passed.retain(|(stage, _)| *stage != Stage::Shadow);
        let trial = self.trial.start(shadow.serial, runner, shadow.plugin.clone(), self.active().cloned());
        self.actions.push(trial);
        true
    }

    /// A shadow that has passed is promoted at the next tick, if the spec still asks for that.
    pub(super) fn finish_trial(
        &mut self,
        serial: u64,
        result: Result<Verdict, TrialError>,
        cx: &Context<'_>,
    ) {
        let Some((plugin, error)) = self.trial.finish(serial, result) else { return };
        let refusal = error.map(|error| Refusal::of(&plugin, error, Stage::Trial));

        if self.request.staging().is_some_and(|staging| staging.serial == serial) {
            // Another plugin may have taken its name meanwhile.
            let conflict = cx.names.check(&self.object.name, &plugin.facts.names).err();
            let refusal =
                refusal.or_else(|| conflict.map(|error| Refusal::of(&plugin, error, Stage::Verify)));
            self.finish_request(Some(refusal.map_or(Ok(plugin), Err)), cx);
        } else if let Some(refusal) = refusal
            && self.candidate().is_some_and(|candidate| candidate.serial == serial)
        {
            self.reject(&refusal, self.verdict.stages.passed.clone(), cx);
        }
    }

    /// Drops the held revision or the shadow if another master has refused it. Returns whether it did.
    pub(super) fn adopt_failed_trial(&mut self, cx: &Context<'_>) -> bool {
        let waiting = self.candidate().map(|candidate| &candidate.plugin).or(self.agreement.held());
        let refusal =
            waiting.filter(|plugin| self.is_settled() && !self.is_agreed(plugin)).and_then(|plugin| {
                let error = self.trial.refusal(plugin, self.request.generation())?;
                Some(Refusal::of(plugin, error, Stage::Trial))
            });

        let Some(refusal) = refusal else { return false };
        self.reject(&refusal, self.verdict.stages.passed.clone(), cx);
        true
    }
}
