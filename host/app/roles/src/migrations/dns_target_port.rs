//! Gives the built-in DNS Service the target port 53, where the first release wrote the port of the nodes' DNS server.
//!
//! The target port applies once a chart adds a selector for its own pods.

use super::{find, report};
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, ApiError, ResourceRef, WriteOptions};
use orlop_rest::builtin::services::dns::{FIELD_MANAGER, NAME, NAMESPACE, is_own};
use serde_json::Value;

static SERVICES: Gvr = Gvr::new("", "v1", "services");

pub(super) async fn correct(client: &dyn ApiClient) -> Result<(), ApiError> {
    let at = || ResourceRef::new(&SERVICES, NAMESPACE, NAME);
    let Some(stored) = find(client, at()).await?.map(|it| it.to_value()).filter(is_own) else {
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
    let options = WriteOptions { field_manager: FIELD_MANAGER.to_owned(), ..WriteOptions::default() };
    let written = client.update(at(), service.to_string().into(), &options).await;
    report(written.map(drop), &format!("service {NAMESPACE}/{NAME} gets the target port 53"))
}
