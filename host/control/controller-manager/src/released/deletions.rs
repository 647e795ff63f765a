//! Keeps the deletions in a plan's `writes` from acting on an outdated or incomplete decision.

use super::secrets::has_value;
use crate::apply::failure;
use crate::cache::Caches;
use crate::controller::Controller;
use crate::desired::retention::annotation;
use crate::desired::{ObjectId, Subject, is_same};
use crate::plan::{Failure, Op, PlannedWrite};
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{ApiError, PatchType, WriteOptions};
use orlop_retention::{PRUNE, managed_fields};
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

const DATA_FIELDS: [&str; 3] = ["data", "binaryData", "stringData"];

/// Returns whether a write must be left out, because it deletes an object or a value although the decision may not.
///
/// # Errors
/// The write would empty a Secret that may not be pruned, or its object cannot be read.
pub(super) async fn must_withhold(
    controller: &Controller,
    write: &PlannedWrite,
    may_delete: bool,
) -> Result<bool, Failure> {
    let applies_data = write.is_apply
        && write.api_version == "v1"
        && matches!(write.resource.as_str(), "secrets" | "configmaps");
    if !applies_data {
        return Ok(!may_delete && write.deletes());
    }

    let maps = DATA_FIELDS.iter().filter_map(|field| write.body[field].as_object());
    let is_empty_secret = write.resource == "secrets" && !maps.flat_map(|map| map.values()).any(has_value);
    if may_delete && !is_empty_secret {
        return Ok(false);
    }

    let id = ObjectId { gvr: write.gvr(), namespace: write.namespace.clone(), name: write.name.clone() };
    let failed = |error: ApiError| failure(write.op, &write.resource, &error);
    let live = read_as_plugin(controller, &id).await.map_err(failed)?;
    if !loses_value(&write.body, &live, &controller.name) {
        return Ok(false);
    }

    if may_delete && annotation(&write.body).or(annotation(&live)) != Some("true") {
        let why = format!("it would lose all its data; annotate it with {PRUNE}=true to allow that");
        return Err(failed(Status::forbidden(&id.gvr, &id.name, &why).into()));
    }
    Ok(!may_delete)
}

/// Returns an object, or null, through an empty dry-run patch. The plugin may lack `get`, and a read with the host's
/// permissions would tell it about objects that it cannot access.
async fn read_as_plugin(controller: &Controller, id: &ObjectId) -> Result<Value, ApiError> {
    let _permit = controller.applier.admit(["patch"], id.at()).await?;
    let options = WriteOptions { dry_run: true, ..WriteOptions::default() };
    match controller.applier.client.patch(id.at(), PatchType::Merge, "{}".into(), &options).await {
        Err(error) if error.is_not_found() => Ok(Value::Null),
        result => result.map(|live| live.to_value()),
    }
}

/// Whether applying `body` would remove or blank a value of `live`.
fn loses_value(body: &Value, live: &Value, manager: &str) -> bool {
    let owned = managed_fields(live, manager);
    DATA_FIELDS.iter().any(|field| {
        live[field].as_object().into_iter().flatten().any(|(key, value)| {
            let planned = DATA_FIELDS.map(|it| &body[it][key]);
            let is_affected = DATA_FIELDS.iter().any(|it| body[it].get(key).is_some())
                || owned[format!("f:{field}")][format!("f:{key}")].is_object();
            is_affected && has_value(value) && !planned.into_iter().any(has_value)
        })
    })
}

/// Adds a precondition to the deletion of each object that the decision has seen, because the cache may be behind.
///
/// # Errors
/// Returns such an object, or the primary, if it is already known to have been edited.
pub(crate) fn add_preconditions<'o>(
    caches: &Caches,
    writes: &mut [PlannedWrite],
    subject: Option<&'o Subject>,
    read: impl Iterator<Item = (&'o Gvr, &'o Arc<Object>)>,
) -> Result<(), Box<ObjectId>> {
    if !writes.iter().any(PlannedWrite::deletes) {
        return Ok(());
    }
    if let Some(subject) = subject.filter(|it| !it.object.is_being_deleted() && !it.is_unchanged()) {
        return Err(ObjectId::of(&subject.kind.shared.gvr, &subject.object).into());
    }

    let mut first_seen = HashMap::new();
    for (gvr, object) in subject.into_iter().flat_map(Subject::objects).chain(read) {
        first_seen.entry(ObjectId::of(gvr, object)).or_insert(object);
    }

    let served = caches.served();
    let mut written = HashSet::new();
    for write in writes {
        let gvr = write.gvr();
        let namespace = if served.is_cluster_scoped(&gvr) { String::new() } else { write.namespace.clone() };
        let id = ObjectId { gvr, namespace, name: write.name.clone() };
        let is_first_write = written.insert(id.clone());
        let Some(&seen) = first_seen.get(&id).filter(|_| write.deletes()) else { continue };

        let cached = caches.existing(&id.gvr).and_then(|shared| shared.cache.get(&id.namespace, &id.name));
        let current = cached.as_ref().unwrap_or(seen);
        if current.is_being_deleted() {
            continue;
        }
        if !is_same(current, seen) {
            return Err(id.into());
        }
        // The plan's own earlier write would always break the precondition.
        if is_first_write {
            require_version(write, current.meta().resource_version.to_string());
        }
    }
    Ok(())
}

fn require_version(PlannedWrite { write, .. }: &mut PlannedWrite, version: String) {
    if write.subresource == "eviction" {
        if write.body["deleteOptions"]["preconditions"]["resourceVersion"].is_null() {
            let options = json!({ "deleteOptions": { "preconditions": { "resourceVersion": version } } });
            merge_patch(&mut write.body, &options);
        }
    } else if write.op == Op::Delete && write.resource_version.is_empty() {
        write.resource_version = version;
    }
}
