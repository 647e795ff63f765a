//! Writes the batch queue's objects.

use super::events::Recorder;
use crate::batch::Publication;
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
    if let Some(error) = errors.iter().find(|error| !error.is_not_found() && !error.is(Reason::Forbidden)) {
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
            field.put(client, "QueuedJob", *exists).await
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
        client
            .patch(at, PatchType::Json, Bytes::from(patch.to_string()), &WriteOptions::default())
            .await
            .map(drop)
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
