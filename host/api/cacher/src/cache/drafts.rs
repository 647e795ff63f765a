//! Objects that are being written to the store.
//!
//! The writer has already parsed the object, and the store's watch returns the same bytes. The writer therefore
//! registers a draft, so that neither it nor the pump parses the object again.
//!
//! Invariant: a draft is used for an event only if the key and the bytes are equal. Any other event is parsed.

use super::{Entry, FieldValues};
use crate::storage::{self, StorageError};
use bytes::Bytes;
use orlop_apimachinery::{Object, ObjectMeta};
use orlop_registry::SelectableField;
use orlop_store::KeyValue;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

/// An object in its stored form, with everything that is known about it except its revision.
pub struct Draft {
    value: Bytes,
    meta: ObjectMeta,
    fields: Option<FieldValues>,
    made: OnceLock<Arc<Entry>>,
}

impl Draft {
    /// Creates a draft from an object in its stored form. Pass the cacher's selectable fields as `declared` if they
    /// cannot change before the write is observed.
    pub fn new(object: &Value, declared: Option<&[SelectableField]>) -> Result<Self, StorageError> {
        Ok(Self {
            value: storage::encode(object)?,
            meta: ObjectMeta::from_value(object).map_err(StorageError::Object)?,
            fields: declared.map(|declared| FieldValues::of(declared, object)),
            made: OnceLock::new(),
        })
    }

    /// Creates a draft of an existing object with a new body, in canonical JSON without resourceVersion. Its
    /// [`ObjectMeta`] is unchanged, and so are all selectable fields except `changed`.
    pub fn rewritten(
        before: &Entry,
        json: &[u8],
        declared: &[SelectableField],
        changed: &[(&str, &str)],
    ) -> Result<Self, StorageError> {
        let fields = declared.iter().enumerate().map(|(index, field)| {
            let new = changed.iter().find(|(name, _)| *name == field.name);
            new.map_or_else(|| before.fields(declared).get(index), |(_, new)| new)
        });
        Ok(Self {
            value: storage::encode_json(json)?,
            meta: before.object().meta().clone(),
            fields: Some(fields.collect()),
            made: OnceLock::new(),
        })
    }

    /// Adds labels, which the body must already contain.
    pub fn labelled(mut self, labels: &Labels) -> Self {
        merge(&mut self.meta.labels, labels);
        self
    }

    /// Creates a draft from already parsed parts.
    pub const fn from_parts(value: Bytes, meta: ObjectMeta, fields: FieldValues) -> Self {
        Self { value, meta, fields: Some(fields), made: OnceLock::new() }
    }

    /// The value to store.
    pub fn value(&self) -> &Bytes {
        &self.value
    }

    pub const fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    /// Whether deletion has begun.
    pub const fn is_being_deleted(&self) -> bool {
        self.meta.deletion_timestamp.is_some()
    }

    /// Returns the entry for the object as stored at `revision`. All callers share one copy.
    pub fn at(&self, revision: u64) -> Result<Arc<Entry>, StorageError> {
        if let Some(made) = self.made.get().filter(|e| e.object().meta().resource_version == revision) {
            return Ok(made.clone());
        }
        let (json, splice) = storage::open(&self.value)?;
        let meta = ObjectMeta { resource_version: revision, ..self.meta.clone() };
        let object = Object::from_parts(storage::splice(&json, splice, revision), meta);
        let entry = Arc::new(Entry::from_parts(object, splice, self.fields.clone()));
        // If another thread created the entry first, both are equivalent.
        Ok(match self.made.set(entry.clone()) {
            Ok(()) => entry,
            Err(entry) => match self.made.get() {
                Some(made) if made.object().meta().resource_version == revision => made.clone(),
                _ => entry,
            },
        })
    }
}

/// The registered drafts, by key.
#[derive(Default)]
pub(super) struct Drafts(Mutex<HashMap<Bytes, Arc<Draft>>>);

/// A registered draft, which is removed when this guard is dropped.
pub struct Announced<'d> {
    drafts: &'d Drafts,
    key: Bytes,
    draft: Arc<Draft>,
}

impl Drafts {
    /// A later draft for the same key replaces an earlier one.
    pub(super) fn announce(&self, key: Bytes, draft: Draft) -> Announced<'_> {
        let draft = Arc::new(draft);
        self.0.lock().insert(key.clone(), draft.clone());
        Announced { drafts: self, key, draft }
    }

    /// Returns the entry for an event that matches a registered draft.
    pub(super) fn entry(&self, kv: &KeyValue) -> Option<Arc<Entry>> {
        let draft = self.0.lock().get(&kv.key).cloned()?;
        if draft.value != kv.value {
            return None;
        }
        draft.at(kv.mod_revision).ok()
    }
}

