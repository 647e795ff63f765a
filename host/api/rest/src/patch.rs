//! PATCH: computes the desired object from a patch and the stored object.

use crate::decode;
use crate::write::{Writer, Written, part_of};
use bytes::Bytes;
use orlop_admission::chain::AdmissionChain;
use orlop_admission::change::DesiredObject;
use orlop_admission::context::RequestCx;
use orlop_admission::managed::{self, WriteKind};
use orlop_admission::metadata;
use orlop_admission::query::{FieldValidation, WriteQuery};
use orlop_admission::schema::{self, Kind};
use orlop_admission::target::Target;
use orlop_apimachinery::patch::{self, PatchError};
use orlop_apimachinery::schema::Decoded;
use orlop_apimachinery::{Reason, Status, apply, field, managed_fields};
use orlop_client::PatchType;
use serde_json::Value;

const MEDIA: [&str; 5] = [
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
    "application/apply-patch+cbor",
];

/// Returns the patch type for a `Content-Type`.
///
/// # Errors
/// 415 for an unsupported media type.
pub fn patch_type(content_type: Option<&str>) -> Result<PatchType, Status> {
    match content_type.unwrap_or_default().split(';').next().unwrap_or_default().trim() {
        "application/json-patch+json" => Ok(PatchType::Json),
        "application/merge-patch+json" => Ok(PatchType::Merge),
        "application/strategic-merge-patch+json" => Ok(PatchType::StrategicMerge),
        "application/apply-patch+yaml" => Ok(PatchType::Apply),
        _ => Err(decode::unsupported("", MEDIA.get(..4).unwrap_or_default())),
    }
}

impl Writer {
    /// Patches an object, or a subresource that has the same kind.
    pub async fn patch(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        kind: PatchType,
        body: &Bytes,
        query: &WriteQuery,
    ) -> Result<Written, Status> {
        check_options(kind, query)?;
        let (part, query) = (part_of(target), &WriteQuery { patch_bytes: body.len(), ..query.clone() });
        // A patch that is merged by keys must stay within the limits of an object, because merging costs more than
        // parsing.
        let check_limits = |patch: &Value| {
            let checked = orlop_registry::limits::check(target.row, patch, None);
            checked.map_err(|exceeded| {
                Status::invalid(&target.row.gvr.group, &target.row.kind, target.name, exceeded)
            })
        };
        if kind == PatchType::Apply {
            let config =
                decode::applied(cx, &Kind::from(&**target.row), body, query.field_validation).await?;
            check_limits(&config)?;
            let transform = |old: Option<&Value>| applied(&self.admission, cx, target, query, &config, old);
            let creates = target.subresource.is_none();
            return self.update(cx, target, part, creates, query, &transform).await;
        }
        let Decoded { value: patch, faults: errors } = decode::patch(body).await?;
        if kind == PatchType::StrategicMerge {
            check_limits(&patch)?;
        }
        let transform = |old: Option<&Value>| {
            let old = old.ok_or_else(|| target.not_found())?;
            let mut object = patched(cx, target, kind, &patch, &errors, old, query.field_validation)?;
            forget_revision(&mut object, old);
            Ok(DesiredObject { object, kind: WriteKind::Update })
        };
        self.update(cx, target, part, false, query, &transform).await
    }
}

fn check_options(kind: PatchType, query: &WriteQuery) -> Result<(), Status> {
    let mut errors = Vec::new();
    if kind == PatchType::Apply {
        if query.field_manager.is_empty() {
            errors.push(field::required(&field::Path::new("fieldManager"), "is required for apply patch"));
        }
    } else if query.force.is_some() {
        errors.push(field::forbidden(&field::Path::new("force"), "may not be specified for non-apply patch"));
    }
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid("meta.k8s.io", "PatchOptions", "", errors)) }
}

