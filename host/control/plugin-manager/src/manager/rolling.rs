//! Shadow and canary rollouts: starts, promotes and abandons candidates.

use super::entry::{Rejected, Rolling};
use super::following::{self, Verdict};
use super::report::{PluginStatus, State};
use super::revisions::ROLLED_BACK;
use super::stage::Stage;
use super::{PluginManager, Session};
use crate::comparison::{Candidate, Comparison, Mode};
use crate::controller::{self, fields};
use crate::object::{INSTALL_FAILED, StageError};
use crate::rollout::{Outcome, RolloutError};
use crate::set::ActivePlugin;
use crate::{sections, views};
use orlop_plugin::Kind;
use orlop_plugin::manifest::Permission;
use orlop_scheduler::framework::Descriptor;
use std::sync::Arc;

/// What the manager does with a candidate.
enum Step {
    /// Move it to this mode.
    Enter(Mode),
    Activate,
    Abandon(&'static str, String),
}

/// Checks that a candidate can be called with the input of the active revision.
fn check_declarations(
    active: &ActivePlugin,
    candidate: &ActivePlugin,
    has_canary: bool,
) -> Result<(), RolloutError> {
    let (as_shadow, as_canary) = if let (Some(a), Some(b)) = (descriptor(active), descriptor(candidate)) {
        let differs = active.manifest().scheduler != candidate.manifest().scheduler;
        (views::conflict(&a, &b), differs.then_some("scheduler"))
    } else if let (Ok(a), Ok(b)) = (controller::declaration(active), controller::declaration(candidate)) {
        (fields::conflict(&a, &b, false), fields::conflict(&a, &b, true))
    } else {
        (None, None)
    };
    match (as_shadow, as_canary) {
        (Some(part), _) => Err(RolloutError::DifferentDeclaration { part }),
        (None, Some(part)) if has_canary => Err(RolloutError::DifferentCanary { part }),
        _ => Ok(()),
    }
}

/// Returns the descriptor of a scheduler plugin.
fn descriptor(plugin: &ActivePlugin) -> Option<Descriptor> {
    let manifest = Some(plugin.manifest()).filter(|manifest| manifest.kind == Kind::Scheduler)?;
    sections::descriptor(manifest).ok()
}

impl PluginManager {
    /// Makes a staged revision a candidate if its object requests a rollout. Returns whether it did.
    pub(super) fn try_candidate(&self, name: &str, plugin: &Arc<ActivePlugin>) -> Result<bool, StageError> {
        let (mode, active) = self.with_entry(name, |e| (e.rollout.next(None), e.active.clone()));
        let Some(mode) = mode else { return Ok(false) };
        let kind = plugin.manifest().kind;
        if kind == Kind::Cloud {
            return Err(RolloutError::Cloud.into());
        }
        let has_canary = self.with_entry(name, |e| e.rollout.canary.is_some());
        if kind == Kind::Planner {
            if has_canary {
                return Err(RolloutError::PlannerCanary.into());
            }
            let set = self.sets.borrow().clone();
            if let Some(other) = set.candidates_of_kind(kind).find(|other| other.plugin.object != name) {
                return Err(RolloutError::SecondPlanner { object: other.plugin.object.clone() }.into());
            }
        }
        if kind == Kind::Scheduler && active.is_none() {
            let left_out = plugin.left_out();
            let hooks = left_out.join(", ");
            if left_out.len() == plugin.hooks().count() {
                return Err(RolloutError::OnlyExclusiveHooks { hooks }.into());
            }
            if has_canary && !left_out.is_empty() {
                return Err(RolloutError::ExclusiveCanary { hooks }.into());
            }
        }
        if let Some(active) = &active {
            if active.manifest().kind != kind {
                return Err(
                    RolloutError::DifferentKind { candidate: kind, active: active.manifest().kind }.into()
                );
            }
            check_declarations(active, plugin, has_canary)?;
            let writes = |p: &ActivePlugin| p.hooks().any(|hook| ["pre-bind", "bind"].contains(&hook));
            if has_canary && active.builtin != plugin.builtin && writes(plugin) {
                return Err(RolloutError::DifferentUser.into());
            }
            let holds = |grant: &Permission| plugin.grants.contains(grant);
            let acts = kind == Kind::Controller || writes(plugin);
            if has_canary && acts && !active.builtin && !active.grants.iter().all(holds) {
                return Err(RolloutError::DifferentGrants.into());
            }
        }

        // A canary decides, so a follower keeps it in shadow until the leader has started it.
        self.enter(name, plugin, if self.leads_for(kind) { mode } else { Mode::Shadow });
        Ok(true)
    }

    fn enter(&self, name: &str, plugin: &Arc<ActivePlugin>, mode: Mode) {
        tracing::info!(plugin = name, revision = plugin.revision, ?mode, "plugin is a candidate");
        let serial = self.next_serial();
        self.with_entry(name, |entry| {
            let before = std::mem::take(&mut entry.standing);
            let comparison = match entry.active {
                Some(_) => Comparison::default().with_candidate_reads(descriptor(plugin)),
                // A new planner is compared with the planner in use.
                None if plugin.manifest().kind == Kind::Planner => Comparison::default(),
                None => Comparison::without_active(),
            };
            let candidate =
                Candidate { plugin: plugin.clone(), mode, comparison: Arc::new(comparison), serial };
            entry.candidate = Some(Rolling {
                generation: entry.generation,
                failures_before: plugin.health.report().budgeted(),
                candidate: Arc::new(candidate),
            });
            entry.rejected = None;
            let (state, stage, reason) = match mode {
                Mode::Shadow => (State::Shadow, Stage::Shadow, "Shadow"),
                Mode::Canary { .. } => (State::Canary, Stage::Canary, "Canary"),
            };
            // The metrics of an earlier rollout do not apply to this one.
            let shadow = if stage == Stage::Canary { before.shadow } else { serde_json::Value::Null };
            entry.standing = PluginStatus {
                state,
                reason,
                stage,
                message: format!("{} is in {}", plugin.digest(), stage.as_str().to_lowercase()),
                passed: before.passed,
                shadow,
                ..PluginStatus::default()
            };
        });
        self.publish();
    }

