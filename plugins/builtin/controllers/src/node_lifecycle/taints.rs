//! Computes the taints that follow from a node's conditions.
//!
//! This module only swaps and removes `NoExecute` taints. `evictions` decides when to add one.

use crate::node_lifecycle::health::Node;
use orlop_sdk::controller::now_text;
use serde::{Deserialize, Serialize};

pub(crate) const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub(crate) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const DISK_PRESSURE: &str = "node.kubernetes.io/disk-pressure";

/// The reason of `DiskPressure` on a node that still admits pods. A kubelet, and Orlop up to 0.3, reject them all.
const ADMITS_PODS: &str = "LowDiskSpace";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Taint {
    pub(crate) key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) value: String,
    pub(crate) effect: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) time_added: Option<String>,
}

/// Condition, status and the taint that follows from it.
const BY_CONDITION: [(&str, &str, &str); 6] = [
    ("Ready", "False", NOT_READY),
    ("Ready", "Unknown", UNREACHABLE),
    ("MemoryPressure", "True", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "True", DISK_PRESSURE),
    ("PIDPressure", "True", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "True", "node.kubernetes.io/network-unavailable"),
];
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// Returns the node's desired taints, or `None` if it already has them.
pub(crate) fn wanted(node: &Node, now: i64) -> Option<Vec<Taint>> {
    let holds = |kind: &str, status: &str| node.condition(kind).is_some_and(|c| c.status == status);
    let admits_pods = node.condition("DiskPressure").is_some_and(|c| c.reason == ADMITS_PODS);
    let effect = |key| if key == DISK_PRESSURE && admits_pods { "PreferNoSchedule" } else { "NoSchedule" };
    let mut due: Vec<(&str, &str)> = BY_CONDITION
        .iter()
        .filter(|(kind, status, _)| holds(kind, status))
        .map(|(_, _, key)| (*key, effect(*key)))
        .collect();
    if node.spec.unschedulable {
        due.push((UNSCHEDULABLE, "NoSchedule"));
    }
    let reported = node.condition("Ready").is_some();
    let existing = node.spec.taints.clone().unwrap_or_default();
    let makes_go = |t: &Taint| t.effect == "NoExecute" && (t.key == NOT_READY || t.key == UNREACHABLE);
    if existing.iter().any(makes_go) {
        if holds("Ready", "False") {
            due.push((NOT_READY, "NoExecute"));
        } else if holds("Ready", "Unknown") {
            due.push((UNREACHABLE, "NoExecute"));
        }
    }
    let ours = |t: &Taint| match t.effect.as_str() {
        // The API server taints new nodes as not ready. Keep that taint until the first report.
        "NoSchedule" if t.key == NOT_READY => reported,
        "NoSchedule" => t.key == UNSCHEDULABLE || BY_CONDITION.iter().any(|(_, _, key)| *key == t.key),
        "PreferNoSchedule" => t.key == DISK_PRESSURE,
        _ => reported && makes_go(t),
    };
    // Only the API server's taint has no time. It is replaced once the node has reported, because `evictions` uses the
    // time to tell them apart.
    let is_due = |t: &Taint| {
        t.time_added.is_some() && due.iter().any(|(key, effect)| t.key == *key && t.effect == *effect)
    };
    let mut taints: Vec<Taint> = existing.iter().filter(|t| !ours(t) || is_due(t)).cloned().collect();
    for (key, effect) in due {
        if !taints.iter().any(|t| t.key == key && t.effect == effect) {
            taints.push(Taint {
                key: key.into(),
                effect: effect.into(),
                time_added: Some(now_text(now)),
                ..Taint::default()
            });
        }
    }
    (taints != existing).then_some(taints)
}
