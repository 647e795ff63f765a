//! Shadow and canary rollouts: starts, promotes and abandons candidates.

mod compatibility;

use super::{Action, Context, Lifecycle, Rejected};
use crate::manager::observed::{CandidateReport, Observed};
use crate::manager::report::{PluginStatus, State};
use crate::manager::revisions::ROLLED_BACK;
use crate::manager::stage::Stage;
use orlop_plugin::Kind;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::comparison::{Candidate, Comparison, Mode, Numbers};
use orlop_plugin_set::crds::{Changes, CrdError};
use orlop_plugin_set::object::INSTALL_FAILED;
use orlop_plugin_set::rollout::{Outcome, RolloutError};
use serde_json::{Value, json};
use std::sync::Arc;

/// A candidate, and its health counters when its current mode began.
pub(super) struct Rolling {
    pub(super) candidate: Arc<Candidate>,
    failures_before: u64,
    /// The generation at that time. Earlier reports of other masters belong to another rollout.
    pub(super) generation: i64,
}

/// Moves a candidate to the next mode, or without one activates it.
pub(in crate::manager) struct Promotion {
    plugin: Arc<ActivePlugin>,
    next: Option<Mode>,
}

impl Rolling {
    pub(super) fn failures(&self) -> u64 {
        self.candidate.plugin.health.report().budgeted().saturating_sub(self.failures_before)
    }

    /// Returns the metrics and examples for the status.
    pub(super) fn rollout_metrics(&self, totals: &CandidateReport) -> Value {
        let candidate = &self.candidate;
        let numbers = totals.calls;
        let mut rollout_metrics = rollout_metrics(&numbers);
        rollout_metrics["revision"] = json!(candidate.plugin.number());
        rollout_metrics["failures"] = json!(totals.failures);
        if let Some(object) = candidate.comparison.baseline() {
            rollout_metrics["comparedWith"] = json!(object);
        }
        if candidate.comparison.is_without_active() {
            rollout_metrics["comparedWith"] = json!("nothing");
            let left_out = candidate.plugin.left_out();
            if !left_out.is_empty() {
                rollout_metrics["notCompared"] = json!(left_out);
            }
        }
        match candidate.mode {
            Mode::Shadow => {
                rollout_metrics["compared"] = json!(numbers.compared);
                rollout_metrics["differences"] = json!(numbers.different);
                rollout_metrics["dropped"] = json!(numbers.dropped);
                let by_hook = candidate.comparison.by_hook();
                if !by_hook.is_empty() {
                    let each = by_hook.into_iter().map(|(hook, d)| {
                        let nodes = if d.nodes == 0 { Value::Null } else { json!(d.nodes) };
                        (hook, json!({ "inputs": d.inputs, "nodes": nodes }))
                    });
                    rollout_metrics["differencesAt"] = Value::Object(each.collect());
                }
                rollout_metrics["examples"] = json!(totals.examples);
            }
            Mode::Canary { percent } => {
                rollout_metrics["percent"] = json!(percent);
                rollout_metrics["requests"] = json!(numbers.candidate.count);
            }
        }
        rollout_metrics
    }
}

fn rollout_metrics(numbers: &Numbers) -> Value {
    #[expect(clippy::cast_possible_truncation, reason = "a call's duration in microseconds fits")]
    let whole = |micros: f64| micros.round() as i64;
    let times =
        |t: &orlop_plugin_set::comparison::Times| json!({ "mean": whole(t.mean), "p99": whole(t.p99) });
    json!({
        "seconds": numbers.elapsed.as_secs(),
        "activeMicroseconds": times(&numbers.active),
        "candidateMicroseconds": times(&numbers.candidate),
    })
}

impl Lifecycle {
    pub(super) fn start_rollout(
        &mut self,
        plugin: &Arc<ActivePlugin>,
        mode: Mode,
        cx: &Context<'_>,
    ) -> Result<(), RolloutError> {
        compatibility::check(
            self.active().map(Arc::as_ref),
            plugin,
            self.object.rollout.canary.is_some(),
            &cx.set,
        )?;

        // A canary decides, so a follower keeps it in shadow until the leader has started it.
        let leads = cx.role.leads_for(Some(plugin.manifest().kind));
        self.enter(plugin, if leads { mode } else { Mode::Shadow }, cx);
        Ok(())
    }

    fn enter(&mut self, plugin: &Arc<ActivePlugin>, mode: Mode, cx: &Context<'_>) {
        tracing::info!(plugin = self.object.name, revision = plugin.revision, ?mode, "plugin is a candidate");
        let comparison = match self.active() {
            Some(_) => Comparison::default().with_candidate_reads(compatibility::descriptor(plugin)),
            // A new planner is compared with the planner in use.
            None if plugin.manifest().kind == Kind::Planner => Comparison::default(),
            None => Comparison::without_active(),
        };

        let serial = cx.factory.next_serial();
        self.revisions.candidate = Some(Rolling {
            candidate: Arc::new(Candidate {
                plugin: plugin.clone(),
                mode,
                comparison: Arc::new(comparison),
                serial,
            }),
            failures_before: plugin.health.report().budgeted(),
            generation: self.object.generation,
        });
        self.revisions.rejected = None;

        // The metrics of an earlier rollout do not apply to this one.
        let PluginStatus { passed, shadow, .. } = std::mem::take(&mut self.status);
        let (state, stage, shadow) = match mode {
            Mode::Shadow => (State::Shadow, Stage::Shadow, Value::Null),
            Mode::Canary { .. } => (State::Canary, Stage::Canary, shadow),
        };
        let message = format!("{} is in {}", plugin.digest(), stage.as_str().to_lowercase());
        self.status = PluginStatus {
            state,
            reason: stage.as_str(),
            stage,
            message,
            passed,
            shadow,
            ..PluginStatus::default()
        };
        self.actions.push(Action::Publish);
    }

