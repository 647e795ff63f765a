//! Reads the lists in an object's metadata that the host edits. A merge patch replaces a list, so it is written back whole.

use crate::apply::failure;
use crate::plan::{Failure, Op};
use orlop_apimachinery::{ErrorChain, Object, Status};
use orlop_client::ApiError;
use orlop_types::meta::v1::OwnerReference;
use orlop_types::nullable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// An item of `metadata.managedFields`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ManagedEntry {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) manager: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) operation: Option<Operation>,
    /// Empty for the object itself.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub(super) subresource: String,
    #[serde(rename = "fieldsV1", skip_serializing_if = "Value::is_null")]
    pub(super) fields: Value,
    #[serde(flatten)]
    others: Map<String, Value>,
}

orlop_types::string_enum! {
    /// How a manager has written its fields.
    pub(super) enum Operation {
        Apply,
        Update,
    }
}

/// A list does not have the type that the API server guarantees. The write that depends on it is not made.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {path} of {name}")]
pub(super) struct Unreadable {
    path: &'static str,
    name: String,
    #[source]
    source: serde_json::Error,
}

impl From<Unreadable> for ApiError {
    fn from(error: Unreadable) -> Self {
        Status::internal(ErrorChain(&error).to_string()).into()
    }
}

impl From<Unreadable> for Failure {
    fn from(error: Unreadable) -> Self {
        failure(Op::Patch, "children", &error.into())
    }
}

pub(super) fn managed_entries(object: &Object) -> Result<Vec<ManagedEntry>, Unreadable> {
    read(object, "metadata.managedFields")
}

/// Returns the `fieldsV1` that a manager has in the object itself, or `null`.
pub(super) fn fields_of_manager(entries: &[ManagedEntry], manager: &str) -> Value {
    let own = entries.iter().find(|entry| entry.manager == manager && entry.subresource.is_empty());
    own.map_or(Value::Null, |entry| entry.fields.clone())
}

/// Returns the owner references that `keep` selects. Unlike those in `Object::meta`, they tell absent from `false`.
pub(super) fn owner_references(
    object: &Object,
    keep: impl FnMut(&OwnerReference) -> bool,
) -> Result<Vec<OwnerReference>, Unreadable> {
    let mut references = read(object, "metadata.ownerReferences")?;
    references.retain(keep);
    Ok(references)
}

/// The detour through `value_at` reads `managedFields` that are too deep for the parser.
fn read<T: DeserializeOwned>(object: &Object, path: &'static str) -> Result<Vec<T>, Unreadable> {
    nullable(object.value_at(path)).map_err(|source| Unreadable {
        path,
        name: object.name().to_owned(),
        source,
    })
}
