//! Declared types, with the size bounds from their schemas.
//!
//! A value without a bound in its schema is bounded by the maximum request size.

use crate::names::escape;
use crate::types::{ObjectType, Type};
use orlop_apimachinery::json::key::text;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum request size in bytes.
const MAX_REQUEST_SIZE: u64 = 3 * 1024 * 1024;
/// Maximum length of a timestamp or duration, including quotes.
const MAX_TIME: u64 = 32;
/// `"2006-01-02"`
const DATE: u64 = 12;

/// A declared type with its size bounds.
#[derive(Clone, Debug)]
pub struct Decl {
    /// The type that the checker uses.
    pub of: Type,
    /// Maximum number of characters, bytes, items or entries.
    pub max_size: u64,
    /// Minimum size of a value as JSON, in bytes.
    pub min_size: u64,
    /// The item type of a list, or the value type of a map.
    pub items: Option<Arc<Decl>>,
    /// How lists are compared and concatenated.
    pub kind: ListKind,
}

/// A field of an object that is declared in code.
pub type Field = (&'static str, Decl);

/// `x-kubernetes-list-type`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ListKind {
    /// An ordered list.
    #[default]
    Atomic,
    /// An unordered set.
    Set,
    /// Unordered objects, identified by these fields.
    Map(Vec<String>),
}

fn is(schema: &Value, key: &str) -> bool {
    schema.get(key).is_some_and(|value| *value == true)
}

fn bound(schema: &Value, key: &str) -> Option<u64> {
    schema.get(key).and_then(Value::as_i64).map(|max_size| u64::try_from(max_size).unwrap_or(0))
}

/// Adds the fields that every resource has, regardless of its schema.
fn with_metadata(properties: &Map<String, Value>) -> Map<String, Value> {
    let string = || serde_json::json!({"type": "string"});
    let mut out = properties.clone();
    out.insert("apiVersion".to_owned(), string());
    out.insert("kind".to_owned(), string());
    let names = serde_json::json!({"name": string(), "generateName": string()});
    out.insert("metadata".to_owned(), serde_json::json!({"type": "object", "properties": names}));
    out
}

impl Decl {
    /// Declares a type without further information.
    #[must_use]
    pub const fn plain(of: Type) -> Self {
        Self { of, max_size: 0, min_size: 1, items: None, kind: ListKind::Atomic }
    }

    /// A list without a bound.
    #[must_use]
    pub fn list(items: Self) -> Self {
        let max_size = (MAX_REQUEST_SIZE - 2) / (items.min_size + 1);
        let of = Type::list(items.of.clone());
        Self { of, max_size, min_size: 2, items: Some(Arc::new(items)), kind: ListKind::Atomic }
    }

    /// A map without a bound.
    #[must_use]
    pub fn map(values: Self) -> Self {
        let max_size = (MAX_REQUEST_SIZE - 2) / (values.min_size + 6);
        let of = Type::map(Type::String, values.of.clone());
        Self { of, max_size, min_size: 2, items: Some(Arc::new(values)), kind: ListKind::Atomic }
    }

    /// An object with these fields.
    #[must_use]
    pub fn object(name: &str, fields: impl IntoIterator<Item = Field>) -> Self {
        let fields =
            fields.into_iter().map(|(name, decl)| (escape(name).unwrap_or_default(), decl)).collect();
        Self {
            min_size: 2,
            ..Self::plain(Type::Object(Arc::new(ObjectType {
                name: name.to_owned(),
                fields,
                is_open: false,
            })))
        }
    }

    /// Derives the type of a structural schema, or `None` if expressions cannot access its values. `name` is used in
    /// error messages. A resource always exposes its kind, API version and name, regardless of its schema.
    #[must_use]
    pub fn of_schema(schema: &Value, name: &str, is_resource: bool) -> Option<Self> {
        if is(schema, "x-kubernetes-int-or-string") {
            let max_size = bound(schema, "maxLength")
                .map_or(MAX_REQUEST_SIZE - 2, |max_size| max_size.saturating_mul(4));
            return Some(Self { max_size, ..Self::plain(Type::Dyn) });
        }
        match text(schema, "type") {
            "array" => Self::of_list(schema, name),
            "object" => Self::of_object(schema, name, is_resource),
            "string" => Some(Self::of_string(schema)),
            "boolean" => Some(Self { min_size: 4, ..Self::plain(Type::Bool) }),
            "number" => Some(Self::plain(Type::Double)),
            "integer" => Some(Self::plain(Type::Int)),
            // A resource whose schema declares no type.
            "" if is_resource => Self::of_object(schema, name, true),
            _ => None,
        }
    }

