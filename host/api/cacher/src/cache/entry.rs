//! A cached object, and a change to it.

use super::FieldValues;
use super::watcher::EventType;
use crate::storage::{self, StorageError};
use bytes::Bytes;
use orlop_apimachinery::{Object, raw};
use orlop_registry::{Row, SelectableField};
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// One object, with lazily derived data.
#[derive(Debug)]
pub struct Entry {
    object: Arc<Object>,
    splice: u32,
    fields: OnceLock<FieldValues>,
    /// The object in other API versions, if a webhook had to convert it.
    converted: OnceLock<Box<Converted>>,
}

/// Converted objects, each with the resource whose version it has.
type Converted = Mutex<Vec<(Row, Arc<Object>)>>;

impl Entry {
    /// Decodes a stored value.
    pub fn decode(value: &Bytes, revision: u64) -> Result<Self, StorageError> {
        let (object, splice) = storage::decode(value, revision)?;
        Ok(Self::from_parts(object, splice, None))
    }

    /// Creates an entry from the writer's already parsed parts.
    pub(super) fn from_parts(object: Object, splice: u32, fields: Option<FieldValues>) -> Self {
        let fields = fields.map(OnceLock::from).unwrap_or_default();
        Self { object: Arc::new(object), splice, fields, converted: OnceLock::new() }
    }

    /// Returns a copy without the derived data.
    pub fn renewed(&self) -> Self {
        Self {
            object: self.object.clone(),
            splice: self.splice,
            fields: OnceLock::new(),
            converted: OnceLock::new(),
        }
    }

    /// Returns the cached conversion for a resource.
    pub fn converted(&self, row: &Row) -> Option<Arc<Object>> {
        let converted = self.converted.get()?.lock();
        converted.iter().find(|(known, _)| known.is(row)).map(|(_, object)| object.clone())
    }

    /// Caches the conversion for a resource.
    pub fn keep_converted(&self, row: &Row, object: Arc<Object>) {
        let mut converted = self.converted.get_or_init(Box::default).lock();
        converted.retain(|(known, _)| !known.is(row));
        converted.push((row.clone(), object));
    }

    /// The object.
    pub fn object(&self) -> &Arc<Object> {
        &self.object
    }

    /// The values of the type's selectable fields, in their order. The body is parsed once.
    pub fn fields(&self, declared: &[SelectableField]) -> &FieldValues {
        self.fields.get_or_init(|| {
            if declared.is_empty() {
                return FieldValues::default();
            }
            FieldValues::of(declared, &without_lists(&self.object.bytes()))
        })
    }

    /// Returns the object for a DELETED event, when it is deleted or stops matching at `revision`.
    pub(crate) fn gone_at(&self, revision: u64) -> Arc<Object> {
        match storage::with_revision(&self.object, self.splice, revision) {
            Ok(object) => Arc::new(object),
            Err(_) => self.object.clone(),
        }
    }
}

/// Skips lists, which hold no selectable fields but are most of an object.
fn without_lists(text: &[u8]) -> Value {
    match text.first() {
        Some(b'[') => Value::Null,
        // An object that has an escaped key is parsed in full.
        Some(b'{') if raw::members(text).all(|(key, _)| !key.contains(&b'\\')) => raw::members(text)
            .map(|(key, value)| (String::from_utf8_lossy(key), without_lists(value)))
            .collect(),
        _ => serde_json::from_slice(text).unwrap_or_default(),
    }
}

/// One change of one object; `old` and `new` are never both `None`.
#[derive(Debug)]
pub struct Change {
    /// `namespace/name` or `name`.
    pub key: Box<str>,
    /// The revision of the change.
    pub revision: u64,
    /// The entry before the change.
    pub old: Option<Arc<Entry>>,
    /// The entry after the change.
    pub new: Option<Arc<Entry>>,
    gone: OnceLock<Arc<Object>>,
    /// The first argument of [`Self::touches`] and its result. All nodes pass the same paths.
    touched: OnceLock<(Arc<str>, bool)>,
    delta: OnceLock<Option<Bytes>>,
}

impl Change {
    pub fn new(key: Box<str>, revision: u64, old: Option<Arc<Entry>>, new: Option<Arc<Entry>>) -> Self {
        Self {
            key,
            revision,
            old,
            new,
            gone: OnceLock::new(),
            touched: OnceLock::new(),
            delta: OnceLock::new(),
        }
    }

    /// Returns the difference between the old and the new object. It is encoded once, for all watchers.
    pub fn delta(&self, encode: fn(&Object, &Object) -> Option<Bytes>) -> Option<Bytes> {
        self.delta.get_or_init(|| encode(&self.old.as_ref()?.object, &self.new.as_ref()?.object)).clone()
    }

    /// Whether the object was created or deleted, or changed at one of the comma-separated, dotted paths.
    pub(super) fn touches(&self, paths: &Arc<str>) -> bool {
        let (Some(old), Some(new)) = (&self.old, &self.new) else { return true };
        let differs = || paths.split(',').any(|path| old.object.written(path) != new.object.written(path));
        let (first, is_touched) = self.touched.get_or_init(|| (paths.clone(), differs()));
        if first == paths { *is_touched } else { differs() }
    }

    /// The size of the new object, or of the deleted one.
    pub(super) fn weight(&self) -> usize {
        self.new.as_ref().or(self.old.as_ref()).map_or(0, |entry| entry.object().size())
    }

    /// Returns the object for a watcher that sees this change as `event`.
    pub fn object(&self, event: EventType) -> Option<Arc<Object>> {
        match event {
            EventType::Added | EventType::Modified => self.new.as_ref().map(|e| e.object().clone()),
            EventType::Deleted => {
                let old = self.old.as_ref()?;
                Some(self.gone.get_or_init(|| old.gone_at(self.revision)).clone())
            }
        }
    }
}
