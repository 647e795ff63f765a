//! Normalizes the pod templates in which the first release stored zero values as they were written.
//!
//! A Deployment finds its ReplicaSet by comparing templates. Through the API, the change would start a rollout.

use orlop_admission::schema::canonicalize;
use orlop_apimachinery::Gvr;
use orlop_apiserver::ApiServer;
use orlop_client::ApiError;
use orlop_registry::Resource;
use serde_json::Value;

static WORKLOADS: [Gvr; 2] = [Gvr::new("apps", "v1", "replicasets"), Gvr::new("apps", "v1", "deployments")];

pub(super) async fn normalize(api: &ApiServer) -> Result<(), ApiError> {
    for resource in &WORKLOADS {
        api.rewrite(resource, normalize_one).await?;
    }
    Ok(())
}

fn normalize_one(row: &Resource, object: &mut Value) -> bool {
    let stored = object["spec"]["template"].clone();
    canonicalize(row, object);
    object["spec"]["template"] != stored
}
