//! The few calls that the node makes itself.

use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, DeleteOptions, PatchType, ResourceRef, WriteOptions};
use std::sync::Arc;

/// `pods`
pub(crate) static PODS: Gvr = Gvr::new("", "v1", "pods");

/// `nodes`
pub(crate) static NODES: Gvr = Gvr::new("", "v1", "nodes");

/// `persistentvolumeclaims`
pub(crate) static CLAIMS: Gvr = Gvr::new("", "v1", "persistentvolumeclaims");

/// `persistentvolumes`
pub(crate) static VOLUMES: Gvr = Gvr::new("", "v1", "persistentvolumes");
/// `runtimeclasses`
pub(crate) static RUNTIME_CLASSES: Gvr = Gvr::new("node.k8s.io", "v1", "runtimeclasses");

/// Reads an object that a pod waits for.
pub(crate) async fn get(
    client: &dyn ApiClient,
    gvr: &Gvr,
    namespace: &str,
    name: &str,
) -> Result<Arc<Object>, ApiError> {
    let answer =
        tokio::time::timeout(crate::objects::FIRST_READ, client.get(ResourceRef::new(gvr, namespace, name)))
            .await;
    answer.unwrap_or_else(|_| Err(ApiError::Transport { message: "the API does not answer".into() }))
}

/// Whether an error says that the same request would fail again. Others come from an API server that cannot be reached, or
/// cannot answer now.
pub(crate) fn is_for_good(error: &ApiError) -> bool {
    match error {
        ApiError::Status(status) => (400..500).contains(&status.code) && status.code != 429,
        ApiError::Transport { .. } => false,
    }
}

/// Deletes a pod at once; that it is gone, or is another by now, is fine.
pub(crate) async fn delete_pod(
    client: &dyn ApiClient,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<(), ApiError> {
    let options =
        DeleteOptions { grace_period_seconds: Some(0), uid: uid.to_owned(), ..DeleteOptions::default() };
    match client.delete(ResourceRef::new(&PODS, namespace, name), &options).await {
        Err(e) if e.is_not_found() || e.is_conflict() => Ok(()),
        other => other,
    }
}

/// Patches a pod's status.
pub(crate) async fn patch_status(
    client: &dyn ApiClient,
    namespace: &str,
    name: &str,
    patch: Bytes,
) -> Result<Arc<Object>, ApiError> {
    let at = ResourceRef::new(&PODS, namespace, name).subresource("status");
    client.patch(at, PatchType::StrategicMerge, patch, &WriteOptions::default()).await
}

/// Merges a patch into an object while a pod waits.
pub(crate) async fn patch(
    client: &dyn ApiClient,
    at: ResourceRef<'_>,
    patch: &serde_json::Value,
) -> Result<Arc<Object>, String> {
    let options = WriteOptions::default();
    let answer = tokio::time::timeout(
        crate::objects::FIRST_READ,
        client.patch(at, PatchType::StrategicMerge, patch.to_string().into(), &options),
    )
    .await;
    answer.map_err(|_| "the API does not answer")?.map_err(|e| e.to_string())
}
