//! One rebalancing pass. Each step examines one pod. The last step confirms the best moves against the current cluster,
//! each with the earlier ones applied, and evicts their pods.
//!
//! Moves cannot oscillate: the replacement of a moved pod needs twice the gain of that move, and scores are bounded.

use super::Rebalancer;
use super::workloads::Candidate;
use crate::action::Action;
use crate::class::{bit, choose_among};
use crate::error::Failed;
use crate::framework::{Proposal, RebalanceSettings};
use crate::placement::{Evaluator, Placer, State};
use crate::pod::Uid;
use crate::profile::CallError;
use crate::table::Slot;
use orlop_apimachinery::Object;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How many moves the last step tries to confirm for each eviction that it may make.
const CONFIRMATIONS_PER_EVICTION: usize = 4;

/// See the module.
pub(super) struct Pass {
    pub(super) began: Instant,
    settings: RebalanceSettings,
    /// The number of pods that remain to be examined.
    left: usize,
    /// The nodes that must not be targets.
    excluded: Vec<Slot>,
    /// The pods that can move, with their gains.
    found: Vec<(i64, Candidate)>,
    /// The pods that this pass has evicted.
    evicted: Vec<Arc<Object>>,
}

impl Pass {
    pub(super) const fn new(
        settings: RebalanceSettings,
        pods: usize,
        excluded: Vec<Slot>,
        now: Instant,
    ) -> Self {
        Self { began: now, settings, left: pods, excluded, found: Vec::new(), evicted: Vec::new() }
    }
}

/// Why a pod stays on its node.
#[derive(Debug)]
enum Stay {
    /// It or another pod of its controller is not ready, or an earlier move is unfinished.
    WorkloadNotReady,
    /// It can move at this time.
    TooYoung(Instant),
    /// No replacement would be scheduled, or a plugin does not let it move.
    NotMovable(String),
    DisruptionBudget,
    /// Its node's measurement is missing or predates a move.
    NoMeasurement,
    NoBetterNode,
    GainTooSmall(String),
    PluginFailed(String),
}

impl Stay {
    /// Returns the metric's label, and the details for the log.
    fn describe(&self) -> (&'static str, &str) {
        match self {
            Self::WorkloadNotReady => ("workload_not_ready", ""),
            Self::TooYoung(_) => ("too_young", ""),
            Self::NotMovable(reason) => ("not_movable", reason),
            Self::DisruptionBudget => ("disruption_budget", ""),
            Self::NoMeasurement => ("no_measurement", ""),
            Self::NoBetterNode => ("no_better_node", ""),
            Self::GainTooSmall(reason) => ("gain_too_small", reason),
            Self::PluginFailed(error) => ("plugin_failed", error),
        }
    }

    fn of_call(error: CallError, refusal: fn(String) -> Self) -> Self {
        match error {
            CallError::Refused(reason) => refusal(reason),
            CallError::Failed(error) => Self::PluginFailed(error),
        }
    }
}

impl From<Failed> for Stay {
    fn from(failed: Failed) -> Self {
        Self::PluginFailed(failed.message)
    }
}

/// Leaving a node that a filter rejects is a gain even if the profile has no scores.
fn gain(proposal: &Proposal) -> i64 {
    (proposal.target_score - proposal.source_score).max(1)
}

impl Rebalancer {
    /// Takes one step. Returns the pass unless it has ended.
    pub(super) fn continue_pass(
        &mut self,
        placer: &mut Placer,
        mut pass: Pass,
        now: Instant,
    ) -> Option<Pass> {
        let next = self.workloads.next_candidate(self.cursor.as_ref());
        let Some(candidate) = next.filter(|_| pass.left > 0).cloned() else {
            self.finish_pass(placer, pass, now);
            return None;
        };

        pass.left -= 1;
        match self.examine(placer, &pass, &candidate, now) {
            Ok(proposal) => pass.found.push((gain(&proposal), candidate.clone())),
            Err(stay) => self.report_stay(placer, &candidate.1, &stay),
        }
        self.cursor = Some(candidate);
        Some(pass)
    }

