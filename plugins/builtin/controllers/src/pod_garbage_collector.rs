//! The `pod-garbage-collector-controller`, which deletes pods that nothing else will clean up:
//!
//! - pods whose node has been gone for 40 s, which the host verifies with the API;
//! - terminating pods that were never scheduled;
//! - terminating pods on a node that is out of service;
//! - the oldest terminated pods, if there are more than 12,500.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/podgc`.

use orlop_sdk::controller::{Condition, Controller, Item, Meta, Plan, Write, now_text};
use orlop_sdk::serde_json::json;
use serde::Deserialize;

/// How long a node must be missing before its pods are deleted, in milliseconds.
const QUARANTINE: i64 = 40_000;
/// The number of terminated pods to keep. This equals `moreThan` in the manifest.
const KEPT: usize = 12_500;
/// The maximum number of deletions in one plan.
const BURST: usize = 500;
/// The minimum time between two collections of terminated pods, in milliseconds. Each reads all of them.
const GC_CHECK_PERIOD: i64 = 20_000;
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct PodGarbageCollector;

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
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    phase: String,
    reason: String,
    conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    spec: NodeSpec,
    status: NodeStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    taints: Option<Vec<Taint>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Taint {
    key: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    conditions: Vec<Condition>,
}

impl Node {
    fn is_out_of_service(&self) -> bool {
        let ready = self.status.conditions.iter().any(|c| c.kind == "Ready" && c.status == "True");
        !ready && self.spec.taints.iter().flatten().any(|t| t.key == OUT_OF_SERVICE)
    }
}

impl Controller for PodGarbageCollector {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        plan(item, now).unwrap_or_else(Plan::error)
    }
}

fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    if item.key.namespace.is_empty() {
        return terminated(item, now);
    }
    let Some(pod) = item.object::<Pod>()? else { return Ok(Plan::default()) };
    if pod.spec.node_name.is_empty() {
        return Ok(if pod.metadata.is_being_deleted() { delete(&pod, None, now) } else { Plan::default() });
    }
    if let Some(node) = item.first::<Node>("node")? {
        let lost = pod.metadata.is_being_deleted() && node.is_out_of_service();
        return Ok(if lost { delete(&pod, None, now) } else { Plan::default() });
    }
    let missed = item.memo["missed"].as_i64().unwrap_or(now);
    if now < missed + QUARANTINE {
        let mut plan = Plan { memo: json!({"missed": missed}), ..Plan::default() };
        plan.look_again(missed + QUARANTINE - now);
        return Ok(plan);
    }
    Ok(delete(&pod, Some("PodGC: node no longer exists"), now))
}

/// Deletes surplus terminated pods: evicted ones first, then the oldest.
fn terminated(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    if item.memo["want"].is_null() {
        return Ok(collect_at(item.memo["next"].as_i64().unwrap_or(now).min(now + GC_CHECK_PERIOD), now));
    }
    let pods: Vec<Pod> = item.input("terminated")?;
    let surplus = pods.len().saturating_sub(KEPT);
    if surplus == 0 {
        return Ok(Plan::default());
    }
    let mut sorted: Vec<&Pod> = pods.iter().collect();
    sorted.sort_by_cached_key(|&pod| {
        let is_evicted = pod.status.phase == "Failed" && pod.status.reason == "Evicted";
        (!is_evicted, pod.metadata.created(), &pod.metadata.name)
    });
    let mut plan = collect_at(if surplus > BURST { now } else { now + GC_CHECK_PERIOD }, now);
    for pod in sorted.iter().take(surplus.min(BURST)) {
        plan.writes.extend(delete(pod, None, now).writes.into_iter().map(Write::in_parallel));
    }
    Ok(plan)
}

/// Returns a plan that waits until `next`, or requests the terminated pods if that time has come.
fn collect_at(next: i64, now: i64) -> Plan {
    let memo = if next > now { json!({"next": next}) } else { json!({"want": ["terminated"]}) };
    let mut plan = Plan { memo, ..Plan::default() };
    plan.look_again((next - now).max(1));
    plan
}

/// Marks a pod as failed unless it has terminated, then force-deletes it.
fn delete(pod: &Pod, disruption: Option<&str>, now: i64) -> Plan {
    let meta = &pod.metadata;
    let mut writes = Vec::new();
    if !matches!(pod.status.phase.as_str(), "Succeeded" | "Failed") {
        let mut body = json!({"status": {"phase": "Failed"}});
        if let Some(message) = disruption {
            let mut conditions: Vec<Condition> =
                pod.status.conditions.iter().filter(|c| c.kind != "DisruptionTarget").cloned().collect();
            conditions.push(Condition {
                kind: "DisruptionTarget".into(),
                status: "True".into(),
                last_transition_time: Some(now_text(now)),
                reason: "DeletionByPodGC".into(),
                message: message.into(),
                ..Condition::default()
            });
            body["status"]["conditions"] = json!(conditions);
        }
        writes.push(
            Write::patch("v1", "pods", meta, body)
                .subresource("status")
                .at_revision(meta)
                .ignoring("NotFound"),
        );
    }
    let mut delete = Write::delete("v1", "pods", meta);
    delete.grace_period_seconds = Some(0);
    writes.push(delete);
    Plan::writes(writes)
}

/// The manifest.
pub const MANIFEST: &str = include_str!("pod_garbage_collector/manifest.json");

#[cfg(test)]
mod tests;
