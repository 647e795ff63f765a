//! Chooses new nodes for the volumes of lost ones.
//!
//! The volumes of one lost node stay together, because a pod may need several of them. Those of different lost nodes are
//! spread, so that replicas stay apart.

use super::VolumeError;
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{FOLDER, PersistentVolume};
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use orlop_types::{kind, nullable};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// A new node has this taint for a moment after it has become ready.
const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// Whether a Node can receive volumes. It has no times, because one unreadable Node would stop a restore.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeState {
    spec: Spec,
    status: Status,
}

kind!(NodeState, NODES);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    #[serde(deserialize_with = "nullable")]
    taints: Vec<Taint>,
    unschedulable: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Taint {
    key: String,
    effect: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<Condition>,
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: Option<String>,
}

impl NodeState {
    pub(super) fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
    }

    pub(crate) fn kubelet_version(&self) -> Option<&str> {
        self.status.node_info.kubelet_version.as_deref()
    }

    fn is_tainted(&self) -> bool {
        self.spec.taints.iter().any(|taint| taint.effect != "PreferNoSchedule" && taint.key != NOT_READY)
    }
}

/// The nodes that have been chosen, each with the node affinity of the volumes that it has received.
#[derive(Default)]
pub(super) struct Successors(Vec<(Option<Value>, String)>);

impl Successors {
    /// `is_selected` tells whether the volume's pods ask for a node, in which case they will tolerate its taints.
    /// `is_taken` tells whether another volume has its path on a node.
    pub(super) fn choose(
        &mut self,
        nodes: &[Arc<Object>],
        volume: &PersistentVolume,
        is_selected: impl Fn(&Object) -> bool,
        is_taken: impl Fn(&Object) -> bool,
    ) -> Result<Arc<Object>, VolumeError> {
        let has_usable_node = nodes.iter().any(|node| volume.is_usable_on(node));
        let mut candidates = Vec::new();
        for object in nodes.iter().filter(|node| node.annotation(FOLDER).is_some()) {
            let node = NodeState::decode(object)?;
            let takes_pods =
                node.is_ready() && !node.spec.unschedulable && (is_selected(object) || !node.is_tainted());

            if takes_pods && (!has_usable_node || volume.is_usable_on(object)) {
                candidates.push(object);
            }
        }

        let lost = volume.node_affinity().cloned();
        let rank = |node: &&Arc<Object>| {
            let received = self.0.iter().filter(|(_, successor)| successor == node.name());
            let has_siblings = received.clone().any(|(of, _)| *of == lost);
            (is_taken(node), !is_selected(node), !has_siblings, received.count())
        };
        let node = candidates.into_iter().min_by_key(rank).ok_or(VolumeError::NoNode)?;

        let choice = (lost, node.name().to_owned());
        if !self.0.contains(&choice) {
            self.0.push(choice);
        }
        Ok(node.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn node(name: &str, taint: &str) -> Arc<Object> {
        let taints =
            Vec::from_iter((!taint.is_empty()).then(|| json!({"key": taint, "effect": "NoSchedule"})));
        let node = json!({
            "metadata": {"name": name, "annotations": {FOLDER: "/volumes"}}, "spec": {"taints": taints},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        Arc::new(Object::from_value(&node).unwrap())
    }

    fn volume_of(node: &str) -> PersistentVolume {
        let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
        PersistentVolume::from_value(
            &json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}),
        )
        .unwrap()
    }

    #[test]
    fn siblings_stay_together_and_replicas_apart() {
        let nodes = [node("dedicated", "databases"), node("a", NOT_READY), node("b", "")];
        let mut successors = Successors::default();
        let mut choose = |lost: &str, selected: &str| {
            successors
                .choose(&nodes, &volume_of(lost), |node| node.name() == selected, |_| false)
                .unwrap()
                .name()
                .to_owned()
        };

        let chosen =
            [choose("first", ""), choose("second", ""), choose("first", ""), choose("first", "dedicated")];
        assert_eq!(chosen, ["a", "b", "a", "dedicated"]);
        assert!(
            Successors::default().choose(&nodes[..1], &volume_of("first"), |_| false, |_| false).is_err()
        );
    }
}
