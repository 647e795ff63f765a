//! Performs the writes of a handler, each with the precondition that follows from what the handler has read.

use super::applied;
use super::lists::{self, ManagedEntry, Operation};
use super::writer::{MAX_ATTEMPTS, ObjectId, Writer};
use crate::header::Header;
use crate::keys::Key;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{ApiError, DeleteOptions, PatchType, Propagation, WriteOptions};
use orlop_queries::steps::{self, Droppable, Verb, Write};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// No object has this resourceVersion. An apply with it can only create its object.
const ABSENT_VERSION: u64 = i64::MAX.unsigned_abs();

/// The stored object, or `None` after a deletion.
pub(crate) type WriteResult = Result<Option<Arc<Object>>, ApiError>;

/// Returns the field manager of a key's writes. Stored objects depend on this format, which has at most 128 characters.
pub(crate) fn field_manager(controller: &str, key: &Key) -> String {
    let resource = key.resource.as_ref().map(|gvr| gvr.group_resource()).unwrap_or_default();
    let digest = hex::encode(Sha256::digest(format!("{resource}/{}", key.path())));
    let path: String = key.path().chars().filter(char::is_ascii_graphic).collect();
    format!("{controller:.50}/{path:.60}/{digest:.16}")
}

impl Writer<'_> {
    /// Performs a write.
    pub(crate) async fn write(&mut self, write: &Write, field_manager: &str) -> WriteResult {
        let mut id = self.target(write);
        let is_deletion = matches!(write.verb, Verb::Delete(_));
        if is_deletion || write.subresource == "eviction" {
            self.verify_reads().await?;
        }

        let options = handler_options(field_manager);
        let result = self.write_if_unchanged(write, &id, &options).await;
        if result.as_ref().is_err_and(|error| error.is_conflict() || has_unknown_result(error)) {
            self.unseen.insert(id.clone(), None);
        }

        // The response for another subresource is not the object.
        let mut response = result?;
        if let Some(stored) = response.as_ref().filter(|_| write.verb == Verb::Apply)
            && let Some(released) = self.release_shared_manager(write, &id, stored).await?
        {
            self.own.revisions.extend([stored.meta().resource_version]);
            response = Some(released);
        }
        let stored = response.clone().filter(|_| matches!(write.subresource.as_str(), "" | "status"));
        if let Some(stored) = &stored {
            stored.name().clone_into(&mut id.name);
        }
        self.own.revisions.extend(response.iter().map(|object| object.meta().resource_version));
        self.note(&id, stored);
        Ok(response)
    }

    /// A module that returns plans applies as one field manager for all primaries. Its fields would stay for ever once a handler
    /// replaces it, although each of its own applies removed those of the previous one.
    async fn release_shared_manager(&self, write: &Write, id: &ObjectId, stored: &Object) -> WriteResult {
        let manager = &self.controller.applier.manager;
        let is_shared = |entry: &ManagedEntry| {
            entry.manager == *manager
                && entry.operation == Some(Operation::Apply)
                && entry.subresource == write.subresource
        };
        if !lists::managed_entries(stored)?.iter().any(is_shared) {
            return Ok(None);
        }

        let kind = Header::of(&write.body).kind.get();
        let body = json!({ "apiVersion": write.api_version, "kind": kind, "metadata": { "name": id.name } });
        let options = WriteOptions { field_manager: manager.clone(), ..WriteOptions::default() };
        self.send_write(&Write { body, ..write.clone() }, id, stored.uid(), None, &options).await
    }

    /// Returns what a write would store. The client has no dry run for deletions.
    pub(crate) async fn dry_run(&self, write: &Write, field_manager: &str) -> WriteResult {
        if matches!(write.verb, Verb::Delete(_)) {
            return Ok(None);
        }
        let options = WriteOptions { dry_run: true, ..handler_options(field_manager) };
        let id = self.target(write);
        self.check_dropped(write, &id, &options).await?;
        self.send_write(write, &id, &write.uid, None, &options).await
    }

    fn target(&self, write: &Write) -> ObjectId {
        let gvr = Gvr::from_api_version(&write.api_version, &write.resource);

        // With a namespace, a RoleBinding would authorize the write of a cluster-scoped object.
        let is_cluster_scoped = self.controller.caches.served().is_cluster_scoped(&gvr);
        let namespace = if is_cluster_scoped { String::new() } else { write.namespace.clone() };
        ObjectId { gvr, namespace, name: write.name.clone() }
    }

    /// Whether the handler has only copied a field from what it has read.
    pub(super) fn is_copied(&self, sent: Droppable<'_>, id: &ObjectId) -> bool {
        let is_source =
            |object: &&Arc<Object>| sent.may_be_from_another_object() || ObjectId::of(&id.gvr, object) == *id;
        self.reads.versions(&id.gvr).filter(is_source).any(|object| is_in(sent, object))
    }

    /// Fails if the API server would drop a field that the handler has not just copied.
    async fn check_dropped(
        &self,
        write: &Write,
        id: &ObjectId,
        options: &WriteOptions,
    ) -> Result<(), ApiError> {
        let mut fields = write.droppable();
        fields.retain(|sent| !self.is_copied(*sent, id));
        if fields.is_empty() {
            return Ok(());
        }

        // What is dropped depends on the resource. One without the subresource stores the status.
        let options = WriteOptions { dry_run: true, ..options.clone() };
        let Some(stored) = self.send_write(write, id, &write.uid, None, &options).await? else {
            return Ok(());
        };
        match fields.into_iter().find(|sent| !is_in(*sent, &stored)) {
            Some(sent) => Err(Status::bad_request(sent.message()).into()),
            None => Ok(()),
        }
    }

    async fn write_if_unchanged(
        &mut self,
        write: &Write,
        id: &ObjectId,
        options: &WriteOptions,
    ) -> WriteResult {
        self.check_dropped(write, id, options).await?;

        let seen = match self.reads.latest(id).filter(|_| write.verb != Verb::Create).cloned() {
            None => return self.send_write(write, id, &write.uid, None, options).await,
            Some(None) => return self.send_write(write, id, &write.uid, Some(ABSENT_VERSION), options).await,
            Some(Some(seen)) => seen,
        };

        let uid = if write.uid.is_empty() { seen.uid() } else { &write.uid };
        let depends_on_status = matches!(write.verb, Verb::Delete(_) | Verb::JsonPatch)
            || write.subresource == "status"
            || write.body.get("status").is_some();

        let mut version = seen.meta().resource_version;
        for _ in 1..MAX_ATTEMPTS {
            let result = self.send_write(write, id, uid, Some(version), options).await;
            if depends_on_status || !result.as_ref().is_err_and(ApiError::is_conflict) {
                return result;
            }

            // Other controllers write the status all the time.
            match self.controller.caches.live(&id.gvr, &id.namespace).get(&id.name).await {
                Ok(latest) if applied::is_same(&latest, &seen) => version = latest.meta().resource_version,
                _ => return result,
            }
        }
        self.send_write(write, id, uid, Some(version), options).await
    }

    async fn send_write(
        &self,
        write: &Write,
        id: &ObjectId,
        uid: &str,
        version: Option<u64>,
        options: &WriteOptions,
    ) -> WriteResult {
        let is_named_by_body = write.verb == Verb::Create && write.subresource.is_empty();
        if id.name.is_empty() && !is_named_by_body {
            return Err(Status::bad_request("the object has no metadata.name").into());
        }

        let verbs: &[&str] = match write.verb {
            Verb::Create => &["create"],
            Verb::Apply if write.subresource.is_empty() => &["create", "patch"],
            Verb::Delete(_) => &["delete"],
            _ => &["patch"],
        };
        let at = id.at().subresource(&write.subresource);
        let _permit = self.admit(verbs, at).await?;

        let mut body = write.body.clone();
        remove_zero_timestamps(&mut body);
        // A handler may apply an object that it has read.
        if write.verb == Verb::Apply
            && let Some(metadata) = body.get_mut("metadata").and_then(Value::as_object_mut)
        {
            metadata.remove("managedFields");
        }

        let client = &self.controller.applier.client;
        let patch_type = match write.verb {
            Verb::Create => return client.create(at, body.to_string().into(), options).await.map(Some),
            Verb::Delete(propagation) => {
                return match client.delete(at, &delete_options(propagation, uid, version)).await {
                    Err(error) if !error.is_not_found() => Err(error),
                    _ => Ok(None),
                };
            }
            Verb::Apply => PatchType::Apply,
            Verb::MergePatch => PatchType::Merge,
            Verb::StrategicMergePatch => PatchType::StrategicMerge,
            Verb::JsonPatch => PatchType::Json,
        };

        let body = with_preconditions(body, uid, version).to_string();
        let options = WriteOptions { force: patch_type == PatchType::Apply, ..options.clone() };
        client.patch(at, patch_type, body.into(), &options).await.map(Some)
    }
}

