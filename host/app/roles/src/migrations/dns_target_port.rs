//! Gives the built-in DNS Service the target port 53, where the first release wrote the port of the nodes' DNS server.
//!
//! The target port applies once a chart adds a selector for its own pods.

use super::report;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_rest::builtin::services::dns::{FIELD_MANAGER, NAME, NAMESPACE, is_own};
use orlop_types::core::v1::Service;
use serde_json::Value;

pub(super) async fn correct(client: &dyn ApiClient) -> Result<(), ApiError> {
    // The Service is replaced, so it is edited as JSON, which keeps its unknown fields.
    let services = Api::<Service>::namespaced(client, NAMESPACE).undecoded();
    let Some(stored) = services.get_opt(NAME).await?.map(|it| it.to_value()).filter(is_own) else {
        return Ok(());
    };

    let mut service = stored.clone();
    let ports = service.pointer_mut("/spec/ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten().filter(|port| port["targetPort"] == orlop_dns::PORT) {
        port["targetPort"] = 53.into();
    }
    if service == stored {
        return Ok(());
    }

    // The API server gives up the fields of this manager, so that a chart can set them.
    let written = services.with_field_manager(FIELD_MANAGER).replace(NAME, &service).await;
    report(written.map(drop), &format!("service {NAMESPACE}/{NAME} gets the target port 53"))
}
