//! One rebalancing pass. Each step examines one pod. The last step confirms the best moves against the current cluster,
//! each with the earlier ones applied, and evicts their pods.
//!
//! Moves cannot oscillate: the replacement of a moved pod needs twice the gain of that move, and scores are bounded.

use super::Rebalancer;
use super::workloads::Candidate;
use crate::action::Action;
use crate::class::bit;
use crate::engine::cycle::choose_among;
use crate::engine::{Engine, State, draw};
use crate::framework::{Proposal, RebalanceSettings};
use crate::pod::Uid;
use crate::profile::{CallError, ClassDef, Failed, Profile};
use crate::table::{Footprint, NodeTable, Slot};
use orlop_apimachinery::Object;
use serde_json::Value;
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

impl Engine {
    /// Takes one step. Returns the pass unless it has ended.
    pub(super) fn continue_pass(
        &mut self,
        rebalancer: &mut Rebalancer,
        mut pass: Pass,
        now: Instant,
    ) -> Option<Pass> {
        let next = rebalancer.workloads.next_candidate(rebalancer.cursor.as_ref());
        let Some(candidate) = next.filter(|_| pass.left > 0).cloned() else {
            self.finish_pass(rebalancer, pass, now);
            return None;
        };
        pass.left -= 1;
        match self.examine(rebalancer, &pass, &candidate, now) {
            Ok(proposal) => pass.found.push((gain(&proposal), candidate.clone())),
            Err(stay) => self.report_stay(rebalancer, &candidate.1, &stay),
        }
        rebalancer.cursor = Some(candidate);
        Some(pass)
    }

    fn finish_pass(&mut self, rebalancer: &mut Rebalancer, mut pass: Pass, now: Instant) {
        // Keep the best pod of each workload, and try the highest gains first.
        let mut found = std::mem::take(&mut pass.found);
        found.sort_by(|(a, (of_a, _)), (b, (of_b, _))| (of_a, b).cmp(&(of_b, a)));
        found.dedup_by(|(_, (a, _)), (_, (b, _))| a == b);
        found.sort_by_key(|(gain, _)| Reverse(*gain));
        let max_evictions = pass.settings.max_evictions as usize;
        let mut applied: Vec<(Footprint, Slot, Slot)> = Vec::new();
        for (_, candidate) in found.into_iter().take(max_evictions * CONFIRMATIONS_PER_EVICTION) {
            if applied.len() == max_evictions {
                break;
            }
            let proposal = match self.examine(rebalancer, &pass, &candidate, now) {
                Ok(proposal) => proposal,
                Err(stay) => {
                    self.report_stay(rebalancer, &candidate.1, &stay);
                    continue;
                }
            };
            let Some(pod) = self.pods.get(&candidate.1) else { continue };
            let footprint = pod.footprint.clone();
            pass.evicted.push(pod.object.clone());
            // The source has no free capacity until the pod has terminated.
            pass.excluded.push(proposal.source);
            self.shift(proposal.source, &footprint, -1);
            self.shift(proposal.target, &footprint, 1);
            applied.push((footprint, proposal.source, proposal.target));
            self.request_move(rebalancer, candidate, &proposal, pass.settings.dry_run, now);
        }
        for (footprint, source, target) in applied.into_iter().rev() {
            self.shift(target, &footprint, -1);
            self.shift(source, &footprint, 1);
        }
    }

    fn shift(&mut self, slot: Slot, pod: &Footprint, sign: i64) {
        let reads_usage = self.reads_usage();
        self.table.shift(slot, pod, sign, reads_usage);
    }

