//! Moves the pods off a node, as their disruption budgets allow.

use super::{DRAINED, NODES, found, get, patch};
use anyhow::Result;
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::https::HttpsClient;
use orlop_client::{ApiClient, ListOptions, ResourceRef};
use serde_json::{Value, json};

static PODS: Gvr = Gvr::new("", "v1", "pods");

/// A cordon that somebody else has set is not ours to take back.
pub(super) async fn cordon(client: &HttpsClient, node: &str) -> Result<()> {
    if get(client, &NODES, "", node).await?["spec"]["unschedulable"] != true {
        let closed = json!({"metadata": {"annotations": {DRAINED: "true"}}, "spec": {"unschedulable": true}});
        patch(client, ResourceRef::new(&NODES, "", node), &closed).await?;
    }
    Ok(())
}

pub(super) async fn reopen(client: &HttpsClient, node: &str) -> Result<()> {
    if super::node(&get(client, &NODES, "", node).await?).is_drained {
        let open = json!({"metadata": {"annotations": {DRAINED: null}}, "spec": {"unschedulable": null}});
        patch(client, ResourceRef::new(&NODES, "", node), &open).await?;
    }
    Ok(())
}

/// Pods that belong to their node stay, and those that have ended; unless `all`, also those that nobody would make anew.
fn must_go(pod: &Value, all: bool) -> bool {
    let mut owners = pod["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    let controller =
        owners.find(|owner| owner["controller"] == true).and_then(|owner| owner["kind"].as_str());
    let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let is_static = pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_string();
    !has_ended && !is_static && controller.map_or(all, |kind| kind != "DaemonSet")
}

/// Asks each pod to go; says which one is still there.
pub(super) async fn evict(client: &HttpsClient, node: &str, all: bool) -> Result<Option<String>> {
    let here = ListOptions { field_selector: format!("spec.nodeName={node}"), ..ListOptions::default() };
    let mut missing = None;
    for pod in client.list(&PODS, &here).await?.items {
        let (name, whole) = (pod.name(), pod.to_value());
        let namespace = whole["metadata"]["namespace"].as_str().unwrap_or_default();
        if !must_go(&whole, all) {
            continue;
        }
        missing.get_or_insert_with(|| format!("the pod {namespace}/{name} has not ended"));
        if whole["metadata"]["deletionTimestamp"].is_null() {
            let meta = json!({"name": name, "namespace": namespace});
            let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": meta}).to_string();
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
            match found(client.raw(http::Method::POST, &path, body.into()).await) {
                Err(error) if error.is(Reason::TooManyRequests) => {
                    missing =
                        Some(format!("the disruption budget of the pod {namespace}/{name} lets it not go"));
                }
                other => _ = other?,
            }
        }
    }
    Ok(missing)
}
