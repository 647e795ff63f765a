//! Executes [`Action::ReleaseClaim`](crate::action::Action::ReleaseClaim).

use super::binding::PODS;
use crate::action::PodRef;
use crate::surroundings::Surrounding;
use orlop_apimachinery::json::list;
use orlop_client::{ApiClient, ApiError, PatchType, ResourceRef, WriteOptions};
use serde_json::{Value, json};

/// Releases a claim unless the pod was bound after all. After a conflict, the change of the claim causes another action.
pub(crate) async fn release(client: &dyn ApiClient, pod: &PodRef, claim: &str) -> Result<(), ApiError> {
    match try_release(client, pod, claim).await {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        result => result,
    }
}

async fn try_release(client: &dyn ApiClient, pod: &PodRef, claim: &str) -> Result<(), ApiError> {
    let claims = Surrounding::ResourceClaim.gvr();
    let at = || ResourceRef::new(&claims, &pod.namespace, claim);
    let claim = client.get(at()).await?.to_value();
    let consumers = list(&claim["status"]["reservedFor"]);
    let others: Vec<&Value> = consumers.iter().filter(|consumer| consumer["uid"] != *pod.uid).collect();
    if others.len() == consumers.len()
        || client
            .get(ResourceRef::new(&PODS, &pod.namespace, &pod.name))
            .await?
            .written("spec.nodeName")
            .is_some()
    {
        return Ok(());
    }
    let status = match others.is_empty() {
        true => json!({"reservedFor": null, "allocation": null, "devices": null}),
        false => json!({"reservedFor": others}),
    };
    let body =
        json!({"metadata": {"resourceVersion": claim["metadata"]["resourceVersion"]}, "status": status});
    let options = WriteOptions::default();
    client
        .patch(at().subresource("status"), PatchType::Merge, body.to_string().into(), &options)
        .await
        .map(drop)
}
