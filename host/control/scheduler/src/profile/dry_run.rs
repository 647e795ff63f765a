//! Takes a real pod through all hooks of a plugin, against the real nodes.
//!
//! Plugins only return decisions, and these are discarded, so the cluster is not affected. The trial of a new revision
//! uses this, and so does the search for the cause of a failure.

use super::evaluate::{filter_rows, prepare_class, score_rows};
use super::loaded::Loaded;
use crate::class::{Answers, bit, put_bit};
use crate::framework::{CandidatePods, Hooks, Placement, PluginError, Proposal, Rows};
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::json::text;
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// The instance has no open class whose number could collide with this one.
const CLASS: u32 = u32::MAX;

/// How a plugin has dealt with a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodOutcome {
    /// The plugin does not apply to the pod.
    NotSelected,
    /// It has decided, perhaps that no node fits.
    Handled,
    /// It has decided, but its filter or score has failed for a few nodes.
    PartlyFailed(String),
    /// A call has failed. For a rule's filter or score, it has failed for more nodes than it has accepted or scored.
    Failed(String),
}

/// The result of the filter and the score.
struct Judgement {
    outcome: PodOutcome,
    /// The node for the hooks from Reserve on, if they apply.
    slot: Option<Slot>,
}

impl PodOutcome {
    /// Returns the outcome of a filter or score that has failed for `failed` nodes, and has accepted or scored `usable`.
    fn of_nodes(failure: Option<String>, failed: usize, usable: usize) -> Self {
        match failure {
            Some(message) if failed > usable => Self::Failed(message),
            Some(message) if failed > 0 => {
                let nodes = if failed == 1 { "node" } else { "nodes" };
                Self::PartlyFailed(format!("{message} (only for {failed} {nodes})"))
            }
            _ => Self::Handled,
        }
    }
}

/// An error that the plugin itself returns is a valid result, not a failure.
fn answered<T>(result: Result<T, PluginError>) -> Result<Option<T>, PluginError> {
    match result {
        Err(error) if error.keeps_instance() => Ok(None),
        result => result.map(Some),
    }
}

impl Loaded {
    /// Tries a plugin that has no other use.
    pub(crate) fn try_pod(&mut self, pod: &Value, table: &NodeTable, now: Instant) -> PodOutcome {
        let is_rule = self.enabled.plugin.details().is_some();
        if is_rule {
            self.add_pod_name();
        }

        // The first failure may come from a busy host, or from an object that is isolated now.
        let result = self.try_once(pod, table, now).or_else(|_| self.try_once(pod, table, now));
        result.unwrap_or_else(|error| PodOutcome::Failed(error.to_string()))
    }

    fn try_once(&mut self, pod: &Value, table: &NodeTable, now: Instant) -> Result<PodOutcome, PluginError> {
        self.sync_objects(table, now)?;
        self.sync_mirror(table, now)?;
        self.exercise(pod, table).inspect_err(|error| {
            self.needs_reset = true;
            self.isolate_for(pod, error, table, now);
        })
    }

    /// Sends the cluster's state to a fresh instance, and takes a pod through its hooks. A rule's exception is no error.
    pub(super) fn try_fresh(&mut self, pod: Option<&Value>, table: &NodeTable) -> Result<(), PluginError> {
        self.needs_reset = true;
        self.restart()?;
        self.send_objects(table)?;
        self.send_delta(table)?;
        pod.map_or(Ok(()), |pod| self.exercise(pod, table).map(drop))
    }

    fn exercise(&mut self, pod: &Value, table: &NodeTable) -> Result<PodOutcome, PluginError> {
        let fields: Arc<[u8]> = self.projection.text(pod).into();
        self.exercise_queue_and_evictions(&fields, table)?;

        let Judgement { outcome, slot } = match self.judges() {
            true => self.exercise_class(pod, table)?,
            false => Judgement { outcome: PodOutcome::NotSelected, slot: slots(table.live()).next() },
        };
        if let Some((slot, node)) = slot.and_then(|slot| Some((slot, table.name(slot)?.clone()))) {
            let identity = |field: &str| text(&pod["metadata"][field]).into();
            self.exercise_placing(&Placement {
                pod: 0,
                namespace: identity("namespace"),
                name: identity("name"),
                uid: identity("uid"),
                fields,
                slot,
                node,
            })?;
        }

        let of_classes = Hooks::FILTER.or(Hooks::SCORE).or(Hooks::OVERLAY);
        let has_other_hooks = self.hooks.intersects(Hooks(!of_classes.0));
        Ok(if outcome == PodOutcome::NotSelected && has_other_hooks { PodOutcome::Handled } else { outcome })
    }

    fn exercise_queue_and_evictions(&mut self, fields: &[u8], table: &NodeTable) -> Result<(), PluginError> {
        let hooks = self.hooks;
        let plugin = &mut self.enabled.plugin;
        if hooks.has(Hooks::PRE_ENQUEUE) {
            answered(plugin.pre_enqueue(fields))?;
        }
        if hooks.has(Hooks::QUEUE_SORT) {
            answered(plugin.sort_key(fields))?;
        }

        if hooks.has(Hooks::POST_FILTER)
            && matches!(answered(plugin.eligible(fields, 1, false))?, Some(Ok(_)))
        {
            let one = CandidatePods {
                offsets: vec![0, 1],
                priorities: vec![-1],
                started: vec![0],
                violating: vec![0],
                terminating: vec![0],
            };
            answered(plugin.victims(fields, &one))?;
            answered(plugin.choose(fields, &one))?;
        }

        if hooks.has(Hooks::REBALANCE)
            && matches!(answered(plugin.movable(fields))?, Some(Ok(())))
            && let Some(slot) = slots(table.live()).next()
        {
            let proposal = Proposal { source: slot, target: slot, target_score: 100, ..Proposal::default() };
            answered(plugin.approve_move(fields, &proposal))?;
        }
        Ok(())
    }

