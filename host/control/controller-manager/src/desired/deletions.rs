//! Keeps the deletions in a plan's `writes` from acting on an outdated decision.

use super::applied;
use super::kinds::Subject;
use super::retention::has_value;
use super::writer::ObjectId;
use crate::cache::Caches;
use crate::plan::{Op, PlannedWrite};
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object};
use serde_json::json;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

fn deletes(write: &PlannedWrite) -> bool {
    matches!(write.op, Op::Delete | Op::DeleteCollection) || write.subresource == "eviction"
}

/// Whether a write deletes an object, or applies a Secret or a ConfigMap without any value.
pub(super) fn is_destructive(write: &PlannedWrite) -> bool {
    let applies_data = write.is_apply
        && write.api_version == "v1"
        && matches!(write.resource.as_str(), "secrets" | "configmaps");
    let maps = ["data", "binaryData", "stringData"].iter().filter_map(|field| write.body[field].as_object());
    deletes(write) || applies_data && !maps.flat_map(|map| map.values()).any(has_value)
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
    if !writes.iter().any(deletes) {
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
        let Some(&seen) = first_seen.get(&id).filter(|_| deletes(write)) else { continue };

        let cached = caches.existing(&id.gvr).and_then(|shared| shared.cache.get(&id.namespace, &id.name));
        let current = cached.as_ref().unwrap_or(seen);
        if current.is_being_deleted() {
            continue;
        }
        if !applied::is_same(current, seen) {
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
