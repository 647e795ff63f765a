//! The in-memory form of an API object: canonical JSON bytes, plus frequently used metadata that is parsed once.
//!
//! An object is immutable and shared as `Arc<Object>`, with one copy per process. The body is parsed on demand and not
//! cached. Callers never borrow the JSON, so it can be [compressed](Object::pack) while the object is shared.

use crate::edits::Edits;
use crate::raw;
use bytes::{Buf, Bytes};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Immutable API object.
#[derive(Debug)]
pub struct Object {
    text: Mutex<Text>,
    meta: ObjectMeta,
    parts: OnceLock<Parts>,
    /// How Go's encoding differs from the text.
    pub(crate) go_edits: OnceLock<Edits>,
}

#[derive(Debug)]
enum Text {
    Plain(Bytes),
    Packed(Box<dyn Packed>, Option<Box<Excerpt>>),
}

/// The last result of [`Object::excerpt`].
#[derive(Debug)]
struct Excerpt {
    id: u64,
    text: Bytes,
}

/// A longer excerpt is not kept, because it would undo much of the compression.
const MAX_EXCERPT: usize = 1024;

/// An object's JSON in compressed form.
pub trait Packed: std::fmt::Debug + Send + Sync {
    /// Returns exactly the original JSON.
    fn unpack(&self) -> Bytes;

    /// Returns the length of the original JSON.
    fn size(&self) -> usize;
}

impl Clone for Object {
    fn clone(&self) -> Self {
        Self::from_parts(self.bytes(), self.meta.clone())
    }
}

/// Frequently read top-level fields, in the order in which they appear.
const PARTS: [&str; 3] = ["metadata", "spec", "status"];

/// The byte ranges of the values of [`PARTS`] in the JSON. The range of an absent field is empty.
type Parts = [Range<u32>; PARTS.len()];

fn find_parts(text: &[u8]) -> Parts {
    let mut parts = Parts::default();
    let mut members = raw::members(text);
    while let Some((key, value)) = members.next() {
        let end = members.end();
        if let Some(at) = PARTS.iter().position(|part| part.as_bytes() == key)
            && let (Some(part), Ok(start), Ok(end)) =
                (parts.get_mut(at), (end - value.len()).try_into(), end.try_into())
        {
            *part = start..end;
        }
    }
    parts
}

/// The nesting that the API server accepts.
const MAX_LEVELS: usize = 100;

/// Parses the outer levels of JSON that serde_json rejects as a whole. Whatever cannot be parsed becomes a string.
fn parse_levels(text: &[u8], levels: usize) -> Value {
    let as_string = || String::from_utf8_lossy(text).into();
    match text.first() {
        Some(b'{' | b'[') if levels == 0 => as_string(),
        Some(b'[') => raw::items(text).map(|item| parse_levels(item, levels - 1)).collect(),
        Some(b'{') => {
            let mut members = serde_json::Map::new();
            let read = raw::Reader::document(text, |key, reader| {
                members.insert(key.to_owned(), parse_levels(reader.text()?.as_bytes(), levels - 1));
                Ok(())
            });
            if read.is_ok() { members.into() } else { as_string() }
        }
        _ => serde_json::from_slice(text).unwrap_or_else(|_| as_string()),
    }
}

/// The parsed part of `metadata`. To read other fields, decode the object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectMeta {
    /// Empty only in a body that uses `generateName` and is not stored yet.
    pub name: Box<str>,
    /// Empty for cluster-scoped objects.
    pub namespace: Box<str>,
    /// Set by the API server at creation; never reused.
    pub uid: Box<str>,
    /// Store revision of the last write; 0 if the object was never stored.
    pub resource_version: u64,
    /// Incremented when the spec changes; 0 for types without one.
    pub generation: i64,
    /// Sorted by key.
    pub labels: Vec<(Box<str>, Box<str>)>,
    /// In the order of the object.
    pub owner_references: Vec<OwnerReference>,
    /// In the order of the object.
    pub finalizers: Vec<Box<str>>,
    /// RFC 3339, as stored; `None` while the object is not being deleted.
    pub deletion_timestamp: Option<Box<str>>,
    /// RFC 3339, as stored; empty if the object was never stored.
    pub creation_timestamp: Box<str>,
}

