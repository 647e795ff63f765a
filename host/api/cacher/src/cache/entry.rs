//! What the cache holds of one object, and one change of it.

use super::watcher::EventType;
use crate::storage::{self, StorageError};
use bytes::Bytes;
use orlop_apimachinery::{Object, raw};
use orlop_registry::{Row, SelectableField};
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// One object and what is derived from it when first needed.
#[derive(Debug)]
pub struct Entry {
    object: Arc<Object>,
    splice: u32,
    fields: OnceLock<Box<[Box<str>]>>,
    /// The object in other versions, where somebody else had to make them.
    converted: OnceLock<Box<Converted>>,
}

/// Objects with the rows whose form they have.
type Converted = Mutex<Vec<(Row, Arc<Object>)>>;

impl Entry {
    /// From a stored value.
    pub fn decode(value: &Bytes, revision: u64) -> Result<Self, StorageError> {
        let (object, splice) = storage::decode(value, revision)?;
        Ok(Self::from_parts(object, splice, None))
    }

    /// From what its writer knows.
    pub(super) fn from_parts(object: Object, splice: u32, fields: Option<Box<[Box<str>]>>) -> Self {
        let fields = fields.map(OnceLock::from).unwrap_or_default();
        Self { object: Arc::new(object), splice, fields, converted: OnceLock::new() }
    }

    /// The same without what was derived.
    pub fn renewed(&self) -> Self {
        Self {
            object: self.object.clone(),
            splice: self.splice,
            fields: OnceLock::new(),
            converted: OnceLock::new(),
        }
    }

    /// What was kept for a row.
    pub fn converted(&self, row: &Row) -> Option<Arc<Object>> {
        let converted = self.converted.get()?.lock();
        converted.iter().find(|(known, _)| known.is(row)).map(|(_, object)| object.clone())
    }

    /// Keeps the object as a row shows it.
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
    pub fn fields(&self, declared: &[SelectableField]) -> &[Box<str>] {
        self.fields.get_or_init(|| {
            if declared.is_empty() {
                return Box::default();
            }
            field_values(declared, &without_lists(&self.object.bytes()))
        })
    }

    /// The object as it is shown when it ceases to exist or to match at `revision`.
    pub(crate) fn gone_at(&self, revision: u64) -> Arc<Object> {
        match storage::with_revision(&self.object, self.splice, revision) {
            Ok(object) => Arc::new(object),
            Err(_) => self.object.clone(),
        }
    }
}

/// No selectable field lies in a list, and lists are most of an object.
fn without_lists(text: &[u8]) -> Value {
    match text.first() {
        Some(b'[') => Value::Null,
        // A name with an escape is parsed with all beside it.
        Some(b'{') if raw::members(text).all(|(key, _)| !key.contains(&b'\\')) => raw::members(text)
            .map(|(key, value)| (String::from_utf8_lossy(key), without_lists(value)))
            .collect(),
        _ => serde_json::from_slice(text).unwrap_or_default(),
    }
}

/// The values of all fields of an object, in their order.
pub fn field_values(declared: &[SelectableField], body: &Value) -> Box<[Box<str>]> {
    declared.iter().map(|field| field.value(body).into()).collect()
}

/// One change of one object; `old` and `new` are never both `None`.
#[derive(Debug)]
pub struct Change {
    /// `namespace/name` or `name`.
    pub key: Box<str>,
    /// At which revision.
    pub revision: u64,
    /// Before.
    pub old: Option<Arc<Entry>>,
    /// After.
    pub new: Option<Arc<Entry>>,
    gone: OnceLock<Arc<Object>>,
    /// What [`Self::touches`] was asked first, and its answer: all nodes ask the same.
    touched: OnceLock<(Arc<str>, bool)>,
}

impl Change {
    pub fn new(key: Box<str>, revision: u64, old: Option<Arc<Entry>>, new: Option<Arc<Entry>>) -> Self {
        Self { key, revision, old, new, gone: OnceLock::new(), touched: OnceLock::new() }
    }

    /// Whether the object came or went, or differs at one of the dotted paths, which have commas between them.
    pub(super) fn touches(&self, paths: &Arc<str>) -> bool {
        let (Some(old), Some(new)) = (&self.old, &self.new) else { return true };
        let differs = || paths.split(',').any(|path| old.object.written(path) != new.object.written(path));
        let (first, is_touched) = self.touched.get_or_init(|| (paths.clone(), differs()));
        if first == paths { *is_touched } else { differs() }
    }

    /// Size of the state that the change brought, or took away.
    pub(super) fn weight(&self) -> usize {
        self.new.as_ref().or(self.old.as_ref()).map_or(0, |entry| entry.object().size())
    }

    /// What a watcher that sees this change as `event` is shown.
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
