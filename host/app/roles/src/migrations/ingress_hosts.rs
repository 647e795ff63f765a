//! Keeps the hosts that several namespaces use shared, now that a host has an owner.

use super::Setting;
use orlop_client::{ApiClient, ApiError};
use orlop_ingress::{HostSharing, RoutingObjects, host_sharing};
use orlop_types::resources::NAMESPACES;
use serde_json::json;

pub(super) async fn settings(client: &dyn ApiClient) -> Result<Vec<Setting>, ApiError> {
    let setting = |HostSharing { namespace, annotation, value }| Setting {
        description: format!(
            "namespace {namespace} gets the annotation {annotation}={value}, because it shares these hosts with other \
             namespaces.\n  Remove a host from the annotation if this namespace should not serve it"
        ),
        resource: &NAMESPACES,
        namespace: String::new(),
        name: namespace,
        patch: json!({"metadata": {"annotations": {annotation: value}}}),
    };

    let objects = RoutingObjects::read(client).await?;
    Ok(host_sharing(&objects).into_iter().map(setting).collect())
}