    fn of_inner(schema: &Value, name: &str) -> Option<Self> {
        Self::of_schema(schema, name, is(schema, "x-kubernetes-embedded-resource"))
    }

    fn of_list(schema: &Value, name: &str) -> Option<Self> {
        let items = Self::of_inner(schema.get("items")?, &format!("{name}.@idx"))?;
        let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
        let keys = keys.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
        let kind = match text(schema, "x-kubernetes-list-type") {
            "set" => ListKind::Set,
            "map" => ListKind::Map(keys.collect()),
            _ => ListKind::Atomic,
        };
        let list = Self { kind, ..Self::list(items) };
        Some(Self { max_size: bound(schema, "maxItems").unwrap_or(list.max_size), ..list })
    }

    fn of_object(schema: &Value, name: &str, is_resource: bool) -> Option<Self> {
        let properties = schema.get("properties").and_then(Value::as_object);
        if let Some(values) = schema.get("additionalProperties").filter(|a| a.is_object() && !is_resource) {
            let map = Self::map(Self::of_inner(values, &format!("{name}.@elem"))?);
            return Some(Self { max_size: bound(schema, "maxProperties").unwrap_or(map.max_size), ..map });
        }
        let none = Map::new();
        let properties = properties.unwrap_or(&none);
        let extended = is_resource.then(|| with_metadata(properties));
        let required = schema.get("required").and_then(Value::as_array);
        let (mut fields, mut min_size) = (BTreeMap::new(), 2);
        for (key, inner) in extended.as_ref().unwrap_or(properties) {
            let Some(decl) = Self::of_inner(inner, &format!("{name}.{key}")) else { continue };
            // A field with a default may be omitted.
            if required.is_some_and(|r| r.iter().any(|r| r == key)) && inner.get("default").is_none() {
                min_size += key.len() as u64 + decl.min_size + 4;
            }
            if let Some(identifier) = escape(key) {
                fields.insert(identifier, decl);
            }
        }
        let of = Type::Object(Arc::new(ObjectType { name: name.to_owned(), fields, is_open: false }));
        Some(Self { min_size, ..Self::plain(of) })
    }

    fn of_string(schema: &Value) -> Self {
        let (of, max_size, min_size) = match text(schema, "format") {
            "byte" => (Type::Bytes, bound(schema, "maxLength").unwrap_or(MAX_REQUEST_SIZE - 2), 2),
            "duration" => (Type::Duration, MAX_TIME, 3),
            "date" => (Type::Timestamp, DATE, DATE),
            "date-time" => (Type::Timestamp, MAX_TIME, 21),
            _ => {
                let values = schema.get("enum").and_then(Value::as_array).filter(|values| !values.is_empty());
                let longest = values.map(|values| {
                    values.iter().filter_map(Value::as_str).map(str::len).max().unwrap_or(0) as u64
                });
                // Characters have up to four bytes.
                let max_size = bound(schema, "maxLength").map(|max_size| max_size.saturating_mul(4));
                (Type::String, max_size.or(longest).unwrap_or(MAX_REQUEST_SIZE - 2), 2)
            }
        };
        Self { max_size, min_size, ..Self::plain(of) }
    }

    /// The declaration of a field by its identifier.
    #[must_use]
    pub fn field(&self, identifier: &str) -> Option<&Self> {
        match &self.of {
            Type::Object(object) => object.field(identifier),
            _ => None,
        }
    }

    /// Returns the maximum number of values of this type that fit into one request.
    #[must_use]
    pub const fn cardinality(&self) -> u64 {
        MAX_REQUEST_SIZE / (self.min_size + 1)
    }
}
