//! Maintains `metadata.managedFields`, the record of which manager set which field, on every write.
//!
//! Source: `k8s.io/apimachinery/pkg/util/managedfields` and `sigs.k8s.io/structured-merge-diff`. Objects are not
//! converted to an entry's version, because each served type has one version, or versions with the same fields.

use serde_json::{Map, Value};
use std::sync::LazyLock;

pub mod associative;
pub mod compare;
pub mod field_set;
pub mod typed;
mod update;

pub use compare::{Comparison, compare};
pub use field_set::{FieldSet, PathElement};
pub use update::track_update;

/// Maximum number of update managers. Older ones are merged into `ancient-changes`.
const MAX_UPDATE_MANAGERS: usize = 10;
const ANCIENT: &str = "ancient-changes";

/// The manager, endpoint and time of a write.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// `fieldManager`, or the first part of the user agent.
    pub manager: &'a str,
    /// `status`, `scale` …; empty for the object itself.
    pub subresource: &'a str,
    /// The API version of the object in the request, such as `apps/v1`.
    pub api_version: &'a str,
    /// RFC 3339 with seconds.
    pub now: &'a str,
}

/// The reason `managedFields` cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManagedFieldsError {
    /// `fieldsV1`, or a path in it, is malformed. Returned as 400 if the client sent the entries.
    #[error("error decoding managed fields: {0}")]
    Malformed(String),
}

/// One entry of `managedFields`.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Name of the manager.
    pub manager: String,
    /// Whether the operation is `Apply` rather than `Update`.
    pub applies: bool,
    /// `apps/v1`
    pub api_version: String,
    /// Empty for the object itself.
    pub subresource: String,
    /// RFC 3339; empty if unset.
    pub time: String,
    /// The fields that the manager owns.
    pub fields: FieldSet,
}

/// All entries of an object.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Managed {
    /// In no particular order until encoded.
    pub entries: Vec<Entry>,
}

impl Entry {
    fn to_value(&self) -> Value {
        let mut value = Map::new();
        value.insert("manager".into(), self.manager.as_str().into());
        value.insert("operation".into(), if self.applies { "Apply" } else { "Update" }.into());
        value.insert("apiVersion".into(), self.api_version.as_str().into());
        if !self.time.is_empty() {
            value.insert("time".into(), self.time.as_str().into());
        }
        value.insert("fieldsType".into(), "FieldsV1".into());
        value.insert("fieldsV1".into(), self.fields.to_value());
        if !self.subresource.is_empty() {
            value.insert("subresource".into(), self.subresource.as_str().into());
        }
        Value::Object(value)
    }

    fn is(&self, writer: &Writer<'_>, applies: bool) -> bool {
        self.manager == writer.manager
            && self.applies == applies
            && self.subresource == writer.subresource
            && (applies || self.api_version == writer.api_version)
    }
}

impl Managed {
    /// Reads the entries of an object.
    ///
    /// # Errors
    /// [`ManagedFieldsError::Malformed`]
    pub fn decode(object: &Value) -> Result<Self, ManagedFieldsError> {
        let list = object.get("metadata").and_then(|m| m.get("managedFields")).and_then(Value::as_array);
        let mut entries: Vec<Entry> = Vec::new();
        for entry in list.into_iter().flatten() {
            let text = |name: &str| entry.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
            let applies = match text("operation").as_str() {
                "Apply" => true,
                "Update" => false,
                other => {
                    return Err(ManagedFieldsError::Malformed(format!("invalid operation: {other:?}")));
                }
            };
            let fields = match entry.get("fieldsV1") {
                Some(fields) => FieldSet::from_value(fields)?,
                None => FieldSet::default(),
            };
            let entry = Entry {
                manager: text("manager"),
                applies,
                api_version: text("apiVersion"),
                subresource: text("subresource"),
                time: text("time"),
                fields,
            };
            entries.push(entry);
        }
        Ok(Self { entries })
    }

    /// Writes the entries into an object, or removes the field if there are none.
    pub fn encode(mut self, object: &mut Value) {
        self.entries.retain(|e| !e.fields.is_empty());
        self.cap();
        set_entries(object, self.entries.iter().map(Entry::to_value).collect());
    }

    /// Merges the oldest update managers if there are too many.
    fn cap(&mut self) {
        let count = self.entries.iter().filter(|e| !e.applies).count();
        if count <= MAX_UPDATE_MANAGERS {
            return;
        }
        let (mut updates, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.entries).into_iter().partition(|e| !e.applies);
        updates.sort_by(|a, b| (&a.time, &a.manager).cmp(&(&b.time, &b.manager)));
        self.entries = rest;
        let mut excess = count - MAX_UPDATE_MANAGERS + 1;
        for entry in updates {
            let bucket = self.entries.iter_mut().find(|e| {
                e.manager == ANCIENT
                    && !e.applies
                    && e.api_version == entry.api_version
                    && e.subresource == entry.subresource
            });
            match bucket {
                Some(bucket) if excess > 0 => {
                    excess -= 1;
                    bucket.fields.extend(&entry.fields);
                    bucket.time = bucket.time.clone().max(entry.time);
                }
                None if excess > 0 => {
                    excess -= 1;
                    self.entries.push(Entry { manager: ANCIENT.to_owned(), ..entry });
                }
                _ => self.entries.push(entry),
            }
        }
    }

    /// Removes the changed fields from the managers' sets, and drops managers that own nothing.
    pub(crate) fn release(&mut self, comparison: &Comparison, keep: Option<usize>) {
        for (at, entry) in self.entries.iter_mut().enumerate() {
            if keep != Some(at) {
                for gone in [&comparison.modified, &comparison.added, &comparison.removed] {
                    entry.fields.subtract(gone, false);
                }
            }
        }
    }

    pub(crate) fn position(&self, writer: &Writer<'_>, applies: bool) -> Option<usize> {
        self.entries.iter().position(|e| e.is(writer, applies))
    }
}

/// The values by which encoded entries are sorted.
fn sort_key(entry: &Value) -> [&str; 5] {
    ["operation", "time", "manager", "apiVersion", "subresource"]
        .map(|name| entry[name].as_str().unwrap_or_default())
}

/// Writes encoded entries into an object, or removes the field if there are none.
fn set_entries(object: &mut Value, mut entries: Vec<Value>) {
    entries.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        if entries.is_empty() {
            metadata.remove("managedFields");
        } else {
            metadata.insert("managedFields".into(), entries.into());
        }
    }
}

/// Paths that are never recorded for any manager.
pub(crate) static STRIPPED: LazyLock<FieldSet> = LazyLock::new(|| {
    let mut set = FieldSet::default();
    for path in [&["apiVersion"][..], &["kind"], &["metadata"]] {
        set.insert_fields(path);
    }
    for field in [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    ] {
        set.insert_fields(&["metadata", field]);
    }
    set
});

/// A copy without `metadata.managedFields`.
pub(crate) fn without_managed(object: &Value) -> Value {
    let Some(members) = object.as_object() else { return object.clone() };

    let copy = |key: &str, value: &Value| match value {
        Value::Object(metadata) if key == "metadata" => {
            let kept = metadata.iter().filter(|(key, _)| *key != "managedFields");
            kept.map(|(key, value)| (key, value.clone())).collect()
        }
        _ => value.clone(),
    };
    members.iter().map(|(key, value)| (key, copy(key, value))).collect()
}
