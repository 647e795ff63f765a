//! Creates and deletes the probe's temporary namespace.

use super::{LABEL, MAX_LIFETIME};
use crate::Report;
use crate::read::readable;
use jiff::Timestamp;
use orlop_apimachinery::Object;
use orlop_client::{Api, ApiError, DeleteOptions, HttpsClient, ListOptions};
use orlop_types::core::v1::Namespace;
use orlop_types::prelude::*;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const PREFIX: &str = "orlop-probe-";
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn create(client: &HttpsClient) -> Result<Arc<Object>, ApiError> {
    let namespace = json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {
            "generateName": PREFIX,
            "labels": {LABEL: "true", "pod-security.kubernetes.io/enforce": "restricted"},
        },
    });
    Api::<Namespace>::all(client).create(&namespace).await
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
        request_deletion(client, name, namespace.uid()).await?;

        let namespaces = Api::<Namespace>::all(client).undecoded();
        tokio::select! {
            // The timeout below also covers the request for the deletion.
            result = namespaces.wait_until(name, Duration::MAX, |it| it.is_none().then_some(())) => result.map(|_| true),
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

/// Deletes the namespaces of doctors that were killed.
pub(super) async fn delete_abandoned(client: &HttpsClient, report: &mut Report) -> Result<(), ApiError> {
    let options = ListOptions::labels(format!("{LABEL}=true"));

    for namespace in Api::<Namespace>::all(client).list_each(&options).await? {
        let Some(namespace) = readable(namespace, report) else { continue };
        if !namespace.is_being_deleted() && is_abandoned(&namespace, Timestamp::now()) {
            request_deletion(client, namespace.name(), namespace.uid()).await?;
        }
    }
    Ok(())
}

/// A label can be added to any namespace, so the name must also be one that a probe generates.
fn is_abandoned(namespace: &Namespace, now: Timestamp) -> bool {
    namespace.metadata.generate_name.as_deref() == Some(PREFIX)
        && namespace.name().starts_with(PREFIX)
        && namespace.creation_timestamp().is_some_and(|created| created < now - MAX_LIFETIME)
}

async fn request_deletion(client: &HttpsClient, name: &str, uid: &str) -> Result<(), ApiError> {
    match Api::<Namespace>::all(client).delete_with(name, &DeleteOptions::if_uid(uid)).await {
        Err(error) if !error.is_conflict() => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;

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
            let created = Some(created).filter(|time| !time.is_empty());
            let metadata = json!({"name": name, "generateName": prefix, "creationTimestamp": created});
            assert_eq!(is_abandoned(&decoded(json!({"metadata": metadata})), now), expected, "{metadata}");
        }
    }
}