impl Announced<'_> {
    /// The registered draft.
    pub fn draft(&self) -> &Draft {
        &self.draft
    }
}

impl Drop for Announced<'_> {
    fn drop(&mut self) {
        let mut drafts = self.drafts.0.lock();
        if drafts.get(&self.key).is_some_and(|d| Arc::ptr_eq(d, &self.draft)) {
            drafts.remove(&self.key);
        }
    }
}

/// Labels as `ObjectMeta` has them.
pub type Labels = Vec<(Box<str>, Box<str>)>;

/// Adds labels, replacing existing ones with the same key.
fn merge(labels: &mut Labels, more: &Labels) {
    for (key, value) in more {
        match labels.binary_search_by(|(known, _)| known.cmp(key)) {
            Ok(place) => {
                if let Some(label) = labels.get_mut(place) {
                    label.1.clone_from(value);
                }
            }
            Err(place) => labels.insert(place, (key.clone(), value.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_registry::find;
    use serde_json::json;

    fn pod(node: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "spec": {"nodeName": node}, "status": {"phase": "Pending"},
            "metadata": {"name": "p", "namespace": "d", "uid": "u", "generation": 3, "labels": {"b": "2", "a": "1"},
                "creationTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["x/y"],
                "ownerReferences": [{"apiVersion": "v1", "kind": "K", "name": "o", "uid": "v", "controller": true}]}})
    }

    fn event(value: &Bytes, revision: u64) -> KeyValue {
        let key = Bytes::from_static(b"/registry/pods/d/p");
        KeyValue {
            key,
            value: value.clone(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: 0,
        }
    }

    #[test]
    fn a_draft_equals_the_object_read_from_the_store() {
        let declared = find("", "v1", "pods").unwrap().strategy.selectable_fields();
        let draft = Draft::new(&pod("n"), Some(declared)).unwrap();
        let made = draft.at(7).unwrap();
        let read = Entry::decode(draft.value(), 7).unwrap();
        assert_eq!(made.object().bytes(), read.object().bytes());
        assert_eq!(made.object().meta(), read.object().meta());
        assert_eq!(made.object().meta().resource_version, 7);
        assert_eq!(made.fields(declared), read.fields(declared));
        assert_eq!(made.gone_at(9).bytes(), read.gone_at(9).bytes());
        assert!(Arc::ptr_eq(&made, &draft.at(7).unwrap()));
        assert_eq!(draft.at(8).unwrap().object().meta().resource_version, 8);
    }

    #[test]
    fn a_rewritten_draft_equals_the_object_read_from_the_store() {
        let declared = find("", "v1", "pods").unwrap().strategy.selectable_fields();
        let before = Draft::new(&pod(""), Some(declared)).unwrap().at(7).unwrap();
        let json = pod("n").to_string();
        let draft = Draft::rewritten(&before, json.as_bytes(), declared, &[("spec.nodeName", "n")]).unwrap();
        let (made, read) = (draft.at(9).unwrap(), Entry::decode(draft.value(), 9).unwrap());
        assert_eq!(made.object().bytes(), read.object().bytes());
        assert_eq!(made.object().meta(), read.object().meta());
        assert_eq!(made.fields(declared), read.fields(declared));
    }

    #[test]
    fn only_the_announced_bytes_are_recognised() {
        let drafts = Drafts::default();
        let key = event(&Bytes::new(), 1).key;
        let first = drafts.announce(key.clone(), Draft::new(&pod("a"), None).unwrap());
        let value = first.draft().value().clone();
        let entry = drafts.entry(&event(&value, 5)).unwrap();
        assert!(Arc::ptr_eq(&entry, &first.draft().at(5).unwrap()));
        let second = drafts.announce(key, Draft::new(&pod("b"), None).unwrap());
        assert!(drafts.entry(&event(&value, 5)).is_none(), "another draft of the key stands there");
        drop(first);
        assert!(drafts.entry(&event(second.draft().value(), 6)).is_some());
        let value = second.draft().value().clone();
        drop(second);
        assert!(drafts.entry(&event(&value, 6)).is_none());
    }

    #[test]
    fn labels_stay_sorted() {
        let labels = |texts: &[(&str, &str)]| {
            texts.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect::<Labels>()
        };
        let mut all = labels(&[("a", "1"), ("c", "3")]);
        merge(&mut all, &labels(&[("b", "2"), ("c", "4")]));
        assert_eq!(all, labels(&[("a", "1"), ("b", "2"), ("c", "4")]));
    }
}
