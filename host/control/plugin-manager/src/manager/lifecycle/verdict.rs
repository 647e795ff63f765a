//! What a lifecycle has decided about the requested revision, and how far that revision has got.

use orlop_plugin_api::{CanaryStatus, ConditionReason, PluginState, RollbackCause, ShadowStatus, Stage};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::object::StageError;
use std::time::Duration;

/// The message of a healthy active plugin.
pub(in crate::manager) const ACTIVE: &str = "active";

/// It changes only in a transition. The plugin's health and the other masters are added in a
/// [`PluginReport`](crate::manager::report::PluginReport).
#[derive(Default)]
pub(super) struct Verdict {
    pub(super) outcome: Outcome,
    pub(super) message: String,
    pub(super) stages: Stages,
}

/// The states that a lifecycle decides; see [`PluginState`].
#[derive(Default)]
pub(super) enum Outcome {
    #[default]
    Loading,
    Shadow,
    Canary,
    Active,
    Refused {
        reason: ConditionReason,
        /// Whether the plugin's RBAC objects are insufficient.
        lacks_roles: bool,
        refuses_config: bool,
        /// The failures in its trial.
        trial_failures: Option<String>,
    },
    RolledBack {
        reason: ConditionReason,
        /// The failed calls of the revision that was replaced.
        failures: u64,
    },
    Disabled,
}

/// The way of a revision through its stages.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::manager) struct Stages {
    pub(in crate::manager) current: Stage,
    /// With their durations.
    pub(in crate::manager) passed: Vec<(Stage, Duration)>,
    pub(in crate::manager) shadow: Option<ShadowStatus>,
    pub(in crate::manager) canary: Option<CanaryStatus>,
}

impl Verdict {
    fn new(outcome: Outcome, stage: Stage, message: String) -> Self {
        Self { outcome, message, stages: Stages { current: stage, ..Stages::default() } }
    }

    pub(super) const fn state(&self) -> PluginState {
        match self.outcome {
            Outcome::Loading => PluginState::Loading,
            Outcome::Shadow => PluginState::Shadow,
            Outcome::Canary => PluginState::Canary,
            Outcome::Active => PluginState::Active,
            Outcome::Refused { .. } => PluginState::Refused,
            Outcome::RolledBack { .. } => PluginState::RolledBack,
            Outcome::Disabled => PluginState::Disabled,
        }
    }

    pub(super) fn reason(&self) -> ConditionReason {
        match &self.outcome {
            Outcome::Loading => ConditionReason::Loading,
            Outcome::Shadow => ConditionReason::Shadow,
            Outcome::Canary => ConditionReason::Canary,
            Outcome::Active => ConditionReason::Activated,
            Outcome::Refused { reason, .. } | Outcome::RolledBack { reason, .. } => reason.clone(),
            Outcome::Disabled => ConditionReason::Disabled,
        }
    }

    pub(super) fn active(plugin: &ActivePlugin) -> Self {
        let message = if plugin.builtin { "built in" } else { ACTIVE };
        Self::new(Outcome::Active, Stage::Active, message.to_owned())
    }

    /// For a follower that has staged a revision.
    pub(super) fn held() -> Self {
        Self::new(Outcome::Loading, Stage::Warm, "waiting for the leader to activate the revision".to_owned())
    }

    pub(super) fn refused(error: &StageError, stage: Stage, active: Option<&ActivePlugin>) -> Self {
        let message = match active {
            Some(active) => format!("{error}; {} stays active", active.digest()),
            None => error.to_string(),
        };
        let outcome = Outcome::Refused {
            reason: error.reason(),
            lacks_roles: error.lacks_roles(),
            refuses_config: error.refuses_config(),
            trial_failures: match error {
                StageError::TrialFailed { failures, .. } => Some(failures.clone()),
                _ => None,
            },
        };
        Self::new(outcome, stage, message)
    }

    pub(super) fn disabled() -> Self {
        Self::new(Outcome::Disabled, Stage::default(), "spec.enabled is false".to_owned())
    }

    pub(super) fn rolled_back(
        failed: &ActivePlugin,
        to: &ActivePlugin,
        cause: Option<RollbackCause>,
        failures_elsewhere: u64,
    ) -> Self {
        let is_too_slow = cause.as_ref().is_some_and(|cause| cause.too_slow);
        let outcome = Outcome::RolledBack {
            reason: if is_too_slow { ConditionReason::TooSlow } else { ConditionReason::RolledBack },
            failures: failed.health.report().failures.saturating_add(failures_elsewhere),
        };

        let why =
            cause.map_or_else(|| format!("{} failed repeatedly", failed.digest()), |cause| cause.message);
        Self::new(outcome, Stage::Active, format!("{why}; rolled back to {}", to.digest()))
    }

    /// Takes over a rollback that the object's status records.
    pub(super) fn adopt_rollback(&mut self, message: String) {
        let failures = if let Outcome::RolledBack { failures, .. } = self.outcome { failures } else { 0 };
        self.outcome = Outcome::RolledBack { reason: ConditionReason::RolledBack, failures };
        self.message = message;
    }

    /// Keeps the results of the stages that the revision has passed.
    pub(super) fn into_active(self, plugin: &ActivePlugin) -> Self {
        Self { stages: Stages { current: Stage::Active, ..self.stages }, ..Self::active(plugin) }
    }

    pub(super) fn into_candidate(self, plugin: &ActivePlugin, mode: Mode) -> Self {
        // The metrics of an earlier rollout do not apply to this one.
        let (outcome, current, shadow) = match mode {
            Mode::Shadow => (Outcome::Shadow, Stage::Shadow, None),
            Mode::Canary { .. } => (Outcome::Canary, Stage::Canary, self.stages.shadow),
        };
        let message = format!("{} is in {}", plugin.digest(), current.as_str().to_lowercase());
        Self {
            outcome,
            message,
            stages: Stages { current, passed: self.stages.passed, shadow, canary: None },
        }
    }

    /// Records that a candidate was abandoned. The active revision keeps running.
    pub(super) fn into_abandoned(
        self,
        reason: ConditionReason,
        why: &str,
        candidate: &ActivePlugin,
        active: Option<&ActivePlugin>,
    ) -> Self {
        let mut stages = self.stages;
        stages.passed.retain(|(passed, _)| *passed != stages.current);

        let on = match active {
            Some(active) => format!("{} stays active", active.digest()),
            None => "no revision is active".to_owned(),
        };
        let message = format!("{} was abandoned in {}: {why}; {on}", candidate.digest(), stages.current);

        let failures = candidate.health.report().failures;
        Self { outcome: Outcome::RolledBack { reason, failures }, message, stages }
    }
}
