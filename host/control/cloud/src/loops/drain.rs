//! Drains a node like `kubectl drain`, with evictions that respect PodDisruptionBudgets.

use super::Loops;
use super::nodes::{DRAIN_TAINT, Node};
use crate::api::{NODES, PODS};
use crate::provider::Incomplete;
use orlop_apimachinery::Object;
use orlop_apimachinery::json::text;
use orlop_client::{ListOptions, ResourceRef};
use serde_json::json;

/// DaemonSet pods and static pods would be recreated, and terminated pods need no eviction.
fn needs_eviction(pod: &Object) -> bool {
    !pod.controller_ref().is_some_and(|owner| ["DaemonSet", "Node"].contains(&&*owner.kind))
        && pod.value_at("metadata")["annotations"]["kubernetes.io/config.mirror"].is_null()
        && !["Succeeded", "Failed"].contains(&text(&pod.value_at("status")["phase"]))
}

impl Loops {
    /// Succeeds once no evictable pod is left. It does not wait for a node that is not ready, which cannot confirm
    /// terminations.
    pub(super) async fn drain(&self, object: &Object) -> Result<(), Incomplete> {
        let Node { mut taints, is_ready, .. } = Node::of(object);
        if !taints.iter().any(|taint| taint["key"] == DRAIN_TAINT) {
            let now = jiff::Timestamp::now().as_second().to_string();
            taints.push(json!({ "key": DRAIN_TAINT, "value": now, "effect": "NoSchedule" }));
            self.api
                .patch(&NODES, object, json!({ "spec": { "unschedulable": true, "taints": taints } }))
                .await?;
            // Wait one round, so that bindings in progress complete and load balancers are updated.
            return Err(Incomplete::Wait("the node is cordoned".to_owned()));
        }
        let options = ListOptions {
            field_selector: format!("spec.nodeName={}", object.name()),
            ..ListOptions::default()
        };
        let mut pods = self.api.0.list(&PODS, &options).await?.items;
        pods.retain(|pod| is_ready && needs_eviction(pod));
        let mut reason = format!("waiting for pods to terminate: {}", pods.len());
        for pod in pods.iter().filter(|pod| !pod.is_being_deleted()) {
            let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction",
                "metadata": { "namespace": pod.namespace(), "name": pod.name() },
                "deleteOptions": { "preconditions": { "uid": pod.uid() } } });
            let at = ResourceRef::new(&PODS, pod.namespace(), pod.name()).subresource("eviction");
            if let Err(error) = self.api.create(at, &eviction).await
                && !error.is_not_found()
            {
                reason = format!("cannot evict the pod {}/{}: {error}", pod.namespace(), pod.name());
            }
        }
        if pods.is_empty() { Ok(()) } else { Err(Incomplete::Wait(reason)) }
    }
}
