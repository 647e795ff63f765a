//! Distinguishes a plugin that fails on one pod from a plugin that fails on all pods.
//!
//! After a failure on one pod, a fresh instance is taken through all its hooks with an ordinary pod, against the real
//! nodes. Plugins only return decisions, and these are discarded, so a probe has no effect on the cluster.

use super::evaluate::question;
use super::loaded::Loaded;
use crate::class::{Answers, bit};
use crate::framework::{CandidatePods, Hooks, Placement, PluginError, Proposal, Rows};
use crate::pod::PodFacts;
use crate::table::NodeTable;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};

/// The instance is fresh and is reset afterwards, so the number collides with no open class.
const CLASS: u32 = u32::MAX;
const NAME: &str = "orlop-probe";

pub(super) static ORDINARY_POD: LazyLock<Arc<Value>> = LazyLock::new(|| {
    let requests = json!({"cpu": "10m", "memory": "16Mi"});
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": NAME, "namespace": "default", "uid": NAME, "labels": {"app": NAME}},
        "spec": {
            "schedulerName": "default-scheduler",
            "priority": 0,
            "containers": [{"name": "app", "image": NAME, "resources": {"requests": requests}}],
        },
        "status": {"phase": "Pending"},
    });
    Arc::new(PodFacts::from_value(pod).value)
});

/// An error that the plugin itself returns is a valid result, not a failure.
fn answered<T>(result: Result<T, PluginError>) -> Result<Option<T>, PluginError> {
    match result {
        Err(error) if error.keeps_instance() => Ok(None),
        result => result.map(Some),
    }
}

impl Loaded {
    /// Succeeds if the plugin handles a synthetic pod, or a small pod that it handled before.
    pub(super) fn probe(&mut self, table: &NodeTable) -> Result<(), PluginError> {
        let mut result = Ok(());
        for pod in self.probe_pods() {
            result = self.try_fresh(Some(&pod), table);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    pub(super) fn probe_pods(&self) -> Vec<Arc<Value>> {
        self.known_good.iter().chain([&*ORDINARY_POD]).cloned().collect()
    }

    /// Sends the cluster's state to a fresh instance, and takes a pod through its hooks.
    pub(super) fn try_fresh(&mut self, pod: Option<&Value>, table: &NodeTable) -> Result<(), PluginError> {
        self.needs_reset = true;
        self.restart()?;
        self.send_objects(table)?;
        self.send_delta(table)?;
        pod.map_or(Ok(()), |pod| self.exercise(pod, table))
    }

    fn exercise(&mut self, pod: &Value, table: &NodeTable) -> Result<(), PluginError> {
        let fields: Arc<[u8]> = self.projection.text(pod).into();
        let (hooks, plugin) = (self.hooks, &mut self.enabled.plugin);
        if hooks.has(Hooks::PRE_ENQUEUE) {
            answered(plugin.pre_enqueue(&fields))?;
        }
        if hooks.has(Hooks::QUEUE_SORT) {
            answered(plugin.sort_key(&fields))?;
        }
        if hooks.has(Hooks::POST_FILTER)
            && matches!(answered(plugin.eligible(&fields, 1, false))?, Some(Ok(_)))
        {
            let one = CandidatePods {
                offsets: vec![0, 1],
                priorities: vec![-1],
                started: vec![0],
                violating: vec![0],
                terminating: vec![0],
            };
            answered(plugin.victims(&fields, &one))?;
            answered(plugin.choose(&fields, &one))?;
        }
        if hooks.has(Hooks::REBALANCE)
            && matches!(answered(plugin.movable(&fields))?, Some(Ok(())))
            && let Some(slot) = first_node(table)
        {
            let proposal = Proposal { source: slot, target: slot, target_score: 100, ..Proposal::default() };
            answered(plugin.approve_move(&fields, &proposal))?;
        }
        if self.judges() && !self.exercise_class(pod, table)? {
            return Ok(());
        }
        self.exercise_placing(fields, table)
    }

    /// Returns whether the placing hooks apply to the pod.
    fn exercise_class(&mut self, pod: &Value, table: &NodeTable) -> Result<bool, PluginError> {
        let (mut answers, slots) = (Answers::new(CLASS), table.slots() as usize);
        if answered(super::evaluate::prepare_class(self, pod, &mut answers))?.is_none()
            || answers.prepared.rejected.is_some()
        {
            return Ok(false);
        }
        match question(self, &mut answers, Rows::All, slots) {
            Err(PluginError::NeedsName) => return Ok(false),
            result => result?,
        }
        let mut feasible = table.live().to_vec();
        feasible.resize(slots.div_ceil(64), 0);
        if answers.filters {
            feasible.iter_mut().zip(&answers.mask).for_each(|(word, mask)| *word &= mask);
        }
        if answers.weight != 0 && answers.normalize.is_own() {
            let scores = self.enabled.plugin.normalize(CLASS, &feasible, &answers.raw_scores(slots))?;
            answers.put_bytes(Rows::All, scores);
        }
        // Other plugins may reject any node, so only a plugin whose scores are out of range everywhere is broken.
        let mut fitting = (0..slots).filter(|slot| bit(&feasible, *slot)).peekable();
        if fitting.peek().is_some()
            && fitting.all(|slot| answers.is_out_of_range(slot))
            && let Some(message) = answers.range_error(&feasible)
        {
            return Err(self.enabled.plugin.invalid_score(CLASS, message));
        }
        if let Some(slot) = first_node(table).filter(|_| answers.filters) {
            if !bit(&answers.mask, slot as usize) {
                answered(self.enabled.plugin.explain(CLASS, &[slot]))?;
            }
            if self.hooks.has(Hooks::OVERLAY) {
                let delta = table.overlay(self.descriptor.columns, &mut self.state, &[(slot, &[])]);
                answered(self.enabled.plugin.overlay(CLASS, &delta))?;
            }
        }
        Ok(!answers.prepared.skip_placing)
    }

    fn exercise_placing(&mut self, fields: Arc<[u8]>, table: &NodeTable) -> Result<(), PluginError> {
        let Some((slot, node)) = first_node(table).and_then(|slot| Some((slot, table.name(slot)?.clone())))
        else {
            return Ok(());
        };
        let (namespace, name) = ("default".into(), NAME.into());
        let at = Placement { pod: 0, namespace, name, uid: NAME.into(), fields, slot, node };
        let (hooks, plugin) = (self.hooks, &mut self.enabled.plugin);
        if hooks.has(Hooks::RESERVE) && answered(plugin.reserve(&at))?.is_none() {
            return Ok(());
        }
        if hooks.has(Hooks::PERMIT) {
            answered(plugin.permit(&at))?;
        }
        if hooks.has(Hooks::PRE_BIND) {
            answered(plugin.pre_bind(&at))?;
        }
        if hooks.has(Hooks::BIND) {
            answered(plugin.bind(&at))?;
        }
        if hooks.has(Hooks::POST_BIND) {
            answered(plugin.post_bind(&at))?;
        }
        if hooks.intersects(Hooks::RESERVE.or(Hooks::PERMIT)) {
            answered(plugin.unreserve(&at))?;
        }
        Ok(())
    }
}

fn first_node(table: &NodeTable) -> Option<u32> {
    (0..table.slots()).find(|slot| table.is_live(*slot))
}
