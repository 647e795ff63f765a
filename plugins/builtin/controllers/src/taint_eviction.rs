//! The `taint-eviction-controller`, which evicts pods that do not tolerate, or no longer tolerate, a NoExecute taint of
//! their node.
//!
//! `tolerationSeconds` counts from the taint's `timeAdded`, or from when the pod was scheduled if that is later. For a
//! taint without a time, it counts from when this controller first saw the taint, which the memo records.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/tainteviction`.

use orlop_sdk::controller::{Condition, Controller, Event, Item, Meta, Plan, Write, parse_time};
use orlop_sdk::serde_json::json;
use orlop_taints::{Grant, Taint, Toleration, grant};
use serde::Deserialize;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct TaintEviction;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: Meta,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSpec {
    node_name: String,
    tolerations: Option<Vec<Toleration>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    spec: NodeSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    taints: Option<Vec<Taint>>,
}

impl Pod {
    /// Returns when the pod was scheduled, or else created, in milliseconds since the Unix epoch.
    fn scheduled_at(&self) -> i64 {
        let scheduled =
            self.status.conditions.iter().find(|c| c.kind == "PodScheduled" && c.status == "True");
        let since = scheduled.and_then(|c| c.last_transition_time.as_deref()).and_then(parse_time);
        since.unwrap_or_else(|| self.metadata.created())
    }
}

impl Controller for TaintEviction {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        plan(item, now).unwrap_or_else(Plan::error)
    }
}

fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(pod) = item.object::<Pod>()? else { return Ok(Plan::default()) };
    if pod.spec.node_name.is_empty() || pod.metadata.is_being_deleted() {
        return Ok(Plan::default());
    }
    let Some(node) = item.first::<Node>("node")? else { return Ok(Plan::default()) };
    let taints = node.spec.taints.unwrap_or_default();
    let taints: Vec<&Taint> = taints.iter().filter(|t| t.effect == "NoExecute").collect();
    let scheduled = item.memo["since"].as_i64();
    let cancel = || {
        let message = format!("Cancelling deletion of Pod {}/{}", pod.metadata.namespace, pod.metadata.name);
        let event = scheduled.map(|_| Write::event(Event::normal("TaintManagerEviction", message)));
        Plan::writes(event.into_iter().collect())
    };
    if taints.is_empty() {
        return Ok(cancel());
    }
    match grant(&pod.spec.tolerations.clone().unwrap_or_default(), &taints) {
        Grant::Forever => Ok(cancel()),
        Grant::Nothing => Ok(evict(&pod, now)),
        Grant::Milliseconds(granted) => {
            let added = taints.iter().filter_map(|t| t.time_added.as_deref().and_then(parse_time)).max();
            let since =
                scheduled.or(added.map(|added| added.max(pod.scheduled_at()))).unwrap_or(now).min(now);
            if granted <= now - since {
                return Ok(evict(&pod, now));
            }
            let mut plan = Plan { memo: json!({"since": since}), ..Plan::default() };
            plan.look_again(granted - (now - since));
            Ok(plan)
        }
    }
}

fn evict(pod: &Pod, now: i64) -> Plan {
    let meta = &pod.metadata;
    let message = format!("Marking for deletion Pod {}/{}", meta.namespace, meta.name);
    let why = ("DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint");
    let event = Event::normal("TaintManagerEviction", message);
    Plan::writes(orlop_taints::evict(meta, &pod.status.conditions, why, event, now).into())
}

/// The manifest.
pub const MANIFEST: &str = include_str!("taint_eviction/manifest.json");

#[cfg(test)]
mod tests;
