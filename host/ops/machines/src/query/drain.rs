//! Drains a node, respecting PodDisruptionBudgets.

use super::{DRAINED, Result, StoredNode};
use orlop_apimachinery::Reason;
use orlop_client::https::HttpsClient;
use orlop_client::{Api, ListOptions, Patch};
use orlop_types::pods::PodProgress;
use orlop_types::prelude::*;
use serde_json::{Value, json};

/// Leaves an existing cordon unmarked, so that it is not removed later.
pub(super) async fn cordon(client: &HttpsClient, node: &str) -> Result<()> {
    let closed = json!({"metadata": {"annotations": {DRAINED: "true"}}, "spec": {"unschedulable": true}});
    patch_if(client, node, |node| !node.spec.unschedulable, closed).await
}

pub(super) async fn uncordon(client: &HttpsClient, node: &str) -> Result<()> {
    let open = json!({"metadata": {"annotations": {DRAINED: null}}, "spec": {"unschedulable": null}});
    patch_if(client, node, |node| node.annotation(DRAINED).is_some(), open).await
}

/// A Node that does not exist needs no change.
async fn patch_if(
    client: &HttpsClient,
    name: &str,
    is_needed: fn(&StoredNode) -> bool,
    patch: Value,
) -> Result<()> {
    let nodes = Api::<StoredNode>::all(client);
    if nodes.get_opt(name).await?.as_ref().is_some_and(is_needed)
        && let Err(error) = nodes.patch(name, Patch::merge(patch)).await
        && !error.is_not_found()
    {
        return Err(error.into());
    }
    Ok(())
}

/// DaemonSet pods, static pods and finished pods stay. Pods without a controller stay unless `all` is set.
fn should_evict(pod: &PodProgress, all: bool) -> bool {
    !pod.status.phase.is_finished()
        && !pod.is_mirror()
        && pod.controller_ref().map_or(all, |owner| owner.kind != "DaemonSet")
}

/// Requests the eviction of each pod. Describes one pod that is still there, if any.
pub(super) async fn evict(client: &HttpsClient, node: &str, all: bool) -> Result<Option<String>> {
    let pods = Api::<PodProgress>::all(client);
    let on_node = pods.list_matching(&ListOptions::fields(format!("spec.nodeName={node}"))).await?;

    let mut missing = None;
    for pod in on_node.iter().filter(|pod| should_evict(pod, all)) {
        let (namespace, name) = (pod.namespace(), pod.name());
        missing.get_or_insert_with(|| format!("the pod {namespace}/{name} has not terminated"));
        if pod.is_being_deleted() {
            continue;
        }

        let metadata = json!({"name": name, "namespace": namespace});
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
        match pods.within(namespace).create_subresource(name, "eviction", &eviction).await {
            Err(error) if error.is(Reason::TooManyRequests) => {
                missing = Some(format!(
                    "the disruption budget of the pod {namespace}/{name} does not allow its eviction"
                ));
            }
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(missing)
}