    /// Promotes a candidate that has met its minima, and abandons one that has exceeded a budget.
    pub(super) fn advance(&mut self, latest: &Observed, cx: &Context<'_>) {
        let Some(Candidate { plugin, mode, .. }) = self.candidate().map(Arc::as_ref) else { return };
        let plugin = plugin.clone();
        let mode = *mode;

        // While another revision is staged, the rollout settings belong to that one.
        if !cx.role.leads_for(Some(plugin.manifest().kind)) {
            self.follow_rollout(plugin, mode, latest, cx);
        } else if !self.is_staging() {
            self.lead_rollout(plugin, mode, cx);
        }
    }

    fn follow_rollout(&mut self, plugin: Arc<ActivePlugin>, mode: Mode, latest: &Observed, cx: &Context<'_>) {
        let number = plugin.number();
        if number == 0 {
            return;
        }

        if latest.agreed.number() == number {
            self.promote(Promotion { plugin, next: None }, Ok(()), cx);
        } else if let Some(message) = &latest.rolled_back {
            self.abandon(&plugin, ROLLED_BACK, message);
        } else if latest.candidate == number
            && latest.is_canary
            && mode == Mode::Shadow
            && let Some(next) = self.object.rollout.next(Some(mode))
        {
            self.promote(Promotion { plugin, next: Some(next) }, Ok(()), cx);
        }
    }

    fn lead_rollout(&mut self, plugin: Arc<ActivePlugin>, mode: Mode, cx: &Context<'_>) {
        let Some(rolling) = &self.revisions.candidate else { return };
        let totals = self.candidate_totals(rolling, cx);
        let rollout = &self.object.rollout;
        let mut outcome = rollout.judge(mode, &totals.calls, totals.failures, &totals.last_failure);

        // Only a user, by removing the rollout, promotes a revision that a master has not loaded.
        if outcome == Outcome::Advance
            && rollout.next(None).is_some()
            && let Some(master) = self.master_without_candidate(cx)
        {
            outcome = Outcome::Hold(format!("waiting for master {master}"));
        }
        if let Outcome::Hold(reason) = outcome {
            let stage = self.status.stage.as_str().to_lowercase();
            self.status.message = format!("{} is in {stage}: {reason}", plugin.digest());
            return;
        }

        let metrics = rolling.rollout_metrics(&totals);
        match mode {
            Mode::Shadow => self.status.shadow = metrics,
            Mode::Canary { .. } => self.status.canary = metrics,
        }
        self.status.passed.push((self.status.stage, totals.calls.elapsed));

        let promotion = Promotion { plugin: plugin.clone(), next: rollout.next(Some(mode)) };
        if let Outcome::Abandon(reason, cause) = outcome {
            self.abandon(&plugin, reason, &cause);
        } else if super::crds::needs_crds_first(&plugin) {
            self.actions.push(Action::InstallCrds {
                plugin,
                changes: Changes::CreateAndUpdate,
                promotion: Some(promotion),
            });
        } else {
            self.promote(promotion, Ok(()), cx);
        }
    }

    pub(super) fn promote(
        &mut self,
        Promotion { plugin, next }: Promotion,
        crds: Result<(), CrdError>,
        cx: &Context<'_>,
    ) {
        if let Err(error) = crds {
            return self.abandon(&plugin, INSTALL_FAILED, &error.to_string());
        }
        let Some(mode) = next else { return self.activate(plugin, cx) };

        // The canary may have been added to the rollout after the candidate was admitted.
        match compatibility::check_canary(self.active().map(Arc::as_ref), &plugin) {
            Ok(()) => self.enter(&plugin, mode, cx),
            Err(error) => self.abandon(&plugin, "Incomparable", &error.to_string()),
        }
    }

    fn abandon(&mut self, plugin: &ActivePlugin, reason: &'static str, cause: &str) {
        tracing::warn!(plugin = self.object.name, digest = %plugin.digest(), reason, cause, "candidate was abandoned");
        let PluginStatus { stage, mut passed, shadow, canary, .. } = std::mem::take(&mut self.status);
        passed.retain(|(passed, _)| *passed != stage);

        let abandoned = PluginStatus::abandoned(reason, cause, stage, plugin, self.active().map(Arc::as_ref));
        self.revisions.candidate = None;
        self.revisions.rejected = Some(Rejected::new(plugin, ROLLED_BACK, abandoned.message.clone()));
        self.status = PluginStatus { passed, shadow, canary, ..abandoned };
        self.actions.extend([Action::CountRollback(reason), Action::Publish]);
    }
}
