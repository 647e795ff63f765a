//! Writes the batch queue's objects.

use super::binding::pods;
use super::events::Recorder;
use crate::batch::Publication;
use futures::StreamExt;
use orlop_apimachinery::{Gvr, Reason};
use orlop_batch::QueuedJob;
use orlop_client::{Api, ApiClient, ApiError, DynamicApi, Patch};
use orlop_types::resources::{BATCH_QUEUES, JOBS, QUEUE_USAGES, QUEUED_JOBS};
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
        Publication::Job { key: (namespace, name), status: None, .. } => {
            Api::<QueuedJob>::namespaced(client, namespace).delete(name).await.map(drop)
        }
        Publication::Job { key: (namespace, name), status: Some(status), exists, warns } => {
            if *warns {
                recorder.warn_owner(namespace, &status.owner, &status.reason, &status.message);
            }
            let field = Field { gvr: &QUEUED_JOBS, namespace, name, key: "status", value: json!(status) };
            // Its namespace may have been deleted.
            ignore_absence(field.put(client, "QueuedJob", *exists).await)
        }
        Publication::Hold { key: (namespace, name) } => {
            let jobs = Api::<QueuedJob>::namespaced(client, namespace);
            ignore_absence(jobs.patch(name, Patch::merge(json!({"spec": {"hold": true}}))).await.map(drop))
        }
        Publication::Workload { job: (namespace, _), name, patch } => {
            let jobs = DynamicApi::dynamic(client, &JOBS, namespace);
            ignore_absence(jobs.patch_status(name, Patch::merge(patch.clone())).await.map(drop))
        }
        Publication::Pod { pod, patch } => {
            let patch = Patch::strategic(patch.clone());
            ignore_absence(pods(client, &pod.namespace).patch_status(&pod.name, patch).await.map(drop))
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
        let api = DynamicApi::dynamic(client, self.gvr, self.namespace);
        let api = if self.key == "status" { api.subresource("status") } else { api };
        api.patch(self.name, Patch::json(patch)).await.map(drop)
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
        match DynamicApi::dynamic(client, self.gvr, self.namespace).create(&body).await {
            Err(error) if error.is(Reason::AlreadyExists) => self.replace(client).await,
            result => result.map(drop),
        }
    }
}
