//! The body of a patch, and its preconditions.

use crate::api::{ApiError, PatchType};
use bytes::Bytes;
use orlop_apimachinery::Status;
use serde::Serialize;
use serde_json::{Value, json};

/// A change to an object.
#[derive(Clone, Debug)]
pub struct Patch {
    pub(super) kind: PatchType,
    body: Value,
}

impl Patch {
    /// A JSON merge patch: objects are merged, lists are replaced, and `null` removes a field.
    #[must_use]
    pub const fn merge(body: Value) -> Self {
        Self { kind: PatchType::Merge, body }
    }

    /// A strategic merge patch, which merges lists by their keys. Custom resources do not support it.
    #[must_use]
    pub const fn strategic(body: Value) -> Self {
        Self { kind: PatchType::StrategicMerge, body }
    }

    /// A JSON patch, which is a list of operations.
    #[must_use]
    pub const fn json(operations: Value) -> Self {
        Self { kind: PatchType::Json, body: operations }
    }

    /// Makes the write fail with a conflict if the object no longer has this resourceVersion.
    #[must_use]
    pub fn if_unchanged(self, resource_version: impl ToString) -> Self {
        self.require("resourceVersion", resource_version.to_string())
    }

    /// Makes the write fail if another object has taken the name.
    #[must_use]
    pub fn if_uid(self, uid: &str) -> Self {
        self.require("uid", uid.to_owned())
    }

    /// The server compares these fields of the patched object with the stored ones.
    fn require(mut self, field: &str, value: String) -> Self {
        match &mut self.body {
            Value::Array(operations) => {
                operations.push(json!({"op": "add", "path": format!("/metadata/{field}"), "value": value}));
            }
            Value::Object(fields) => {
                let metadata = fields.entry("metadata").or_insert_with(|| json!({}));
                if let Some(metadata) = metadata.as_object_mut() {
                    metadata.insert(field.to_owned(), value.into());
                }
            }
            // The server refuses such a patch.
            _ => {}
        }
        self
    }

    pub(super) fn body(&self) -> Bytes {
        self.body.to_string().into()
    }
}

pub(super) fn encode(body: &impl Serialize) -> Result<Bytes, ApiError> {
    let encoded = serde_json::to_vec(body);
    Ok(encoded.map_err(|error| Status::bad_request(format!("cannot encode the request: {error}")))?.into())
}
