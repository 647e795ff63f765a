//! Decides which nodes run a DaemonSet's pods, and pins each pod to its node.

use crate::daemonset::model::{Node, Taint};
use orlop_sdk::apimachinery::{NodeSelector, toleration};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The taints and effects that every daemon pod tolerates, so that it also runs on unhealthy nodes.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// The additional taint that host-network pods tolerate.
const NO_NETWORK: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

/// Whether a DaemonSet should run on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// The node should run a pod.
    Runs,
    /// An existing pod may stay, but no new pod is created.
    Stays,
    /// The node must not run a pod.
    Not,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Toleration {
    key: String,
    operator: String,
    value: String,
    effect: String,
}

impl Toleration {
    fn tolerates(&self, taint: &Taint) -> bool {
        let Self { key, operator, value, effect } = self;
        let taint = toleration::Taint { key: &taint.key, value: &taint.value, effect: &taint.effect };
        toleration::Toleration { key, operator, value, effect }.tolerates(&taint)
    }
}

/// The template's node constraints.
pub(crate) struct Placement {
    node_name: String,
    labels: BTreeMap<String, String>,
    /// `Err` if the affinity is invalid. Such a pod fits no node.
    affinity: Result<Option<NodeSelector>, ()>,
    tolerations: Vec<Toleration>,
}

impl Placement {
    /// Reads a pod spec that already has the daemon tolerations.
    ///
    /// # Errors
    /// Fails if the spec is malformed.
    pub(crate) fn of(spec: &Value) -> Result<Self, String> {
        let read = |field: &str, error: serde_json::Error| format!("spec.template.spec.{field}: {error}");
        let labels = spec.get("nodeSelector").filter(|s| !s.is_null()).cloned().unwrap_or_else(|| json!({}));
        let tolerations = spec.get("tolerations").cloned().unwrap_or_else(|| json!([]));
        let affinity = spec.pointer("/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution");
        Ok(Self {
            node_name: spec.get("nodeName").and_then(Value::as_str).unwrap_or_default().to_owned(),
            labels: serde_json::from_value(labels).map_err(|e| read("nodeSelector", e))?,
            affinity: affinity
                .filter(|a| !a.is_null())
                .map(NodeSelector::from_value)
                .transpose()
                .map_err(|_| ()),
            tolerations: serde_json::from_value(tolerations).map_err(|e| read("tolerations", e))?,
        })
    }

    pub(crate) fn fit(&self, node: &Node) -> Fit {
        let name = node.metadata.name.as_str();
        let label = |key: &str| node.metadata.labels.as_ref()?.get(key).map(String::as_str);
        let affine = match &self.affinity {
            Ok(Some(selector)) => selector.matches(name, label),
            Ok(None) => true,
            Err(()) => false,
        };
        let selected = self.labels.iter().all(|(key, value)| label(key) == Some(value.as_str()));
        if !affine || !selected || (!self.node_name.is_empty() && self.node_name != name) {
            return Fit::Not;
        }
        let mut fit = Fit::Runs;
        for taint in node.spec.taints.iter().flatten() {
            let repels = taint.effect == "NoSchedule" || taint.effect == "NoExecute";
            if !repels || self.tolerations.iter().any(|t| t.tolerates(taint)) {
                continue;
            }
            if taint.effect == "NoExecute" {
                return Fit::Not;
            }
            fit = Fit::Stays;
        }
        fit
    }
}

/// Adds the daemon tolerations to a pod.
pub(crate) fn tolerate(spec: &mut Value) {
    let on_host = spec.get("hostNetwork") == Some(&Value::Bool(true));
    let mut all: Vec<Value> = spec.get("tolerations").and_then(Value::as_array).cloned().unwrap_or_default();
    for (key, effect) in TOLERATED.into_iter().chain(on_host.then_some(NO_NETWORK)) {
        let wanted = json!({"key": key, "operator": "Exists", "effect": effect});
        let same = toleration::Toleration { key, operator: "Exists", value: "", effect };
        let is_same = |t: &Value| toleration::Toleration::from_value(t) == same;
        // A matching toleration with `tolerationSeconds` is replaced.
        match all.iter_mut().find(|t| is_same(t)) {
            Some(known) => *known = wanted,
            None => all.push(wanted),
        }
    }
    spec["tolerations"] = Value::Array(all);
}

/// Pins a pod to one node. This replaces its required node affinity, which the node is known to satisfy.
pub(crate) fn bind_to(spec: &mut Value, node: &str) {
    let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": terms});
}
