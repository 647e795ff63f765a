//! `metadata.managedFields`: who set which field.

use crate::context::RequestCx;
use crate::metadata;
use crate::query::WriteQuery;
use crate::schema;
use orlop_apimachinery::Status;
use orlop_apimachinery::apply::fields;
use orlop_apimachinery::managed_fields::{FieldSet, Writer, track_update};
use orlop_registry::Resource;
use serde_json::Value;
use std::sync::LazyLock;

/// How a write is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// The manager owns what the write changed.
    Update,
    /// Server-side apply has already recorded the ownership.
    Applied,
}

/// The fields that an endpoint ignores, and that its callers therefore cannot own.
pub(crate) fn reset(
    row: &Resource,
    subresource: &str,
    ignores_labels: impl Fn() -> bool,
) -> Option<&'static FieldSet> {
    static STATUS: LazyLock<FieldSet> = LazyLock::new(|| fields(&[&["status"]]));
    static SPEC: LazyLock<FieldSet> = LazyLock::new(|| fields(&[&["spec"]]));
    static SPEC_AND_LABELS: LazyLock<FieldSet> =
        LazyLock::new(|| fields(&[&["spec"], &["metadata", "labels"]]));
    static SPEC_AND_METADATA: LazyLock<FieldSet> = LazyLock::new(|| fields(&[&["spec"], &["metadata"]]));
    match subresource {
        "" => row.subresource("status").map(|_| &*STATUS),
        "status" if row.custom.is_some() => Some(&SPEC_AND_METADATA),
        "status" if ignores_labels() => Some(&SPEC_AND_LABELS),
        "status" => Some(&SPEC),
        _ => None,
    }
}

/// The field manager of a write.
pub fn manager<'a>(cx: &'a RequestCx, query: &'a WriteQuery) -> &'a str {
    if query.field_manager.is_empty() { &cx.agent } else { &query.field_manager }
}

/// Records the write in the object.
pub fn record(
    cx: &RequestCx,
    row: &Resource,
    new: &mut Value,
    old: Option<&Value>,
    kind: WriteKind,
    query: &WriteQuery,
    (subresource, reset): (&str, Option<&FieldSet>),
) -> Result<(), Status> {
    let Some((set, id)) = schema::merged(row) else {
        metadata::of(new)?.remove("managedFields");
        return Ok(());
    };
    if kind == WriteKind::Applied {
        return Ok(());
    }
    let now = cx.timestamp();
    let api_version = row.gvr.api_version();
    let writer = Writer { manager: manager(cx, query), subresource, api_version: &api_version, now: &now };
    track_update(set, id, old, new, &writer, reset);
    Ok(())
}
