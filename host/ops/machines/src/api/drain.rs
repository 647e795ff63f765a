//! Drains a node, respecting PodDisruptionBudgets.

use super::{DRAINED, NODES, Result, found, get, patch};
use orlop_apimachinery::json::{items, text};
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::https::HttpsClient;
use orlop_client::{ApiClient, ListOptions, ResourceRef};
use serde_json::{Value, json};

static PODS: Gvr = Gvr::new("", "v1", "pods");

/// Leaves an existing cordon unmarked, so that it is not removed later.
pub(super) async fn cordon(client: &HttpsClient, node: &str) -> Result<()> {
    if get(client, &NODES, "", node).await?["spec"]["unschedulable"] != true {
        let closed = json!({"metadata": {"annotations": {DRAINED: "true"}}, "spec": {"unschedulable": true}});
        patch(client, ResourceRef::new(&NODES, "", node), &closed).await?;
    }
    Ok(())
}

pub(super) async fn uncordon(client: &HttpsClient, node: &str) -> Result<()> {
    if super::node(&get(client, &NODES, "", node).await?).is_drained {
        let open = json!({"metadata": {"annotations": {DRAINED: null}}, "spec": {"unschedulable": null}});
        patch(client, ResourceRef::new(&NODES, "", node), &open).await?;
    }
    Ok(())
}

/// DaemonSet pods, static pods and finished pods stay. Pods without a controller stay unless `all` is set.
fn should_evict(pod: &Value, all: bool) -> bool {
    let mut owners = items(&pod["metadata"]["ownerReferences"]);
    let controller =
        owners.find(|owner| owner["controller"] == true).and_then(|owner| owner["kind"].as_str());
    let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let is_static = pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_string();
    !has_ended && !is_static && controller.map_or(all, |kind| kind != "DaemonSet")
}

/// Requests the eviction of each pod. Describes one pod that is still there, if any.
pub(super) async fn evict(client: &HttpsClient, node: &str, all: bool) -> Result<Option<String>> {
    let here = ListOptions { field_selector: format!("spec.nodeName={node}"), ..ListOptions::default() };
    let mut missing = None;
    for pod in client.list(&PODS, &here).await?.items {
        let (name, object) = (pod.name(), pod.to_value());
        let namespace = text(&object["metadata"]["namespace"]);
        if !should_evict(&object, all) {
            continue;
        }
        missing.get_or_insert_with(|| format!("the pod {namespace}/{name} has not terminated"));
        if object["metadata"]["deletionTimestamp"].is_null() {
            let meta = json!({"name": name, "namespace": namespace});
            let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": meta}).to_string();
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
            match found(client.raw(http::Method::POST, &path, body.into()).await) {
                Err(error) if error.is(Reason::TooManyRequests) => {
                    missing = Some(format!(
                        "the disruption budget of the pod {namespace}/{name} does not allow its eviction"
                    ));
                }
                other => _ = other?,
            }
        }
    }
    Ok(missing)
}
