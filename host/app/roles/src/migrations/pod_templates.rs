//! Normalizes the pod templates in which the first release stored zero values as they were written.
//!
//! A Deployment finds its ReplicaSet by comparing templates. Through the API, the change would start a rollout.

use orlop_admission::schema::canonicalize;
use orlop_apiserver::ApiServer;
use orlop_client::ApiError;
use orlop_registry::Resource;
use orlop_types::resources::{DEPLOYMENTS, REPLICA_SETS};
use serde_json::Value;

pub(super) async fn normalize(api: &ApiServer) -> Result<(), ApiError> {
    for resource in [&REPLICA_SETS, &DEPLOYMENTS] {
        api.rewrite(resource, normalize_one).await?;
    }
    Ok(())
}

fn normalize_one(row: &Resource, object: &mut Value) -> bool {
    let stored = object["spec"]["template"].clone();
    canonicalize(row, object);
    object["spec"]["template"] != stored
}
