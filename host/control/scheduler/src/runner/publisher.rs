//! Writes the batch queue's objects.

use super::binding::PODS;
use super::events::Recorder;
use crate::batch::{BatchKind, Publication};
use bytes::Bytes;
use futures::StreamExt;
use orlop_apimachinery::{Gvr, Reason};
use orlop_batch::{BATCH_QUEUES, QUEUE_USAGES, QUEUED_JOBS};
use orlop_client::{ApiClient, ApiError, DeleteOptions, PatchType, ResourceRef, WriteOptions};
use serde_json::{Value, json};

/// The maximum number of concurrent writes. Bindings matter more.
const CONCURRENT_WRITES: usize = 8;

/// Makes the writes, and returns those that failed.
pub(crate) async fn publish(
    client: &dyn ApiClient,
    recorder: &Recorder,
    all: Vec<Publication>,
) -> Vec<Publication> {
    let attempt = |publication| async move {
        write(client, recorder, &publication).await.err().map(|error| (publication, error))
    };
    let results: Vec<_> =
        futures::stream::iter(all).map(attempt).buffer_unordered(CONCURRENT_WRITES).collect().await;
    let (failed, errors): (Vec<Publication>, Vec<ApiError>) = results.into_iter().flatten().unzip();
    // A namespace that is being deleted refuses new objects.
    let is_expected =
        |error: &ApiError| error.is_not_found() || error.is_conflict() || error.is(Reason::Forbidden);
    if let Some(error) = errors.iter().find(|error| !is_expected(error)) {
        tracing::warn!(%error, writes = failed.len(), "the batch queue's state could not be written; retrying");
    }
    failed
}

async fn write(
    client: &dyn ApiClient,
    recorder: &Recorder,
    publication: &Publication,
) -> Result<(), ApiError> {
    let ignore_absence =
        |result: Result<(), ApiError>| result.or_else(|it| if it.is_not_found() { Ok(()) } else { Err(it) });
    match publication {
        Publication::Job { key: (namespace, name), status: None, .. } => ignore_absence(
            client.delete(ResourceRef::new(&QUEUED_JOBS, namespace, name), &DeleteOptions::default()).await,
        ),
        Publication::Job { key: (namespace, name), status: Some(status), exists, warns } => {
            if *warns {
                recorder.warn_owner(namespace, &status.owner, &status.reason, &status.message);
            }
            let field = Field { gvr: &QUEUED_JOBS, namespace, name, key: "status", value: json!(status) };
            // Its namespace may have been deleted.
            ignore_absence(field.put(client, "QueuedJob", *exists).await)
        }
        Publication::Hold { key: (namespace, name) } => {
            let at = ResourceRef::new(&QUEUED_JOBS, namespace, name);
            ignore_absence(send_patch(client, at, PatchType::Merge, &json!({"spec": {"hold": true}})).await)
        }
        Publication::Workload { job: (namespace, _), name, patch } => {
            let at = ResourceRef::new(BatchKind::Workload.gvr(), namespace, name).subresource("status");
            ignore_absence(send_patch(client, at, PatchType::Merge, patch).await)
        }
        Publication::Pod { pod, patch } => {
            let at = ResourceRef::new(&PODS, &pod.namespace, &pod.name).subresource("status");
            ignore_absence(send_patch(client, at, PatchType::StrategicMerge, patch).await)
        }
        Publication::Queue { name, status } => {
            let field =
                Field { gvr: &BATCH_QUEUES, namespace: "", name, key: "status", value: json!(status) };
            ignore_absence(field.replace(client).await)
        }
        Publication::Usage { name, record } => {
            let field = Field { gvr: &QUEUE_USAGES, namespace: "", name, key: "usage", value: json!(record) };
            field.put(client, "QueueUsage", true).await
        }
    }
}

async fn send_patch(
    client: &dyn ApiClient,
    at: ResourceRef<'_>,
    kind: PatchType,
    patch: &Value,
) -> Result<(), ApiError> {
    client.patch(at, kind, Bytes::from(patch.to_string()), &WriteOptions::default()).await.map(drop)
}

/// A top-level field of an object, and its new value.
struct Field<'a> {
    gvr: &'static Gvr,
    namespace: &'a str,
    name: &'a str,
    key: &'static str,
    value: Value,
}

impl Field<'_> {
    async fn replace(&self, client: &dyn ApiClient) -> Result<(), ApiError> {
        let patch = json!([{ "op": "add", "path": format!("/{}", self.key), "value": self.value }]);
        let at = ResourceRef::new(self.gvr, self.namespace, self.name);
        let at = if self.key == "status" { at.subresource("status") } else { at };
        send_patch(client, at, PatchType::Json, &patch).await
    }

    /// Replaces the field, or creates the object with it. `exists` says which to try first.
    async fn put(&self, client: &dyn ApiClient, kind: &str, exists: bool) -> Result<(), ApiError> {
        if exists {
            match self.replace(client).await {
                Err(error) if error.is_not_found() => {}
                result => return result,
            }
        }
        let body = json!({
            "apiVersion": self.gvr.api_version(), "kind": kind, "metadata": { "name": self.name }, self.key: self.value,
        });
        let at = ResourceRef::new(self.gvr, self.namespace, "");
        match client.create(at, Bytes::from(body.to_string()), &WriteOptions::default()).await {
            Err(error) if error.is(Reason::AlreadyExists) => self.replace(client).await,
            result => result.map(drop),
        }
    }
}