    /// Checks all candidates: promotes those that met their minima, and abandons those that exceeded a budget.
    pub(super) async fn advance(&self, session: &Session) {
        let mut steps: Vec<(String, Arc<Candidate>, Step)> = Vec::new();
        {
            let mut entries = self.entries.lock();
            for (name, entry) in entries.iter_mut() {
                let Some(rolling) = &entry.candidate else { continue };
                let candidate = rolling.candidate.clone();
                if !self.leadership.leads_for(Some(candidate.plugin.manifest().kind)) {
                    let Some(object) = session.cache.get("", name) else { continue };
                    let step = match following::verdict(&object, &candidate) {
                        Verdict::Wait => continue,
                        Verdict::Active => Step::Activate,
                        Verdict::Canary => match entry.rollout.next(Some(Mode::Shadow)) {
                            Some(mode) => Step::Enter(mode),
                            None => continue,
                        },
                        Verdict::Abandoned(message) => Step::Abandon("RolledBack", message),
                    };
                    steps.push((name.clone(), candidate, step));
                    continue;
                }

                // The rollout settings already belong to the next revision, and must not promote this one.
                if entry.staging.is_some() {
                    continue;
                }

                let totals = self.candidate_totals(entry, rolling);
                let numbers = totals.calls;
                let mut outcome =
                    entry.rollout.judge(candidate.mode, &numbers, totals.failures, &totals.last_failure);

                // Only a user, by removing the rollout, promotes a revision that a master has not loaded.
                if outcome == Outcome::Advance
                    && entry.rollout.next(None).is_some()
                    && let Some(master) = self.master_without_candidate(entry)
                {
                    outcome = Outcome::Hold(format!("waiting for master {master}"));
                }

                let step = match outcome {
                    Outcome::Hold(waits) => {
                        let stage = entry.standing.stage.as_str().to_lowercase();
                        entry.standing.message =
                            format!("{} is in {stage}: {waits}", candidate.plugin.digest());
                        continue;
                    }
                    Outcome::Advance => match entry.rollout.next(Some(candidate.mode)) {
                        Some(mode) => Step::Enter(mode),
                        None => Step::Activate,
                    },
                    Outcome::Abandon(reason, message) => Step::Abandon(reason, message),
                };
                let rollout_metrics = rolling.rollout_metrics(&totals);
                match candidate.mode {
                    Mode::Shadow => entry.standing.shadow = rollout_metrics,
                    Mode::Canary { .. } => entry.standing.canary = rollout_metrics,
                }
                entry.standing.passed.push((entry.standing.stage, numbers.elapsed));
                steps.push((name.clone(), candidate, step));
            }
        }
        for (name, candidate, step) in steps {
            if !matches!(step, Step::Abandon(..))
                && let Err(error) = self.prepare_crds(session, &candidate.plugin).await
            {
                self.abandon(&name, &candidate, INSTALL_FAILED, &error.to_string());
                continue;
            }

            match step {
                // The canary may have been added to the rollout after the candidate was admitted.
                Step::Enter(_) if candidate.plugin.manifest().kind == Kind::Planner => {
                    self.abandon(&name, &candidate, "Incomparable", &RolloutError::PlannerCanary.to_string());
                }
                Step::Enter(mode) => {
                    let active = self.with_entry(&name, |entry| entry.active.clone());
                    match active.map(|active| check_declarations(&active, &candidate.plugin, true)) {
                        Some(Err(error)) => {
                            self.abandon(&name, &candidate, "Incomparable", &error.to_string())
                        }
                        _ => self.enter(&name, &candidate.plugin, mode),
                    }
                }
                Step::Activate => self.activate(&name, candidate.plugin.clone()),
                Step::Abandon(reason, cause) => self.abandon(&name, &candidate, reason, &cause),
            }
        }
    }

    fn abandon(&self, name: &str, candidate: &Candidate, reason: &'static str, cause: &str) {
        let plugin = &candidate.plugin;
        tracing::warn!(plugin = name, digest = %plugin.digest(), reason, cause, "candidate was abandoned");
        self.counts.rolled_back(name, reason);
        self.with_entry(name, |entry| {
            let before = std::mem::take(&mut entry.standing);
            let standing =
                PluginStatus::abandoned(reason, cause, before.stage, plugin, entry.active.as_deref());
            entry.candidate = None;
            entry.rejected = Some(Rejected {
                facts: plugin.facts.clone(),
                number: plugin.number(),
                stage: ROLLED_BACK,
                message: standing.message.clone(),
            });
            let passed = before.passed.into_iter().filter(|(s, _)| *s != before.stage).collect();
            entry.standing =
                PluginStatus { passed, shadow: before.shadow, canary: before.canary, ..standing };
        });
        self.publish();
    }
}
