//! Creates and deletes the probe's temporary namespace.

use super::{LABEL, MAX_LIFETIME, POLL_INTERVAL};
use crate::Report;
use jiff::Timestamp;
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, DeleteOptions, HttpsClient, ListOptions, ResourceRef};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const PREFIX: &str = "orlop-probe-";
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);

static NAMESPACES: Gvr = Gvr::new("", "v1", "namespaces");

pub(super) async fn create(client: &HttpsClient) -> Result<Arc<Object>, ApiError> {
    let namespace = json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {
            "generateName": PREFIX,
            "labels": {LABEL: "true", "pod-security.kubernetes.io/enforce": "restricted"},
        },
    });
    super::create(client, &NAMESPACES, "", &namespace).await
}

/// Deletes the namespace, and waits until it is gone. `interrupted` ends the wait, but not the request.
pub(super) async fn delete(
    client: &HttpsClient,
    namespace: &Object,
    interrupted: impl Future<Output = ()>,
    report: &mut Report,
) {
    let name = namespace.name();
    let is_gone = async {
        request_deletion(client, namespace).await?;
        tokio::select! {
            result = wait_until_gone(client, name) => result.map(|()| true),
            () = interrupted => Ok::<_, ApiError>(false),
        }
    };

    let cause = match tokio::time::timeout(DELETION_TIMEOUT, is_gone).await {
        Ok(Ok(true)) => return,
        Ok(Ok(false)) => "it was still terminating when the doctor was interrupted".to_owned(),
        Ok(Err(error)) => format!("cannot delete it: {error}"),
        Err(_) => format!("it is still terminating after {} s", DELETION_TIMEOUT.as_secs()),
    };
    let remedy =
        format!("run `kubectl delete namespace {name}`; if that hangs, `kubectl describe` shows why");
    report.warning("probe-cleanup", &format!("namespace {name}"), &cause, &remedy);
}

async fn wait_until_gone(client: &HttpsClient, name: &str) -> Result<(), ApiError> {
    loop {
        match client.get(ResourceRef::new(&NAMESPACES, "", name)).await {
            Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// Deletes the namespaces of doctors that were killed.
pub(super) async fn delete_abandoned(client: &HttpsClient) -> Result<(), ApiError> {
    let options = ListOptions { label_selector: format!("{LABEL}=true"), ..ListOptions::default() };

    for namespace in client.list(&NAMESPACES, &options).await?.items {
        if !namespace.is_being_deleted() && is_abandoned(&namespace.to_value(), Timestamp::now()) {
            request_deletion(client, &namespace).await?;
        }
    }
    Ok(())
}

/// A label can be added to any namespace, so the name must also be one that a probe generates.
fn is_abandoned(namespace: &Value, now: Timestamp) -> bool {
    let created = text(namespace, "/metadata/creationTimestamp").parse::<Timestamp>();

    text(namespace, "/metadata/generateName") == PREFIX
        && text(namespace, "/metadata/name").starts_with(PREFIX)
        && created.is_ok_and(|created| created < now - MAX_LIFETIME)
}

async fn request_deletion(client: &HttpsClient, namespace: &Object) -> Result<(), ApiError> {
    let options = DeleteOptions { uid: namespace.uid().to_owned(), ..DeleteOptions::default() };

    match client.delete(ResourceRef::new(&NAMESPACES, "", namespace.name()), &options).await {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_namespaces_of_a_probe_are_abandoned() {
        let now = "2026-01-01T12:00:00Z".parse().unwrap();

        for (name, prefix, created, expected) in [
            ("orlop-probe-x7k2p", PREFIX, "2026-01-01T10:59:00Z", true),
            ("orlop-probe-x7k2p", PREFIX, "2026-01-01T11:01:00Z", false),
            ("orlop-probe-x7k2p", PREFIX, "", false),
            ("orlop-probe-results", "", "2025-01-01T00:00:00Z", false),
            ("database", PREFIX, "2025-01-01T00:00:00Z", false),
        ] {
            let metadata = json!({"name": name, "generateName": prefix, "creationTimestamp": created});
            assert_eq!(is_abandoned(&json!({"metadata": metadata}), now), expected, "{metadata}");
        }
    }
}
