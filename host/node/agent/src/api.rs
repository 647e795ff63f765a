//! Helpers for the API requests that the node makes itself.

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

/// Gets an object with a timeout, because a pod is waiting for it.
pub(crate) async fn get(
    client: &dyn ApiClient,
    gvr: &Gvr,
    namespace: &str,
    name: &str,
) -> Result<Arc<Object>, ApiError> {
    let response = tokio::time::timeout(
        crate::objects::FIRST_READ_TIMEOUT,
        client.get(ResourceRef::new(gvr, namespace, name)),
    )
    .await;
    response.unwrap_or_else(|_| Err(timed_out()))
}

/// Returns the error for a request that got no response in time.
pub(crate) fn timed_out() -> ApiError {
    ApiError::Transport { message: "the request timed out".into() }
}

/// Returns whether the same request would fail again. Other errors mean that the API server is unreachable or
/// temporarily unavailable.
pub(crate) fn is_permanent(error: &ApiError) -> bool {
    match error {
        ApiError::Status(status) => (400..500).contains(&status.code) && status.code != 429,
        ApiError::Transport { .. } => false,
        ApiError::Decode(_) => true,
    }
}

/// Deletes a pod without a grace period. It is not an error if the pod is gone or has another UID.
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

/// Applies a strategic merge patch with a timeout, because a pod is waiting for it.
pub(crate) async fn patch(
    client: &dyn ApiClient,
    at: ResourceRef<'_>,
    patch: &serde_json::Value,
) -> Result<Arc<Object>, ApiError> {
    let options = WriteOptions::default();
    let response = tokio::time::timeout(
        crate::objects::FIRST_READ_TIMEOUT,
        client.patch(at, PatchType::StrategicMerge, patch.to_string().into(), &options),
    )
    .await;
    response.unwrap_or_else(|_| Err(timed_out()))
}