/// Applies a JSON, merge or strategic merge patch and checks the result against the schema. `duplicates` are the
/// duplicate fields of the patch.
fn patched(
    cx: &RequestCx,
    target: &Target<'_>,
    kind: PatchType,
    patch: &Value,
    duplicates: &[String],
    old: &Value,
    validation: FieldValidation,
) -> Result<Value, Status> {
    let mut new = old.clone();
    let gvk = target.row.gvk();
    let outcome = match kind {
        PatchType::Json => patch::json_patch(&mut new, patch).or_else(|error| {
            // The client saw unset fields that are not stored, and may refer to them.
            let (PatchError::DoesNotApply(_), Some(id)) = (&error, schema::go_type(&gvk)) else {
                return Err(error);
            };
            let Ok(stored) = orlop_apimachinery::Object::from_value(old) else { return Err(error) };
            let seen = orlop_registry::schemas().encode_json(id, &stored);
            new = serde_json::from_slice(&seen).map_err(|_| error)?;
            patch::json_patch(&mut new, patch)
        }),
        PatchType::Merge => {
            if !patch.is_object() {
                return Err(Status::bad_request("error decoding patch: a merge patch must be a JSON object"));
            }
            patch::merge_patch(&mut new, patch);
            Ok(())
        }
        PatchType::StrategicMerge | PatchType::Apply => match schema::of_kind(&gvk) {
            Some(id) => patch::strategic_merge(orlop_registry::schemas(), id, new.take(), patch)
                .map(|merged| new = merged),
            None => {
                return Err(decode::unsupported(
                    "",
                    &["application/json-patch+json", "application/merge-patch+json"],
                ));
            }
        },
    };
    outcome.map_err(|e| refused(&e))?;
    let unknown = schema::normalize(&Kind::from(&**target.row), &mut new).map_err(|e| {
        Status::bad_request(format!(
            "{} in version {:?} cannot be handled as a {}: {e}",
            gvk.kind, gvk.version, gvk.kind
        ))
    })?;
    // In a JSON patch, these are fields of the operations.
    let prefix = if kind == PatchType::Json { "json patch " } else { "" };
    let errors: Vec<String> = duplicates.iter().map(|d| format!("{prefix}{d}")).chain(unknown).collect();
    decode::apply_field_validation(cx, &gvk, &errors, validation)?;
    for (key, expected) in [("apiVersion", gvk.api_version()), ("kind", gvk.kind.to_string())] {
        if new.get(key).and_then(Value::as_str) != Some(expected.as_str()) {
            return Err(Status::bad_request(format!("the patch may not change {key}")));
        }
    }
    Ok(new)
}

fn refused(error: &PatchError) -> Status {
    match error {
        PatchError::Malformed(message) => Status::bad_request(message.clone()),
        PatchError::TooLarge(message) => Status::failure(Reason::RequestEntityTooLarge, message.clone()),
        PatchError::DoesNotApply(message) => Status::failure(
            Reason::Invalid,
            format!("the server rejected our request due to an error in our request: {message}"),
        ),
    }
}

/// Returns the object after a server-side apply of `config`.
pub fn applied(
    admission: &AdmissionChain,
    cx: &RequestCx,
    target: &Target<'_>,
    query: &WriteQuery,
    config: &Value,
    old: Option<&Value>,
) -> Result<DesiredObject, Status> {
    let row = target.row;
    let Some((set, id)) = schema::merged(row) else {
        return Err(decode::unsupported(
            "",
            &["application/json-patch+json", "application/merge-patch+json"],
        ));
    };
    let subresource = target.subresource_name();
    let now = cx.timestamp();
    let api_version = row.gvr.api_version();
    let writer = managed_fields::Writer {
        manager: managed::manager(cx, query),
        subresource,
        api_version: &api_version,
        now: &now,
    };
    let mut object = apply::apply(
        set,
        id,
        old,
        config,
        &writer,
        query.force == Some(true),
        admission.reset_fields(row, subresource),
    )
    .map_err(|e| e.to_status(&row.gvr, target.name))?;
    schema::normalize(&Kind::from(&**row), &mut object).map_err(|e| Status::bad_request(e.to_string()))?;
    if let Some(old) = old {
        forget_revision(&mut object, old);
    }
    Ok(DesiredObject { object, kind: WriteKind::Applied })
}

/// Removes an unchanged resourceVersion, so that it does not act as a precondition. A different one is kept and later
/// compared with the stored object's.
fn forget_revision(new: &mut Value, old: &Value) {
    if metadata::text(new, "resourceVersion") == metadata::text(old, "resourceVersion")
        && let Ok(meta) = metadata::of(new)
    {
        meta.remove("resourceVersion");
    }
}