    /// Returns the move that the pod should make now.
    fn examine(
        &mut self,
        rebalancer: &Rebalancer,
        pass: &Pass,
        candidate: &Candidate,
        now: Instant,
    ) -> Result<Proposal, Stay> {
        let (workload, uid) = candidate;
        let member =
            rebalancer.workloads.member(candidate).filter(|_| rebalancer.workloads.is_stable(workload));
        let (Some(member), Some(pod)) = (member, self.pods.get(uid)) else {
            return Err(Stay::WorkloadNotReady);
        };
        let source = match pod.state {
            State::Bound(slot) if self.table.is_live(slot) && !pod.evicting => slot,
            _ => return Err(Stay::WorkloadNotReady),
        };
        let min_age = Duration::from_secs(pass.settings.min_age_seconds.into());
        if let Some(at) = member.movable_at(min_age).filter(|at| now < *at) {
            return Err(Stay::TooYoung(at));
        }
        if self.surroundings.is_immovable(&pod.object) {
            return Err(Stay::NotMovable("its controller is being deleted or sets spec.nodeName".to_owned()));
        }
        if !self.budgets.allow_eviction(&pod.object, &pass.evicted) {
            return Err(Stay::DisruptionBudget);
        }
        let (object, footprint) = (pod.object.clone(), pod.footprint.clone());
        let mut facts = self.facts(&object);
        if let Some(spec) = facts.value.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("nodeName");
        }
        let profile = self.profiles.get_mut(rebalancer.profile).ok_or(Stay::NoBetterNode)?;
        let def = profile.define(&facts.value);
        profile
            .agrees(&def, &self.table, false, now, |plugin, pod| plugin.movable(pod))
            .map_err(|error| Stay::of_call(error, Stay::NotMovable))?;
        if let Some(blocked) = profile.gate(&def, false, &self.table, now)? {
            return Err(Stay::NotMovable(blocked.message.to_string()));
        }
        // The replacement is scheduled while the pod is still terminating, so the target must also fit then.
        let class = profile.open(&def);
        evaluate(profile, class, &self.table, now)?;
        let fits_now = profile.class(class).map_or_else(Vec::new, |class| class.feasible().to_vec());
        self.shift(source, &footprint, -1);
        let allowed = |slot: Slot| bit(&fits_now, slot as usize) && !pass.excluded.contains(&slot);
        let proposal = self
            .propose(rebalancer, uid, (class, source), allowed, now)
            .and_then(|proposal| self.approve(rebalancer, &def, proposal, member.last_gain, now));
        self.shift(source, &footprint, 1);
        proposal
    }

    /// Finds the best `allowed` node for a pod that was removed from the table.
    fn propose(
        &mut self,
        rebalancer: &Rebalancer,
        uid: &Uid,
        (id, source): (u32, Slot),
        allowed: impl Fn(Slot) -> bool,
        now: Instant,
    ) -> Result<Proposal, Stay> {
        let Self { profiles, table, nominated, seed, .. } = self;
        let profile = profiles.get_mut(rebalancer.profile).ok_or(Stay::NoBetterNode)?;
        evaluate(profile, id, table, now)?;
        let class = profile.class(id).ok_or(Stay::NoBetterNode)?;
        let rejected_by = profile.rejecting_plugins(id, source);
        let source_score = if rejected_by.is_empty() { class.total(source) } else { 0 };
        let is_better = |slot: &Slot| !rejected_by.is_empty() || class.total(*slot) > source_score;
        let name = |slot: Slot| table.name(slot).map_or("", |name| name);
        let allowed =
            |slot: Slot| allowed(slot) && nominated.at_least(name(slot), i32::MIN, uid).next().is_none();
        let draw = draw(*seed, uid);
        let best = class.choose(draw).filter(is_better).ok_or(Stay::NoBetterNode)?;
        let target = if allowed(best) { Some(best) } else { choose_among(class, allowed, draw) };
        let target = target.filter(is_better).ok_or(Stay::NoBetterNode)?;
        // A node must not lose its pods only because its measurement is missing or out of date.
        let is_unreliable = match table.is_measured(source) {
            true => !rebalancer.workloads.is_settled(name(source)),
            false => table.is_measured(target),
        };
        if is_unreliable && profile.reads_usage() {
            return Err(Stay::NoMeasurement);
        }
        Ok(Proposal { source, target, source_score, target_score: class.total(target), rejected_by })
    }

    fn approve(
        &mut self,
        rebalancer: &Rebalancer,
        def: &ClassDef,
        proposal: Proposal,
        last_gain: i64,
        now: Instant,
    ) -> Result<Proposal, Stay> {
        let gain = gain(&proposal);
        if gain < last_gain.saturating_mul(2) {
            let reason =
                format!("the gain of {gain} is less than twice the {last_gain} of the previous move");
            return Err(Stay::GainTooSmall(reason));
        }
        let profile = self.profiles.get_mut(rebalancer.profile).ok_or(Stay::NoBetterNode)?;
        profile
            .agrees(def, &self.table, true, now, |plugin, pod| plugin.approve_move(pod, &proposal))
            .map_err(|error| Stay::of_call(error, Stay::GainTooSmall))?;
        Ok(proposal)
    }

    fn request_move(
        &mut self,
        rebalancer: &mut Rebalancer,
        candidate: Candidate,
        proposal: &Proposal,
        dry_run: bool,
        now: Instant,
    ) {
        let Proposal { source, target, source_score, target_score, rejected_by } = proposal;
        let pod = self.pods.get(&candidate.1).map(|pod| pod.reference(&candidate.1));
        let (Some(pod), Some(from), Some(to)) = (pod, self.table.name(*source), self.table.name(*target))
        else {
            return;
        };
        let verb = if dry_run { "Would move" } else { "Evicted to move" };
        let why = match rejected_by.is_empty() {
            true => format!("the score is {target_score} instead of {source_score}"),
            false => format!("{from} no longer satisfies {}", rejected_by.join(", ")),
        };
        let message = format!("{verb} from node {from} to node {to}: {why}").into();
        crate::metrics::rebalanced(&rebalancer.name, if dry_run { "dry_run" } else { "evicted" });
        self.actions.push(if dry_run {
            Action::Event { pod, normal: true, reason: "RebalanceDryRun", action: "Rebalancing", message }
        } else {
            rebalancer.workloads.begin_move(candidate, from.clone(), to.clone(), gain(proposal), now);
            Action::Rebalance { pod, from: from.clone(), to: to.clone(), message }
        });
    }

    fn report_stay(&self, rebalancer: &mut Rebalancer, uid: &Uid, stay: &Stay) {
        if let Stay::TooYoung(at) = *stay {
            rebalancer.recheck = Some(rebalancer.recheck.map_or(at, |earlier| earlier.min(at)));
        }
        let (result, reason) = stay.describe();
        crate::metrics::rebalanced(&rebalancer.name, result);
        if let Some((namespace, name)) = self.pods.get(uid).map(|pod| &pod.key) {
            tracing::debug!(%namespace, %name, result, reason, "pod is not rebalanced");
        }
    }
}

/// Evaluates a class. Scheduling goes on without an optional or score plugin that fails, but rebalancing does not.
fn evaluate(profile: &mut Profile, class: u32, table: &NodeTable, now: Instant) -> Result<(), Stay> {
    profile.evaluate(class, table, now)?;
    match profile.missing_from(class) {
        Some(plugin) => Err(Stay::PluginFailed(format!("plugin {plugin:?} has no result"))),
        None => Ok(()),
    }
}
