//! The `finalize` subresource of namespaces.

use crate::write::{Writer, Written};
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_registry::at;
use serde_json::Value;

/// Handles a PUT to `finalize`, which updates `spec.finalizers`. Removing the last finalizer deletes the namespace.
pub(crate) async fn finalize(
    writer: &Writer,
    cx: &RequestCx,
    target: &Target<'_>,
    body: &Value,
    query: &WriteQuery,
) -> Result<Written, Status> {
    metadata::check_name_matches_url(body, target.name)?;
    let finalizers = at(body, &["spec", "finalizers"]).cloned();
    let transform = |old: Option<&Value>| {
        let old = old.ok_or_else(|| target.not_found())?;
        let mut object = old.clone();
        let meta = metadata::of(&mut object)?;
        match body.pointer("/metadata/resourceVersion").and_then(Value::as_str) {
            Some(version) if !version.is_empty() => meta.insert("resourceVersion".to_owned(), version.into()),
            _ => meta.remove("resourceVersion"),
        };
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            match &finalizers {
                Some(list) => spec.insert("finalizers".to_owned(), list.clone()),
                None => spec.remove("finalizers"),
            };
        }
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    writer.update(cx, target, Part::Field, false, query, &transform).await
}
