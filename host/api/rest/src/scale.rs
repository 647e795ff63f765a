//! The `scale` subresource.

use crate::decode;
use crate::read::Reader;
use crate::write::{Writer, modified};
use bytes::Bytes;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::{FieldValidation, WriteQuery};
use orlop_admission::scale::{replicas, scale_value};
use orlop_admission::schema;
use orlop_admission::target::Target;
use orlop_apimachinery::schema::Decoded;
use orlop_apimachinery::{Gvk, Object, Status, field, patch};
use orlop_client::PatchType;
use orlop_registry::{ScalePaths, at, set_dotted};
use serde_json::{Value, json};
use std::sync::Arc;

impl Reader {
    /// Gets the `scale` subresource.
    pub async fn get_scale(
        &self,
        target: &Target<'_>,
        paths: &ScalePaths,
        resource_version: Option<u64>,
    ) -> Result<Arc<Object>, Status> {
        let object = self.get(target, resource_version).await?;
        scale_object(&object.to_value(), paths)
    }
}

impl Writer {
    /// Handles PUT and PATCH of `scale`.
    pub(crate) async fn write_scale(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        paths: &ScalePaths,
        input: ScaleInput<'_>,
        query: &WriteQuery,
    ) -> Result<Arc<Object>, Status> {
        let patch = match input {
            ScaleInput::Whole(scale) => {
                metadata::check_name_matches_url(scale, target.name)?;
                None
            }
            ScaleInput::Patch(kind, body) => Some((kind, decode::scale_patch(kind, body).await?)),
        };
        let transform = |old: Option<&Value>| {
            let old = old.ok_or_else(|| target.not_found())?;
            let scale = match (&patch, input) {
                (Some((kind, patch)), _) => {
                    let mut scale = patch_scale(old, paths, *kind, &patch.value)?;
                    check_fields(cx, &mut scale, *kind, patch, query.field_validation)?;
                    scale
                }
                (None, ScaleInput::Whole(scale)) => scale.clone(),
                (None, ScaleInput::Patch(..)) => return Err(Status::internal("the patch was not decoded")),
            };
            let replicas = replicas(&scale)?;
            let mut object = old.clone();
            let meta = metadata::of(&mut object)?;
            match scale.pointer("/metadata/resourceVersion").and_then(Value::as_str) {
                Some(version) if !version.is_empty() => {
                    meta.insert("resourceVersion".to_owned(), version.into())
                }
                _ => meta.remove("resourceVersion"),
            };
            let desired_uid = metadata::text(&scale, "uid");
            if !desired_uid.is_empty() && desired_uid != metadata::text(old, "uid") {
                return Err(modified(target));
            }
            if let Some((PatchType::Apply, applied)) = &patch {
                let mut config = json!({"apiVersion": old["apiVersion"], "kind": old["kind"]});
                if at(&applied.value, &["spec", "replicas"]).is_some() {
                    set_dotted(&mut config, &paths.spec_replicas, replicas.into());
                }
                let mut desired =
                    crate::patch::applied(&self.admission, cx, target, query, &config, Some(old))?;
                // The replicas are not reset when a manager gives up ownership of them.
                set_dotted(&mut desired.object, &paths.spec_replicas, replicas.into());
                orlop_registry::copy_field(
                    &mut desired.object["metadata"],
                    &object["metadata"],
                    "resourceVersion",
                );
                return Ok(desired);
            }
            set_dotted(&mut object, &paths.spec_replicas, replicas.into());
            Ok(DesiredObject { object, kind: WriteKind::Update })
        };
        let written = self.update(cx, target, Part::Field, false, query, &transform).await?;
        scale_object(&written.object.to_value(), paths)
    }
}

/// The body of a write to `scale`.
#[derive(Clone, Copy)]
pub(crate) enum ScaleInput<'a> {
    Whole(&'a Value),
    Patch(PatchType, &'a Bytes),
}

fn scale_object(object: &Value, paths: &ScalePaths) -> Result<Arc<Object>, Status> {
    Object::from_value(&scale_value(object, paths)).map(Arc::new).map_err(|e| Status::internal(e.to_string()))
}

/// Reports the duplicate fields of a patch and the unknown fields of the Scale that results from it.
fn check_fields(
    cx: &RequestCx,
    scale: &mut Value,
    kind: PatchType,
    patch: &Decoded,
    validation: FieldValidation,
) -> Result<(), Status> {
    let gvk = Gvk::from_api_version("autoscaling/v1", "Scale");
    let unknown = schema::normalize(&gvk.clone().into(), scale).map_err(|error| {
        Status::bad_request(format!("Scale in version \"v1\" cannot be handled as a Scale: {error}"))
    })?;
    if kind == PatchType::Apply {
        decode::reject_undeclared(scale, &unknown)?;
        return decode::apply_field_validation(cx, &gvk, &patch.faults, validation);
    }

    let errors = [patch.faults.as_slice(), &unknown].concat();
    if validation == FieldValidation::Strict && !errors.is_empty() {
        let detail = format!("strict decoding error: {}", errors.join(", "));
        let cause =
            field::invalid(&field::Path::new("patch"), format!("{:.500}", patch.value.to_string()), &detail);
        return Err(Status::invalid("autoscaling", "Scale", metadata::text(scale, "name"), vec![cause]));
    }
    decode::apply_field_validation(cx, &gvk, &errors, validation)
}

fn patch_scale(object: &Value, paths: &ScalePaths, kind: PatchType, patch: &Value) -> Result<Value, Status> {
    let mut scale = scale_value(object, paths);
    if let Ok(meta) = metadata::of(&mut scale) {
        // A patch without a resourceVersion has no precondition.
        meta.remove("resourceVersion");
    }
    match kind {
        PatchType::Json => {
            patch::json_patch(&mut scale, patch).map_err(|e| Status::bad_request(e.to_string()))?;
        }
        // A Scale has no lists, so all three patch types merge the same way.
        PatchType::Merge | PatchType::StrategicMerge | PatchType::Apply => {
            patch::merge_patch(&mut scale, patch)
        }
    }
    if at(&scale, &["spec", "replicas"]).is_some_and(|r| !r.is_i64() && !r.is_null()) {
        return Err(Status::bad_request(
            "Scale in version \"v1\" cannot be handled as a Scale: json: cannot unmarshal into Go struct field ScaleSpec.spec.replicas of type int32",
        ));
    }
    Ok(scale)
}
