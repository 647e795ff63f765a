//! Matches requests against the namespace selectors, object selectors and equivalent versions of webhooks and policies.

use crate::target::Target;
use orlop_apimachinery::{Object, Selector, Status};
use orlop_cacher::cache::WatchCache;
use orlop_cacher::resources::Resources;
use orlop_cacher::status;
use orlop_client::admission::Operation;
use orlop_registry::{Row, SubresourceKind, built_in, find};
use serde_json::Value;
use std::sync::Arc;

/// The equivalent resources in other versions and groups that have the subresource.
pub(crate) fn equivalents(resources: &Resources, target: &Target<'_>) -> Vec<Row> {
    let gvr = &target.row.gvr;
    let fits = |row: &&Row| {
        row.gvr != *gvr && target.subresource.is_none_or(|sub| row.subresource(sub.name).is_some())
    };
    if target.row.custom.is_some() {
        return resources
            .of(&format!("{}.{}", gvr.resource, gvr.group))
            .iter()
            .filter(fits)
            .cloned()
            .collect();
    }
    let Some(storage) = target.row.storage() else { return Vec::new() };
    built_in().filter(|row| row.storage() == Some(storage)).filter(fits).cloned().collect()
}

/// Whether a namespace selector and an object selector both match a request.
///
/// # Errors
/// 404 if its namespace does not exist.
pub(crate) async fn selected(
    cache: &WatchCache,
    (namespaces, objects): (&Selector, &Selector),
    target: &Target<'_>,
    operation: Operation,
    object: Option<&Value>,
    old: Option<&Arc<Object>>,
) -> Result<bool, Status> {
    Ok(has_selected_labels(objects, target, object, old)
        && in_selected_namespace(cache, namespaces, target, operation, object).await?)
}

pub(crate) async fn in_selected_namespace(
    cache: &WatchCache,
    namespaces: &Selector,
    target: &Target<'_>,
    operation: Operation,
    object: Option<&Value>,
) -> Result<bool, Status> {
    let is_namespace = is_namespace(target);
    if namespaces.is_everything() || !(target.row.namespaced || is_namespace) {
        return Ok(true);
    }
    let writes = matches!(operation, Operation::Create | Operation::Update);
    if is_namespace && target.subresource.is_none() && writes {
        // The cache does not have the Namespace's new labels yet.
        let labels = object.and_then(|o| o.pointer("/metadata/labels")).unwrap_or(&Value::Null);
        return Ok(namespaces.matches_value(labels));
    }
    let name = if is_namespace { target.name } else { target.namespace };
    let row = find("", "v1", "namespaces").ok_or_else(status::no_such_path)?;
    let found = match cache.require(row)?.get(name) {
        Some(entry) => Some(entry),
        None => cache.read_from_store(row, "", name).await?,
    };
    let namespace = found.ok_or_else(|| Status::not_found(&row.gvr, name))?;
    Ok(namespaces.matches(&namespace.object().meta().labels))
}

pub(crate) fn is_namespace(target: &Target<'_>) -> bool {
    target.row.gvr.group.is_empty() && target.row.gvr.resource == "namespaces"
}

/// An object matches if its old or new labels do.
fn has_selected_labels(
    objects: &Selector,
    target: &Target<'_>,
    object: Option<&Value>,
    old: Option<&Arc<Object>>,
) -> bool {
    if objects.is_everything() {
        return true;
    }
    if matches!(target.kind(), Some(SubresourceKind::Scale(_))) {
        // The selector applies to the Scale, which has no labels.
        return objects.matches(&[]);
    }
    let metadata = object.and_then(|o| o.get("metadata"));
    metadata.is_some_and(|m| objects.matches_value(m.get("labels").unwrap_or(&Value::Null)))
        || old.is_some_and(|old| objects.matches(&old.meta().labels))
}
