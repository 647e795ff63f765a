//! Executes [`Action::ReleaseClaim`](crate::action::Action::ReleaseClaim).

use super::binding::pods;
use crate::action::PodRef;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_types::resources::RESOURCE_CLAIMS;
use orlop_types::{Decode, kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The consumers of a ResourceClaim.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClaimConsumers {
    #[serde(deserialize_with = "nullable")]
    status: Status,
}

kind!(ClaimConsumers, RESOURCE_CLAIMS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(deserialize_with = "nullable")]
    reserved_for: Vec<Consumer>,
}

/// It keeps all fields, because the list is written back as a whole.
#[derive(Serialize, Deserialize)]
struct Consumer {
    uid: String,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// Releases a claim unless the pod was bound after all. After a conflict, the change of the claim causes another action.
pub(crate) async fn release(client: &dyn ApiClient, pod: &PodRef, claim: &str) -> Result<(), ApiError> {
    match try_release(client, pod, claim).await {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        result => result,
    }
}

async fn try_release(client: &dyn ApiClient, pod: &PodRef, name: &str) -> Result<(), ApiError> {
    let claims = Api::<ClaimConsumers>::namespaced(client, &pod.namespace);
    let claim = claims.undecoded().get(name).await?;
    let consumers = ClaimConsumers::decode(&claim)?.status.reserved_for;
    let (own, others): (Vec<_>, Vec<_>) = consumers.into_iter().partition(|it| *it.uid == *pod.uid);
    if own.is_empty() || !pods(client, &pod.namespace).get(&pod.name).await?.spec.node_name.is_empty() {
        return Ok(());
    }

    let status = match others.is_empty() {
        true => json!({"reservedFor": null, "allocation": null, "devices": null}),
        false => json!({"reservedFor": others}),
    };
    let patch = Patch::merge(json!({"status": status})).if_unchanged(claim.meta().resource_version);
    claims.patch_status(name, patch).await.map(drop)
}