    fn exercise_class(&mut self, pod: &Value, table: &NodeTable) -> Result<Judgement, PluginError> {
        let mut answers = Answers::new(CLASS);
        let judgement =
            prepare_class(self, pod, &mut answers).and_then(|()| self.exercise_nodes(&mut answers, table));
        let judgement = answered(judgement)?;

        answered(self.enabled.plugin.release(CLASS))?;
        Ok(judgement.unwrap_or(Judgement { outcome: PodOutcome::Handled, slot: None }))
    }

    /// Must directly follow `prepare`.
    fn exercise_nodes(&mut self, answers: &mut Answers, table: &NodeTable) -> Result<Judgement, PluginError> {
        if let Some(message) = self.enabled.plugin.details().and_then(|details| details.failure.clone()) {
            return Ok(Judgement { outcome: PodOutcome::Failed(message), slot: None });
        }
        if answers.prepared.rejected.is_some() {
            return Ok(Judgement { outcome: PodOutcome::Handled, slot: None });
        }

        let mut feasible = table.live().to_vec();
        feasible.resize((table.slots() as usize).div_ceil(64), 0);
        let mut outcome = if answers.is_called() { PodOutcome::Handled } else { PodOutcome::NotSelected };
        if answers.filters {
            outcome = self.exercise_filter(answers, &mut feasible, table)?;
        }
        if answers.weight != 0 && !matches!(outcome, PodOutcome::Failed(_)) {
            let scored = self.exercise_score(answers, &feasible, table)?;
            if scored != PodOutcome::Handled {
                outcome = scored;
            }
        }

        let is_placed = !answers.prepared.skip_placing && !matches!(outcome, PodOutcome::Failed(_));
        Ok(Judgement { outcome, slot: slots(&feasible).next().filter(|_| is_placed) })
    }

    /// Removes the nodes that the filter does not accept.
    fn exercise_filter(
        &mut self,
        answers: &mut Answers,
        feasible: &mut [u64],
        table: &NodeTable,
    ) -> Result<PodOutcome, PluginError> {
        filter_rows(self, answers, Rows::All, table.slots() as usize)?;
        let details = self.enabled.plugin.details().cloned().unwrap_or_default();
        for (word, mask) in feasible.iter_mut().zip(&answers.mask) {
            *word &= mask;
        }
        for slot in &details.failed {
            put_bit(feasible, *slot as usize, false);
        }

        if let Some(slot) = slots(table.live()).find(|slot| !bit(&answers.mask, *slot as usize)) {
            answered(self.enabled.plugin.explain(CLASS, &[slot]))?;
        }
        if let Some(slot) = slots(table.live()).next().filter(|_| self.hooks.has(Hooks::OVERLAY)) {
            let delta = table.overlay(self.descriptor.columns, &mut self.state, &[(slot, &[])]);
            answered(self.enabled.plugin.overlay(CLASS, &delta))?;
        }
        Ok(PodOutcome::of_nodes(details.failure, details.failed.len(), slots(feasible).count()))
    }

    /// Other plugins may reject any node, so a score fails for the pod only if it fails for most of the feasible nodes.
    fn exercise_score(
        &mut self,
        answers: &mut Answers,
        feasible: &[u64],
        table: &NodeTable,
    ) -> Result<PodOutcome, PluginError> {
        let count = table.slots() as usize;

        score_rows(self, answers, Rows::All, count)?;
        let details = self.enabled.plugin.details().cloned().unwrap_or_default();
        if answers.normalize.is_own() {
            let scores = self.enabled.plugin.normalize(CLASS, feasible, &answers.raw_scores(count))?;
            answers.put_bytes(Rows::All, scores);
        }

        let nodes = slots(feasible).count();
        let out_of_range = slots(feasible).filter(|slot| answers.is_out_of_range(*slot as usize)).count();
        let by_range =
            PodOutcome::of_nodes(answers.range_error(feasible), out_of_range, nodes - out_of_range);
        if let PodOutcome::Failed(message) = by_range {
            return Err(self.enabled.plugin.invalid_score(CLASS, message));
        }

        let failed = details.failed.iter().filter(|slot| bit(feasible, **slot as usize)).count();
        Ok(match PodOutcome::of_nodes(details.failure, failed, nodes.saturating_sub(failed)) {
            PodOutcome::Handled => by_range,
            outcome => outcome,
        })
    }

    fn exercise_placing(&mut self, at: &Placement) -> Result<(), PluginError> {
        let hooks = self.hooks;
        let plugin = &mut self.enabled.plugin;
        if hooks.has(Hooks::RESERVE) && answered(plugin.reserve(at))?.is_none() {
            return Ok(());
        }

        if hooks.has(Hooks::PERMIT) {
            answered(plugin.permit(at))?;
        }
        if hooks.has(Hooks::PRE_BIND) {
            answered(plugin.pre_bind(at))?;
        }
        if hooks.has(Hooks::BIND) {
            answered(plugin.bind(at))?;
        }
        if hooks.has(Hooks::POST_BIND) {
            answered(plugin.post_bind(at))?;
        }

        if hooks.intersects(Hooks::RESERVE.or(Hooks::PERMIT)) {
            answered(plugin.unreserve(at))?;
        }
        Ok(())
    }
}

fn slots(set: &[u64]) -> impl Iterator<Item = Slot> {
    super::verdicts::slots(set.iter().copied())
}
