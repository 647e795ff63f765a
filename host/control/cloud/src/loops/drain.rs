//! Drains a node like `kubectl drain`, with evictions that respect PodDisruptionBudgets.

use super::Loops;
use super::nodes::{DRAIN_TAINT, Node, no_schedule};
use crate::provider::Incomplete;
use orlop_client::ListOptions;
use orlop_types::core::v1::Pod;
use orlop_types::pods::PodProgress;
use orlop_types::prelude::*;
use serde_json::json;

/// DaemonSet pods and static pods would be recreated, and terminated pods need no eviction.
fn needs_eviction(pod: &PodProgress) -> bool {
    !pod.controller_ref().is_some_and(|owner| ["DaemonSet", "Node"].contains(&owner.kind.as_str()))
        && !pod.is_mirror()
        && !pod.status.phase.is_finished()
}

impl Loops {
    /// Succeeds once no evictable pod is left. It does not wait for a node that is not ready, which cannot confirm
    /// terminations.
    pub(super) async fn drain(&self, node: &Node) -> Result<(), Incomplete> {
        if !node.has_taint(DRAIN_TAINT) {
            let now = jiff::Timestamp::now().as_second().to_string();
            let taints = [node.taints(), &[no_schedule(DRAIN_TAINT, Some(now))]].concat();
            self.patch_node(node, json!({ "spec": { "unschedulable": true, "taints": taints } })).await?;

            // Wait one round, so that bindings in progress complete and load balancers are updated.
            return Err(Incomplete::Wait("the node is cordoned".to_owned()));
        }

        let on_node = ListOptions::fields(format!("spec.nodeName={}", node.name()));
        let mut pods = self.api::<PodProgress>().list_matching(&on_node).await?;
        pods.retain(|pod| node.is_ready() && needs_eviction(pod));

        let mut reason = format!("waiting for pods to terminate: {}", pods.len());
        for pod in pods.iter().filter(|pod| !pod.is_being_deleted()) {
            let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction",
                "metadata": { "namespace": pod.namespace(), "name": pod.name() },
                "deleteOptions": { "preconditions": { "uid": pod.uid() } } });
            let pods = self.api::<Pod>().within(pod.namespace());
            if let Err(error) = pods.create_subresource(pod.name(), "eviction", &eviction).await
                && !error.is_not_found()
            {
                reason = format!("cannot evict the pod {}/{}: {error}", pod.namespace(), pod.name());
            }
        }
        if pods.is_empty() { Ok(()) } else { Err(Incomplete::Wait(reason)) }
    }
}