/// `metadata.ownerReferences[]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OwnerReference {
    /// `apps/v1`
    pub api_version: Box<str>,
    /// `ReplicaSet`
    pub kind: Box<str>,
    /// Name of the owner, in the same namespace or cluster-scoped.
    pub name: Box<str>,
    /// Uid of the owner.
    pub uid: Box<str>,
    /// At most one owner is the managing controller.
    pub controller: bool,
    /// With foreground deletion the owner waits for this dependent.
    pub block_owner_deletion: bool,
}

/// The reason bytes cannot be parsed as an API object.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    /// The input is invalid JSON, or its `metadata` is malformed. Not retryable.
    #[error("the body is not a valid API object")]
    Malformed(#[source] serde_json::Error),
}

#[derive(Deserialize)]
struct Head {
    #[serde(default)]
    metadata: MetaHead,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct MetaHead {
    name: Box<str>,
    namespace: Box<str>,
    uid: Box<str>,
    resource_version: Box<str>,
    generation: i64,
    labels: Option<std::collections::BTreeMap<Box<str>, Box<str>>>,
    owner_references: Option<Vec<OwnerReference>>,
    finalizers: Option<Vec<Box<str>>>,
    deletion_timestamp: Option<Box<str>>,
    creation_timestamp: Option<Box<str>>,
}

impl From<MetaHead> for ObjectMeta {
    fn from(m: MetaHead) -> Self {
        Self {
            name: m.name,
            namespace: m.namespace,
            uid: m.uid,
            resource_version: m.resource_version.parse().unwrap_or(0),
            generation: m.generation,
            labels: m.labels.unwrap_or_default().into_iter().collect(),
            owner_references: m.owner_references.unwrap_or_default(),
            finalizers: m.finalizers.unwrap_or_default(),
            deletion_timestamp: m.deletion_timestamp,
            creation_timestamp: m.creation_timestamp.unwrap_or_default(),
        }
    }
}

impl ObjectMeta {
    /// Reads the metadata of a parsed object, like [`Object::from_json`] does for bytes.
    ///
    /// # Errors
    /// [`ObjectError::Malformed`] if a field of `metadata` has the wrong type.
    pub fn from_value(object: &Value) -> Result<Self, ObjectError> {
        let head = Head::deserialize(object).map_err(ObjectError::Malformed)?;
        Ok(head.metadata.into())
    }
}

impl Object {
    /// Parses the metadata of `bytes` and keeps the bytes unchanged.
    ///
    /// # Errors
    /// [`ObjectError::Malformed`] if the JSON is invalid or a field of `metadata` has the wrong type.
    pub fn from_json(bytes: Bytes) -> Result<Self, ObjectError> {
        let head: Head = serde_json::from_slice(&bytes).map_err(ObjectError::Malformed)?;
        Ok(Self::from_parts(bytes, head.metadata.into()))
    }

    /// Builds an object from canonical JSON and its metadata, without checking that they agree.
    #[must_use]
    pub const fn from_parts(bytes: Bytes, meta: ObjectMeta) -> Self {
        Self { text: Mutex::new(Text::Plain(bytes)), meta, parts: OnceLock::new(), go_edits: OnceLock::new() }
    }

    /// Serializes `value` canonically (with sorted keys) and parses its metadata.
    ///
    /// # Errors
    /// [`ObjectError::Malformed`] if a field of `metadata` has the wrong type.
    pub fn from_value(value: &Value) -> Result<Self, ObjectError> {
        let bytes = serde_json::to_vec(value).map_err(ObjectError::Malformed)?;
        Self::from_json(Bytes::from(bytes))
    }

