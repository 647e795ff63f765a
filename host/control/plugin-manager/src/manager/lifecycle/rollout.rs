//! The rollout: takes a candidate through shadow and canary, and tells when to activate or abandon it.

mod compatibility;
mod results;

use super::Context;
use super::agreement::Agreement;
use super::verdict::{Stages, Verdict};
use crate::manager::observed::Observed;
use orlop_plugin::Kind;
use orlop_plugin_api::{CandidateReport, ConditionReason, MasterReport};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::comparison::{Candidate, Comparison, Mode};
use orlop_plugin_set::rollout::{Outcome, Rollout as Settings, RolloutError};
use results::Trial;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Rollout {
    state: State,
    /// Those of the latest spec.
    settings: Settings,
}

#[derive(Default)]
enum State {
    #[default]
    Idle,
    /// The candidate's decisions are only compared.
    Shadow(Trial),
    /// The candidate decides a share of the inputs.
    Canary(Trial),
}

/// Moves a candidate to the next mode, or without one activates it.
pub(in crate::manager) struct Promotion {
    pub(super) plugin: Arc<ActivePlugin>,
    pub(super) next: Option<Mode>,
}

/// How the current mode of a candidate ends.
pub(super) enum Step {
    Promote(Promotion),
    Abandon { plugin: Arc<ActivePlugin>, reason: ConditionReason, cause: String },
}

impl Rollout {
    pub(super) const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns whether the settings have changed.
    pub(super) fn configure(&mut self, settings: Settings) -> bool {
        std::mem::replace(&mut self.settings, settings) != self.settings
    }

    pub(super) fn candidate(&self) -> Option<&Arc<Candidate>> {
        self.trial().map(Trial::candidate)
    }

    const fn trial(&self) -> Option<&Trial> {
        match &self.state {
            State::Idle => None,
            State::Shadow(trial) | State::Canary(trial) => Some(trial),
        }
    }

    /// Returns the mode in which a new revision starts, or `None` if it needs no rollout.
    pub(super) fn first_mode(
        &self,
        plugin: &ActivePlugin,
        active: Option<&ActivePlugin>,
        cx: &Context<'_>,
    ) -> Result<Option<Mode>, RolloutError> {
        let Some(mode) = self.settings.next(None) else { return Ok(None) };
        compatibility::check(active, plugin, self.settings.canary.is_some(), &cx.set)?;

        // A canary decides, so a follower keeps it in shadow until the leader has started it.
        Ok(Some(if cx.role.leads_for(Some(plugin.manifest().kind)) { mode } else { Mode::Shadow }))
    }

    /// Starts a mode, with new metrics.
    pub(super) fn enter(
        &mut self,
        plugin: Arc<ActivePlugin>,
        mode: Mode,
        active: Option<&ActivePlugin>,
        generation: i64,
        cx: &Context<'_>,
    ) -> Result<(), RolloutError> {
        // The canary may have been added to the rollout after the candidate was admitted.
        if mode != Mode::Shadow {
            compatibility::check_canary(active, &plugin)?;
        }

        let comparison = match active {
            Some(_) => Comparison::default().with_candidate_reads(compatibility::descriptor(&plugin)),
            // A new planner is compared with the planner in use.
            None if plugin.manifest().kind == Kind::Planner => Comparison::default(),
            None => Comparison::without_active(),
        };
        let serial = cx.factory.next_serial();
        let trial =
            Trial::new(Candidate { plugin, mode, comparison: Arc::new(comparison), serial }, generation);

        self.state = match mode {
            Mode::Shadow => State::Shadow(trial),
            Mode::Canary { .. } => State::Canary(trial),
        };
        Ok(())
    }

    /// Drops the candidate. Returns whether there was one.
    pub(super) fn end(&mut self) -> bool {
        !matches!(std::mem::take(&mut self.state), State::Idle)
    }

    /// Returns the step that the leader has taken.
    pub(super) fn follow(&self, latest: &Observed) -> Option<Step> {
        let plugin = self.candidate()?.plugin.clone();
        let number = plugin.number();
        if number == 0 {
            return None;
        }

        if latest.agreed.number() == number {
            return Some(Step::Promote(Promotion { plugin, next: None }));
        }
        if let Some(cause) = latest.rolled_back.clone() {
            return Some(Step::Abandon { plugin, reason: ConditionReason::RolledBack, cause });
        }

        let lags = matches!(self.state, State::Shadow(_)) && latest.candidate == number && latest.is_canary;
        let next = self.settings.next(Some(Mode::Shadow)).filter(|_| lags)?;
        Some(Step::Promote(Promotion { plugin, next: Some(next) }))
    }

    /// Promotes a candidate that has met its minima, and abandons one that has exceeded a budget. Notes its progress in `verdict`.
    pub(super) fn lead(
        &self,
        agreement: &Agreement,
        verdict: &mut Verdict,
        cx: &Context<'_>,
    ) -> Option<Step> {
        let trial = self.trial()?;
        let Candidate { plugin, mode, .. } = &**trial.candidate();
        let totals = trial.totals(agreement.other_reports(cx));
        let mut outcome = self.settings.judge(*mode, &totals.calls, totals.failures, &totals.last_failure);

        // Only a user promotes a revision that a master has not loaded.
        let mut peers = cx.peers(agreement.observed()).into_iter();
        if outcome == Outcome::Advance
            && self.settings.next(None).is_some()
            && let Some(peer) = peers.find(|peer| peer.is_live && self.is_missing_in(peer.report, agreement))
        {
            outcome = Outcome::Hold(format!("waiting for master {}", peer.name));
        }

        let plugin = plugin.clone();
        let step = match outcome {
            Outcome::Hold(reason) => {
                let stage = verdict.stages.current.as_str().to_lowercase();
                verdict.message = format!("{} is in {stage}: {reason}", plugin.digest());
                return None;
            }
            Outcome::Abandon(reason, cause) => Step::Abandon { plugin, reason, cause },
            Outcome::Advance => Step::Promote(Promotion { plugin, next: self.settings.next(Some(*mode)) }),
        };

        self.note_metrics(agreement, &mut verdict.stages, cx);
        verdict.stages.passed.push((verdict.stages.current.clone(), totals.calls.elapsed));
        Some(step)
    }

    /// Returns the candidate's results on this master.
    pub(super) fn report(&self) -> Option<CandidateReport> {
        self.trial().map(Trial::report)
    }

    /// Writes the candidate's results on all masters to `stages`.
    pub(super) fn note_metrics(&self, agreement: &Agreement, stages: &mut Stages, cx: &Context<'_>) {
        let totals = |trial: &Trial| trial.totals(agreement.other_reports(cx));
        match &self.state {
            State::Idle => {}
            State::Shadow(trial) => stages.shadow = Some(trial.shadow_status(totals(trial))),
            State::Canary(trial) => stages.canary = Some(trial.canary_status(&totals(trial))),
        }
    }

    /// Whether the master with this report should have loaded the candidate, and has not.
    pub(super) fn is_missing_in(&self, report: Option<&MasterReport>, agreement: &Agreement) -> bool {
        let Some(trial) = self.trial() else { return false };
        let plugin = &trial.candidate().plugin;

        // Only the leader compares a revision with itself, which happens when its plugin policy changes.
        let is_shared = !plugin.builtin && !agreement.is_agreed(plugin);
        is_shared && report.is_none_or(|report| trial.results_in(report).is_none())
    }
}