    fn finish_pass(&mut self, placer: &mut Placer, mut pass: Pass, now: Instant) {
        // Keep the best pod of each workload, and try the highest gains first.
        let mut found = std::mem::take(&mut pass.found);
        found.sort_by(|(a, (of_a, _)), (b, (of_b, _))| (of_a, b).cmp(&(of_b, a)));
        found.dedup_by(|(_, (a, _)), (_, (b, _))| a == b);
        found.sort_by_key(|(gain, _)| Reverse(*gain));

        let max_evictions = pass.settings.max_evictions as usize;
        let mut applied: Vec<(Uid, Proposal)> = Vec::new();
        for (_, candidate) in found.into_iter().take(max_evictions * CONFIRMATIONS_PER_EVICTION) {
            if applied.len() == max_evictions {
                break;
            }

            let proposal = match self.examine(placer, &pass, &candidate, now) {
                Ok(proposal) => proposal,
                Err(stay) => {
                    self.report_stay(placer, &candidate.1, &stay);
                    continue;
                }
            };

            let uid = &candidate.1;
            let Some(pod) = placer.pods().get(uid) else { continue };
            pass.evicted.push(pod.object.clone());
            // The source has no free capacity until the pod has terminated.
            pass.excluded.push(proposal.source);
            placer.shift(uid, proposal.source, -1);
            placer.shift(uid, proposal.target, 1);
            self.request_move(placer, candidate.clone(), &proposal, pass.settings.dry_run, now);
            applied.push((candidate.1, proposal));
        }

        for &(ref uid, Proposal { source, target, .. }) in applied.iter().rev() {
            placer.shift(uid, target, -1);
            placer.shift(uid, source, 1);
        }
    }

    /// Returns the move that the pod should make now.
    fn examine(
        &self,
        placer: &mut Placer,
        pass: &Pass,
        candidate: &Candidate,
        now: Instant,
    ) -> Result<Proposal, Stay> {
        let (workload, uid) = candidate;
        let member = self.workloads.member(candidate).filter(|_| self.workloads.is_stable(workload));
        let (Some(member), Some(pod)) = (member, placer.pods().get(uid)) else {
            return Err(Stay::WorkloadNotReady);
        };

        let source = match pod.state {
            State::Bound(slot) if placer.table().is_live(slot) && !pod.evicting => slot,
            _ => return Err(Stay::WorkloadNotReady),
        };

        let min_age = Duration::from_secs(pass.settings.min_age_seconds.into());
        if let Some(at) = member.movable_at(min_age).filter(|at| now < *at) {
            return Err(Stay::TooYoung(at));
        }

        if placer.surroundings().is_immovable(&pod.object) {
            return Err(Stay::NotMovable("its controller is being deleted or sets spec.nodeName".to_owned()));
        }

        if !placer.budgets().allow_eviction(&pod.object, &pass.evicted) {
            return Err(Stay::DisruptionBudget);
        }

        let object = pod.object.clone();
        let mut facts = placer.facts(&object);
        facts.hide_node();

        let mut plugins = placer.plugins();
        let class = plugins.define(self.profile, &facts.value).ok_or(Stay::NoBetterNode)?;
        plugins.movable(&class, now).map_err(|error| Stay::of_call(error, Stay::NotMovable))?;
        if let Some(blocked) = plugins.gate(&class, false, now)? {
            return Err(Stay::NotMovable(blocked.message.to_string()));
        }

        // The replacement is scheduled while the pod is still terminating, so the target must also fit then.
        let class = placer.open(class).ok_or(Stay::NoBetterNode)?;
        let mut evaluator = placer.evaluator(&class, now);
        evaluate(&mut evaluator)?;
        let fits_now = evaluator.feasible().to_vec();

        placer.shift(uid, source, -1);
        let allowed = |slot: Slot| bit(&fits_now, slot as usize) && !pass.excluded.contains(&slot);
        let mut evaluator = placer.evaluator(&class, now);
        let proposal = self
            .propose(&mut evaluator, uid, source, allowed)
            .and_then(|proposal| approve(&mut evaluator, proposal, member.last_gain));
        placer.shift(uid, source, 1);
        proposal
    }

