//! Formats objects for the audit log as single-line JSON.

use bytes::Bytes;
use orlop_admission::offload::offload_in_place;
use orlop_admission::schema;
use orlop_apimachinery::schema::protobuf;
use orlop_rest::decode::Format;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// The fields that identify an object.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Names {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) resource_version: String,
}

#[derive(Deserialize)]
struct Named {
    metadata: Names,
}

impl Names {
    /// Returns empty names if the object is malformed.
    pub(super) fn read(json: &[u8]) -> Self {
        serde_json::from_slice::<Named>(json).map(|named| named.metadata).unwrap_or_default()
    }
}

/// Converts a body to JSON. Returns `None` if it cannot be parsed.
pub(super) fn json(format: Format, body: &Bytes) -> Option<Bytes> {
    let value = match format {
        Format::Json => return Some(body.clone()),
        Format::Yaml => offload_in_place(body.len(), || orlop_yaml::from_slice::<Value>(body).ok())?,
        Format::Protobuf => offload_in_place(body.len(), || {
            let envelope = protobuf::envelope(body).ok()?;
            let mut value = schema::decode_protobuf(&envelope.gvk, envelope.raw).ok()?.value;
            let fields = value.as_object_mut()?;
            fields.insert("apiVersion".to_owned(), envelope.gvk.api_version().into());
            fields.insert("kind".to_owned(), envelope.gvk.kind.to_string().into());
            Some(value)
        })?,
    };
    Some(value.to_string().into())
}

/// Converts a patch to JSON. An apply patch may be YAML.
pub(super) fn patch(body: &Bytes) -> Option<Bytes> {
    let is_json = serde_json::from_slice::<IgnoredAny>(body).is_ok();
    json(if is_json { Format::Json } else { Format::Yaml }, body)
}

/// Formats JSON on one line, without `managedFields` if `omits` is set.
pub(super) fn line(json: &[u8], omits: bool) -> Option<String> {
    offload_in_place(json.len(), || {
        if !omits && !json.contains(&b'\n') {
            serde_json::from_slice::<IgnoredAny>(json).ok()?;
            return String::from_utf8(json.trim_ascii().to_vec()).ok();
        }
        let mut value: Value = serde_json::from_slice(json).ok()?;
        if omits {
            without_managed_fields(&mut value);
        }
        serde_json::to_string(&value).ok()
    })
}

/// The fields of a TokenReview or a TokenRequest that are logged. Any other may hold a token, also a misspelled one.
const TOKEN_FREE: [(&str, &[&str]); 2] = [
    ("spec", &["audiences", "boundObjectRef", "expirationSeconds"]),
    ("status", &["audiences", "authenticated", "error", "expirationTimestamp", "user"]),
];

/// Formats a TokenReview or a TokenRequest on one line, without its token.
pub(super) fn without_token(json: &[u8]) -> Option<String> {
    offload_in_place(json.len(), || {
        let Value::Object(mut object) = serde_json::from_slice(json).ok()? else { return None };
        object.retain(|key, part| match (TOKEN_FREE.iter().find(|(name, _)| name == key), part) {
            (Some((_, kept)), Value::Object(fields)) => {
                fields.retain(|field, _| kept.contains(&field.as_str()));
                true
            }
            _ => matches!(key.as_str(), "apiVersion" | "kind"),
        });
        serde_json::to_string(&object).ok()
    })
}

/// Removes `managedFields` from an object, the items of a list, or the rows of a table.
fn without_managed_fields(value: &mut Value) {
    if let Some(Value::Object(meta)) = value.get_mut("metadata") {
        meta.remove("managedFields");
    }
    if let Some(Value::Array(items)) = value.get_mut("items") {
        items.iter_mut().for_each(without_managed_fields);
    }
    if let Some(Value::Array(rows)) = value.get_mut("rows") {
        rows.iter_mut().filter_map(|row| row.get_mut("object")).for_each(without_managed_fields);
    }
}

/// Returns the `responseStatus` for a response that is a `Status`.
pub(super) fn response_status(status: &[u8]) -> Option<Value> {
    let mut status: Value = serde_json::from_slice(status).ok()?;
    let fields = status.as_object_mut()?;
    fields.retain(|key, _| matches!(key.as_str(), "status" | "message" | "reason" | "details" | "code"));
    fields.insert("metadata".to_owned(), json!({}));
    Some(status)
}