pub(super) fn is_in(sent: Droppable<'_>, object: &Object) -> bool {
    sent.is_in(&object.value_at(sent.field()))
}

fn handler_options(field_manager: &str) -> WriteOptions {
    WriteOptions { field_manager: field_manager.to_owned(), strict: true, ..WriteOptions::default() }
}

/// Go encodes an empty `ObjectMeta` with a null `creationTimestamp`, which the templates in most CRDs do not declare.
pub(super) fn remove_zero_timestamps(value: &mut Value) {
    if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, value| field != "creationTimestamp" || !value.is_null());
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(remove_zero_timestamps),
        Value::Array(items) => items.iter_mut().for_each(remove_zero_timestamps),
        _ => {}
    }
}

fn has_unknown_result(error: &ApiError) -> bool {
    !matches!(error, ApiError::Status(status) if status.code < 500 && status.code != 409)
}

fn delete_options(
    propagation: steps::Propagation,
    uid: &str,
    resource_version: Option<u64>,
) -> DeleteOptions {
    let propagation = Some(match propagation {
        steps::Propagation::Background => Propagation::Background,
        steps::Propagation::Foreground => Propagation::Foreground,
        steps::Propagation::Orphan => Propagation::Orphan,
    });
    DeleteOptions { uid: uid.to_owned(), resource_version, propagation, grace_period_seconds: None }
}

/// A precondition in the handler's own patch takes precedence.
fn with_preconditions(mut body: Value, uid: &str, version: Option<u64>) -> Value {
    let version = version.map(|version| version.to_string()).unwrap_or_default();
    for (field, value) in [("uid", uid), ("resourceVersion", &version)] {
        match &mut body {
            _ if value.is_empty() => {}
            Value::Array(operations) => {
                operations.push(json!({ "op": "add", "path": format!("/metadata/{field}"), "value": value }));
            }
            patch if patch.is_object() && patch["metadata"][field].is_null() => {
                merge_patch(patch, &json!({ "metadata": { field: value } }));
            }
            _ => {}
        }
    }
    body
}
