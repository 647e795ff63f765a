//! One violation, and what tells it apart from another with the same message.
//!
//! The host lets an update pass if the stored object has the same violations. Gatekeeper's templates were not written for
//! that: many give the same message for 5 replicas and for 500, and a set hides a repeated one.

use crate::flow::Selection;
use crate::json;
use anyhow::{Context, Result, bail};
use regorus::Value;
use sha2::{Digest, Sha256};
use std::cell::LazyCell;
use std::collections::BTreeSet;

pub(crate) struct Violation {
    pub(crate) message: String,
    /// A digest of its `details`. If it has none, that of everything that the template reads of the object.
    pub(crate) fingerprint: String,
}

/// Converts the value of the rule `violation`. `input` is what the template reads.
pub(crate) fn list(violations: &Value, input: &Selection, object: &Value) -> Result<Vec<Violation>> {
    let violations: Vec<_> = match violations {
        Value::Undefined => Vec::new(),
        Value::Set(items) => items.iter().collect(),
        // In Rego v1, `violation[x] if …` defines an object.
        Value::Object(fields) => fields.keys().filter(|key| violations[*key] != Value::Bool(false)).collect(),
        _ => bail!("`violation` must be a set"),
    };

    let mut distinct = BTreeSet::new();
    for violation in violations {
        let message =
            json::string(&violation["msg"]).context("a violation must have the string field `msg`")?;
        distinct.insert((&violation["details"], message));
    }

    let of_object = LazyCell::new(|| digest(&read_parts(input, &["review", "object"], &as_written(object))));
    let convert = |(details, message): (&Value, &str)| Violation {
        message: message.to_owned(),
        fingerprint: if is_empty(details) { (*of_object).clone() } else { digest(details) },
    };
    Ok(distinct.into_iter().map(convert).collect())
}

/// Removes the fields that the API server changes in every update.
fn as_written(object: &Value) -> Value {
    let mut metadata = object["metadata"].clone();
    let mut object = object.clone();
    if let (Ok(fields), Ok(members)) = (metadata.as_object_mut(), object.as_object_mut()) {
        for name in ["generation", "managedFields", "resourceVersion"] {
            fields.remove(&name.into());
        }
        members.insert("metadata".into(), metadata);
    }
    object
}

fn is_empty(details: &Value) -> bool {
    details.as_object().map_or(true, |fields| fields.is_empty())
}

fn digest(value: &Value) -> String {
    format!("{:x}", Sha256::digest(value.to_string()))
}

/// Returns a value that changes whenever a selected part of `value` does. `value` is at `path` below the selection.
fn read_parts(selection: &Selection, path: &[&str], value: &Value) -> Value {
    if selection.is_whole {
        return value.clone();
    }
    if let [key, rest @ ..] = path {
        let below = selection.fields.get(*key).into_iter().chain(selection.items.as_deref());
        return Vec::from_iter(below.map(|selection| read_parts(selection, rest, value))).into();
    }

    let entries: Vec<(Value, &Value)> = match value {
        Value::Object(fields) => fields.iter_sorted().map(|(key, field)| (key.clone(), field)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(index, item)| (index.into(), item)).collect(),
        scalar => return scalar.clone(),
    };

    let mut parts = vec![matches!(value, Value::Array(_)).into()];
    for (key, entry) in entries {
        let named = json::string(&key).and_then(|name| selection.fields.get(name));
        for selection in named.into_iter().chain(selection.items.as_deref()) {
            parts.extend([key.clone(), read_parts(selection, &[], entry)]);
        }
    }
    parts.into()
}