    /// Finds the best `allowed` node for a pod that was removed from the table.
    fn propose(
        &self,
        evaluator: &mut Evaluator<'_>,
        uid: &Uid,
        source: Slot,
        allowed: impl Fn(Slot) -> bool,
    ) -> Result<Proposal, Stay> {
        evaluate(evaluator)?;
        let table = evaluator.table();
        let nominated = evaluator.pods().nominated();

        let class = evaluator.results().ok_or(Stay::NoBetterNode)?;
        let rejected_by = evaluator.rejecting_plugins(source);
        let source_score = if rejected_by.is_empty() { class.total(source) } else { 0 };
        let is_better = |slot: &Slot| !rejected_by.is_empty() || class.total(*slot) > source_score;
        let name = |slot: Slot| table.name(slot).map_or("", |name| name);
        let allowed =
            |slot: Slot| allowed(slot) && nominated.at_least(name(slot), i32::MIN, uid).next().is_none();

        let draw = evaluator.draw(uid);
        let best = class.choose(draw).filter(is_better).ok_or(Stay::NoBetterNode)?;
        let target = if allowed(best) { Some(best) } else { choose_among(class, allowed, draw) };
        let target = target.filter(is_better).ok_or(Stay::NoBetterNode)?;

        // A node must not lose its pods only because its measurement is missing or out of date.
        let is_unreliable = match table.is_measured(source) {
            true => !self.workloads.is_settled(name(source)),
            false => table.is_measured(target),
        };

        if is_unreliable && evaluator.reads_usage() {
            return Err(Stay::NoMeasurement);
        }
        Ok(Proposal { source, target, source_score, target_score: class.total(target), rejected_by })
    }

    fn request_move(
        &mut self,
        placer: &mut Placer,
        candidate: Candidate,
        proposal: &Proposal,
        dry_run: bool,
        now: Instant,
    ) {
        let Proposal { source, target, source_score, target_score, rejected_by } = proposal;
        let pod = placer.pods().get(&candidate.1).map(|pod| pod.reference(&candidate.1));
        let (Some(pod), Some(from), Some(to)) =
            (pod, placer.table().name(*source), placer.table().name(*target))
        else {
            return;
        };

        let verb = if dry_run { "Would move" } else { "Evicted to move" };
        let why = match rejected_by.is_empty() {
            true => format!("the score is {target_score} instead of {source_score}"),
            false => format!("{from} no longer satisfies {}", rejected_by.join(", ")),
        };

        let message = format!("{verb} from node {from} to node {to}: {why}").into();
        crate::metrics::rebalanced(&self.name, if dry_run { "dry_run" } else { "evicted" });
        placer.request(if dry_run {
            Action::Event { pod, normal: true, reason: "RebalanceDryRun", action: "Rebalancing", message }
        } else {
            self.workloads.begin_move(candidate, from.clone(), to.clone(), gain(proposal), now);
            Action::Rebalance { pod, from: from.clone(), to: to.clone(), message }
        });
    }

    fn report_stay(&mut self, placer: &Placer, uid: &Uid, stay: &Stay) {
        if let Stay::TooYoung(at) = *stay {
            self.recheck = Some(self.recheck.map_or(at, |earlier| earlier.min(at)));
        }
        let (result, reason) = stay.describe();
        crate::metrics::rebalanced(&self.name, result);
        if let Some((namespace, name)) = placer.pods().get(uid).map(|pod| &pod.key) {
            tracing::debug!(%namespace, %name, result, reason, "pod is not rebalanced");
        }
    }
}

fn approve(evaluator: &mut Evaluator<'_>, proposal: Proposal, last_gain: i64) -> Result<Proposal, Stay> {
    let gain = gain(&proposal);
    if gain < last_gain.saturating_mul(2) {
        let reason = format!("the gain of {gain} is less than twice the {last_gain} of the previous move");
        return Err(Stay::GainTooSmall(reason));
    }
    evaluator.approve_move(&proposal).map_err(|error| Stay::of_call(error, Stay::GainTooSmall))?;
    Ok(proposal)
}

/// Evaluates a class. Scheduling goes on without an optional or score plugin that fails, but rebalancing does not.
fn evaluate(evaluator: &mut Evaluator<'_>) -> Result<(), Stay> {
    evaluator.evaluate()?;
    match evaluator.missing_plugin() {
        Some(plugin) => Err(Stay::PluginFailed(format!("plugin {plugin:?} has no result"))),
        None => Ok(()),
    }
}