    /// The canonical JSON, with `apiVersion`, `kind` and `metadata.resourceVersion`.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        match &*self.text() {
            Text::Plain(bytes) => bytes.clone(),
            Text::Packed(packed, _) => packed.unpack(),
        }
    }

    fn text(&self) -> MutexGuard<'_, Text> {
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The length of [`Self::bytes`].
    #[must_use]
    pub fn size(&self) -> usize {
        match &*self.text() {
            Text::Plain(bytes) => bytes.len(),
            Text::Packed(packed, _) => packed.size(),
        }
    }

    /// Replaces the JSON with its compressed form, for all holders of the object.
    pub fn pack(&self, packed: Box<dyn Packed>) {
        *self.text() = Text::Packed(packed, None);
    }

    /// Returns whether the object is compressed, in which case [`Self::bytes`] allocates.
    #[must_use]
    pub fn is_packed(&self) -> bool {
        matches!(*self.text(), Text::Packed(..))
    }

    /// Returns the result of `extract`, which must depend only on this object and `id`. A compressed object keeps the
    /// last result if it is short, so that it need not be decompressed again.
    pub fn excerpt(&self, id: u64, extract: impl FnOnce() -> Vec<u8>) -> Bytes {
        if let Text::Packed(_, Some(excerpt)) = &*self.text()
            && excerpt.id == id
        {
            return excerpt.text.clone();
        }
        let text = extract();
        if text.len() <= MAX_EXCERPT
            && let Text::Packed(_, excerpt) = &mut *self.text()
        {
            *excerpt = Some(Box::new(Excerpt { id, text: Bytes::copy_from_slice(&text) }));
        }
        text.into()
    }

    /// Returns the raw JSON of a top-level field, or `None` if it is absent.
    #[must_use]
    pub fn part(&self, name: &str) -> Option<Bytes> {
        self.find(name, std::iter::empty())
    }

    /// Like [`Self::part`], for a field at a dotted path.
    #[must_use]
    pub fn written(&self, path: &str) -> Option<Bytes> {
        let mut names = path.split('.');
        self.find(names.next()?, names)
    }

    /// Parses only the field at a dotted path. Like [`Self::to_value`], it loses nothing: the result is `null` only if
    /// the field is absent or `null`.
    #[must_use]
    pub fn value_at(&self, path: &str) -> Value {
        let Some(text) = self.written(path) else { return Value::Null };
        serde_json::from_slice(&text).unwrap_or_else(|_| parse_levels(&text, MAX_LEVELS))
    }

    fn find<'n>(&self, part: &str, mut below: impl Iterator<Item = &'n str>) -> Option<Bytes> {
        let mut text = self.bytes();
        let found = below.try_fold(self.part_in(&text, part)?, raw::member)?;
        let (start, length) = (found.as_ptr().addr() - text.as_ptr().addr(), found.len());
        text.advance(start);
        text.truncate(length);
        Some(text)
    }

    /// Like [`Self::part`], for callers that already hold [`Self::bytes`] as `text` and read several fields.
    #[must_use]
    pub fn part_in<'t>(&self, text: &'t [u8], name: &str) -> Option<&'t [u8]> {
        let Some(at) = PARTS.iter().position(|part| *part == name) else {
            return raw::member(text, name);
        };
        let place = self.parts.get_or_init(|| find_parts(&self.bytes())).get(at)?;
        text.get(place.start as usize..place.end as usize).filter(|value| !value.is_empty())
    }

    /// The parsed metadata.
    #[must_use]
    pub fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    /// `metadata.name`
    #[must_use]
    pub fn name(&self) -> &str {
        &self.meta.name
    }

    /// `metadata.namespace`, empty for cluster-scoped objects.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.meta.namespace
    }

    /// `metadata.uid`
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.meta.uid
    }

    /// The value of one label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        let at = self.meta.labels.binary_search_by(|(k, _)| k.as_ref().cmp(key)).ok()?;
        self.meta.labels.get(at).map(|(_, v)| v.as_ref())
    }

    /// The value of one annotation. Unlike labels, annotations are read from the text.
    #[must_use]
    pub fn annotation(&self, key: &str) -> Option<String> {
        serde_json::from_slice(&self.find("metadata", ["annotations", key].into_iter())?).ok()
    }

    /// The owner reference with `controller: true`.
    #[must_use]
    pub fn controller_ref(&self) -> Option<&OwnerReference> {
        self.meta.owner_references.iter().find(|r| r.controller)
    }

    /// Whether deletion has begun.
    #[must_use]
    pub fn is_being_deleted(&self) -> bool {
        self.meta.deletion_timestamp.is_some()
    }

    /// Parses the whole object. The result is not cached.
    ///
    /// Version 0.1.0 could store `managedFields` nested deeper than the parser allows. Such objects lose that field.
    /// Any other value that is nested too deeply becomes a string of its JSON, so the rest of the object is intact.
    #[must_use]
    pub fn to_value(&self) -> Value {
        let unmanaged = || serde_json::from_slice(&self.without_managed_fields()?).ok();
        let text = self.bytes();
        serde_json::from_slice(&text)
            .ok()
            .or_else(unmanaged)
            .unwrap_or_else(|| parse_levels(&text, MAX_LEVELS))
    }

    /// Parses the object without `metadata.managedFields`, which is often more than half of it and rarely needed. The
    /// result is not cached.
    #[must_use]
    pub fn to_unmanaged_value(&self) -> Value {
        let text = self.without_managed_fields();
        text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_else(|| self.to_value())
    }

    /// Returns [`Self::bytes`] without `metadata.managedFields`.
    #[must_use]
    pub fn unmanaged_bytes(&self) -> Bytes {
        self.without_managed_fields().map_or_else(|| self.bytes(), Bytes::from)
    }

    /// Returns `None` if the object has no `managedFields`, or if no field precedes them.
    fn without_managed_fields(&self) -> Option<Vec<u8>> {
        let text = self.bytes();
        let metadata = self.part_in(&text, "metadata")?;
        let mut members = raw::members(metadata);
        let (key, value) = members.find(|(key, _)| *key == b"managedFields")?;
        let behind = self.parts.get()?.first()?.start as usize + members.end();
        let before = behind - value.len() - key.len() - ",\"\":".len();
        let (before, behind) = (text.get(..before)?, text.get(behind..)?);
        (text.get(before.len()) == Some(&b',')).then(|| [before, behind].concat())
    }

    /// Parses the object as `T`. The result is not cached.
    ///
    /// # Errors
    /// Returns serde's error if the object does not match `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(&self.bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn managed_fields_are_omitted_at_any_position() {
        let metadata = [
            json!({ "labels": { "a": "b" }, "managedFields": [{ "fieldsV1": { "f:a": {} } }], "name": "p" }),
            json!({ "labels": { "a": "b" }, "managedFields": [], "name": "p" }),
            json!({ "labels": { "a": "b" }, "name": "p" }),
            json!({ "labels": { "a": "b" }, "managedFields": null }),
            json!({}),
        ];
        for metadata in metadata {
            let mut pod = json!({ "kind": "Pod", "metadata": metadata, "spec": { "managedFields": 1 } });
            let object = Object::from_value(&pod).unwrap();
            pod["metadata"].as_object_mut().unwrap().remove("managedFields");
            assert_eq!(object.to_unmanaged_value(), pod);
        }
        let alone = json!({ "metadata": { "managedFields": [] } });
        assert_eq!(Object::from_value(&alone).unwrap().to_unmanaged_value(), alone);
        assert_eq!(Object::from_value(&json!({})).unwrap().to_unmanaged_value(), json!({}));
    }

    #[test]
    fn a_value_that_is_too_deep_does_not_hide_the_object() {
        let nested = |levels| format!("{}7{}", "[".repeat(levels), "]".repeat(levels));
        let text = format!(r#"{{"deep":{},"metadata":{{"name":"a"}},"spec":{{"on":true}}}}"#, nested(599));
        let value = Object::from_json(text.into()).unwrap().to_unmanaged_value();

        assert_eq!(value["metadata"]["name"], "a");
        assert_eq!(value["spec"]["on"], true);
        assert_eq!(value["deep"].pointer(&"/0".repeat(99)), Some(&json!(nested(500))));
    }

    #[test]
    fn a_value_that_is_too_deep_does_not_hide_its_siblings() {
        let deep = format!("{}7{}", "[".repeat(599), "]".repeat(599));
        let text = format!(r#"{{"metadata":{{"name":"a"}},"spec":{{"deep":{deep},"on":true}}}}"#);
        let object = Object::from_json(text.into()).unwrap();

        assert_eq!(object.value_at("spec")["on"], true);
        assert_eq!(object.value_at("spec.on"), true);
        assert_eq!(object.value_at("status"), Value::Null);
    }
}
