//! Empties a node, as `kubectl drain` does: by evictions, which disruption budgets may refuse.

use super::Loops;
use super::nodes::{LEAVING, Node};
use crate::api::{NODES, PODS, part, text};
use crate::provider::Stop;
use orlop_apimachinery::Object;
use orlop_client::{ListOptions, ResourceRef};
use serde_json::json;

/// Pods of DaemonSets and static ones would come back; those that have ended lose nothing.
fn has_to_leave(pod: &Object) -> bool {
    !pod.controller_ref().is_some_and(|owner| ["DaemonSet", "Node"].contains(&&*owner.kind))
        && part(pod, "metadata")["annotations"]["kubernetes.io/config.mirror"].is_null()
        && !["Succeeded", "Failed"].contains(&text(&part(pod, "status")["phase"]))
}

impl Loops {
    /// Returns when no pod is left that has to leave. For a node that is not ready nobody waits: it cannot say that they have.
    pub(super) async fn drain(&self, object: &Object) -> Result<(), Stop> {
        let Node { mut taints, is_ready, .. } = Node::of(object);
        if !taints.iter().any(|taint| taint["key"] == LEAVING) {
            let now = jiff::Timestamp::now().as_second().to_string();
            taints.push(json!({ "key": LEAVING, "value": now, "effect": "NoSchedule" }));
            self.api
                .patch(&NODES, object, json!({ "spec": { "unschedulable": true, "taints": taints } }))
                .await?;
            // What the scheduler is binding at this moment is there by the next look, and load balancers know by then.
            return Err(Stop::Wait("the node is closed to new pods".to_owned()));
        }
        let options = ListOptions {
            field_selector: format!("spec.nodeName={}", object.name()),
            ..ListOptions::default()
        };
        let mut pods = self.api.0.list(&PODS, &options).await?.items;
        pods.retain(|pod| is_ready && has_to_leave(pod));
        let mut why = format!("pods that are leaving: {}", pods.len());
        for pod in pods.iter().filter(|pod| !pod.is_being_deleted()) {
            let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction",
                "metadata": { "namespace": pod.namespace(), "name": pod.name() },
                "deleteOptions": { "preconditions": { "uid": pod.uid() } } });
            let at = ResourceRef::new(&PODS, pod.namespace(), pod.name()).subresource("eviction");
            if let Err(error) = self.api.create(at, &eviction).await
                && !error.is_not_found()
            {
                why = format!("the pod {}/{} stays: {error}", pod.namespace(), pod.name());
            }
        }
        if pods.is_empty() { Ok(()) } else { Err(Stop::Wait(why)) }
    }
}
