//! Decoding, normalization and defaulting with the schemas of built-in types and CRDs.

use orlop_apimachinery::extent::{Extent, MAX_PATH_BYTES, paths_too_long};
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::schema::protobuf::ProtobufError;
use orlop_apimachinery::schema::{DecodeError, Decoded, SchemaSet, TypeId};
use orlop_apimachinery::{Gvk, Object, Reason, Status};
use orlop_registry::apiextensions::Custom;
use orlop_registry::apiextensions::custom::structural;
use orlop_registry::{Resource, schemas};
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

/// The expected type of a request body.
#[derive(Clone, Debug)]
pub struct Kind {
    pub gvk: Gvk,
    /// The CRD's definition, for a custom resource.
    custom: Option<Arc<Custom>>,
}

impl From<&Resource> for Kind {
    fn from(row: &Resource) -> Self {
        Self { gvk: row.gvk(), custom: row.custom.clone() }
    }
}

impl From<Gvk> for Kind {
    fn from(gvk: Gvk) -> Self {
        Self { gvk, custom: None }
    }
}

/// Returns the type of a kind, or `None` for a kind without a schema, which accepts all fields.
pub fn of_kind(gvk: &Gvk) -> Option<TypeId> {
    schemas().by_kind(gvk)
}

/// Whether objects of a kind can be written as protobuf.
pub fn has_protobuf(gvk: &Gvk) -> bool {
    go_type(gvk).is_some()
}

/// Returns the type of a kind for which kube-apiserver has a Go type.
pub fn go_type(gvk: &Gvk) -> Option<TypeId> {
    of_kind(gvk).filter(|id| schemas().has_protobuf(*id))
}

/// Returns an object as kube-apiserver encodes it, with the unset fields that Go writes as `null`, zero or `{}`.
///
/// # Errors
/// 500 if the object has malformed metadata.
pub(crate) fn with_unset_fields(value: Cow<'_, Value>) -> Result<Cow<'_, Value>, Status> {
    let Some(id) = go_type_of(&value) else { return Ok(value) };
    let object = Object::from_value(&value).map_err(|e| Status::internal(e.to_string()))?;
    let encoded = schemas().encode_json(id, &object);
    if encoded == object.bytes() {
        return Ok(value);
    }
    serde_json::from_slice(&encoded).map(Cow::Owned).map_err(|e| Status::internal(e.to_string()))
}

/// Returns the Go type that an object names by its `apiVersion` and `kind`.
pub(crate) fn go_type_of(object: &Value) -> Option<TypeId> {
    let (group, version) = split_api_version(object.get("apiVersion")?.as_str()?);
    let kind = object.get("kind")?.as_str()?;
    go_type(&Gvk {
        group: group.to_owned().into(),
        version: version.to_owned().into(),
        kind: kind.to_owned().into(),
    })
}

/// Returns the schema that is used to merge objects of a resource.
pub fn merged(row: &Resource) -> Option<(&SchemaSet, TypeId)> {
    match &row.custom {
        Some(custom) => Some((&custom.types, custom.root)),
        None => of_kind(&row.gvk()).map(|id| (schemas(), id)),
    }
}

/// Parses and validates JSON of a kind, without applying defaults.
pub fn decode(kind: &Kind, json: &[u8]) -> Result<Decoded, DecodeError> {
    match of_kind(&kind.gvk) {
        Some(id) => schemas().decode(id, json),
        None => {
            let mut decoded = orlop_apimachinery::schema::decode::parse_json(json)?;
            decoded.faults.extend(normalize(kind, &mut decoded.value)?);
            Ok(decoded)
        }
    }
}

/// Reads the protobuf message of a kind, without its envelope.
pub fn decode_protobuf(gvk: &Gvk, raw: &[u8]) -> Result<Decoded, DecodeError> {
    let broken = |message: String| DecodeError::Type { message };
    let id = of_kind(gvk).ok_or_else(|| broken(format!("{gvk} has no protobuf encoding")))?;
    let mut value = schemas().decode_protobuf(id, raw).map_err(|e| broken(e.to_string()))?;
    let errors = schemas().normalize(id, &mut value)?;
    Ok(Decoded { value, faults: errors })
}

const DELETE_OPTIONS: &str = "apimachinery.pkg.apis.meta.v1.DeleteOptions";

/// Reads the protobuf message of `DeleteOptions`.
pub fn delete_options(raw: &[u8]) -> Result<Value, ProtobufError> {
    match schemas().by_name(DELETE_OPTIONS) {
        Some(id) => schemas().decode_protobuf(id, raw),
        None => Ok(Value::Null),
    }
}

/// Validates and prunes `DeleteOptions`, and returns the unknown fields.
pub fn normalize_delete_options(value: &mut Value) -> Result<Vec<String>, DecodeError> {
    schemas().by_name(DELETE_OPTIONS).map_or_else(|| Ok(Vec::new()), |id| schemas().normalize(id, value))
}

/// Validates and prunes a value of a kind, and returns the unknown fields.
pub fn normalize(kind: &Kind, value: &mut Value) -> Result<Vec<String>, DecodeError> {
    if Extent::of(value).path_bytes > MAX_PATH_BYTES {
        return Err(DecodeError::Type { message: paths_too_long() });
    }
    match (of_kind(&kind.gvk), &kind.custom) {
        (Some(id), _) => schemas().normalize(id, value),
        (None, Some(custom)) => normalize_custom(custom, value),
        (None, None) => Ok(Vec::new()),
    }
}

fn normalize_custom(custom: &Custom, value: &mut Value) -> Result<Vec<String>, DecodeError> {
    let mut errors = Vec::new();
    if let (Some(id), Some(meta)) =
        (schemas().by_name("apimachinery.pkg.apis.meta.v1.ObjectMeta"), value.get_mut("metadata"))
    {
        let unknown = schemas().normalize(id, meta)?;
        errors.extend(unknown.iter().map(|f| f.replacen("field \"", "field \"metadata.", 1)));
    }
    let unknown = structural::prune(&custom.schema, value);
    errors.extend(unknown.iter().map(|path| format!("unknown field \"{path}\"")));
    Ok(errors)
}

/// Applies the schema's static defaults.
///
/// # Errors
/// 413 if the defaults of a CRD make the object too large.
pub fn defaults(row: &Resource, value: &mut Value) -> Result<(), Status> {
    if let Some(custom) = &row.custom {
        let why = "the object is too large once the defaults of its schema are applied; shorten its lists";
        structural::defaults(&custom.schema, value)
            .map_err(|_| Status::failure(Reason::RequestEntityTooLarge, why))?;
    } else if let Some(id) = of_kind(&row.gvk()) {
        schemas().settle_zeros(id, value);
        schemas().apply_defaults(id, value);
    }
    Ok(())
}

/// Rewrites a stored object in its current canonical form, so that only semantic differences count as changes.
pub fn canonicalize(row: &Resource, value: &mut Value) {
    if row.custom.is_none() && defaults(row, value).is_ok() {
        row.strategy.default(value);
    }
}

/// Prunes and defaults an object that an admission plugin has mutated.
///
/// # Errors
/// 500 if the plugin returned an object that is invalid for the type.
pub(crate) fn after_admission(row: &Resource, value: &mut Value) -> Result<(), Status> {
    let unknown = normalize(&row.into(), value)
        .map_err(|e| Status::internal(format!("an admission plugin returned an invalid object: {e}")))?;
    if !unknown.is_empty() {
        tracing::warn!(gvk = %row.gvk(), fields = unknown.join(", "), "admission plugin set unknown fields");
    }
    defaults(row, value)
}
