//! Types that somebody declared, with what their schema says of sizes.
//!
//! A schema that bounds nothing is bounded by what fits into a request.

use crate::names::escape;
use crate::types::{ObjectType, Type};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes of the largest request.
const REQUEST: u64 = 3 * 1024 * 1024;
/// The longest text of a moment or a duration, quotes included.
const MAX_TIME: u64 = 32;
/// `"2006-01-02"`
const DATE: u64 = 12;

/// A type as it was declared.
#[derive(Clone, Debug)]
pub struct Decl {
    /// For the checker.
    pub of: Type,
    /// Characters, bytes, items or entries: no value has more.
    pub most: u64,
    /// Bytes of the smallest value as JSON.
    pub least: u64,
    /// Of a list or a map.
    pub items: Option<Arc<Decl>>,
    /// How lists are compared and joined.
    pub kind: ListKind,
}

/// A field of an object, for those who declare one by hand.
pub type Field = (&'static str, Decl);

/// `x-kubernetes-list-type`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ListKind {
    /// One unit.
    #[default]
    Atomic,
    /// Without an order.
    Set,
    /// Objects without an order, told apart by these fields.
    Map(Vec<String>),
}

fn text<'v>(schema: &'v Value, key: &str) -> &'v str {
    schema.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn is(schema: &Value, key: &str) -> bool {
    schema.get(key).is_some_and(|value| *value == true)
}

fn bound(schema: &Value, key: &str) -> Option<u64> {
    schema.get(key).and_then(Value::as_i64).map(|most| u64::try_from(most).unwrap_or(0))
}

/// Fields that every resource has, whatever its schema says.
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
    /// A type of which nothing else is known.
    #[must_use]
    pub const fn plain(of: Type) -> Self {
        Self { of, most: 0, least: 1, items: None, kind: ListKind::Atomic }
    }

    /// A list without a bound.
    #[must_use]
    pub fn list(items: Self) -> Self {
        let most = (REQUEST - 2) / (items.least + 1);
        let of = Type::list(items.of.clone());
        Self { of, most, least: 2, items: Some(Arc::new(items)), kind: ListKind::Atomic }
    }

    /// A map without a bound.
    #[must_use]
    pub fn map(values: Self) -> Self {
        let most = (REQUEST - 2) / (values.least + 6);
        let of = Type::map(Type::String, values.of.clone());
        Self { of, most, least: 2, items: Some(Arc::new(values)), kind: ListKind::Atomic }
    }

    /// An object with these fields.
    #[must_use]
    pub fn object(name: &str, fields: impl IntoIterator<Item = Field>) -> Self {
        let fields =
            fields.into_iter().map(|(name, decl)| (escape(name).unwrap_or_default(), decl)).collect();
        Self {
            least: 2,
            ..Self::plain(Type::Object(Arc::new(ObjectType {
                name: name.to_owned(),
                fields,
                is_open: false,
            })))
        }
    }

    /// The type of a structural schema; `None` where expressions cannot see its values. `name` is what faults call it.
    /// A resource has its type and its name, whatever its schema says.
    #[must_use]
    pub fn of_schema(schema: &Value, name: &str, is_resource: bool) -> Option<Self> {
        if is(schema, "x-kubernetes-int-or-string") {
            let most = bound(schema, "maxLength").map_or(REQUEST - 2, |most| most.saturating_mul(4));
            return Some(Self { most, ..Self::plain(Type::Dyn) });
        }
        match text(schema, "type") {
            "array" => Self::of_list(schema, name),
            "object" => Self::of_object(schema, name, is_resource),
            "string" => Some(Self::of_string(schema)),
            "boolean" => Some(Self { least: 4, ..Self::plain(Type::Bool) }),
            "number" => Some(Self::plain(Type::Double)),
            "integer" => Some(Self::plain(Type::Int)),
            // A resource of which only that is known.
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
        Some(Self { most: bound(schema, "maxItems").unwrap_or(list.most), ..list })
    }

    fn of_object(schema: &Value, name: &str, is_resource: bool) -> Option<Self> {
        let properties = schema.get("properties").and_then(Value::as_object);
        if let Some(values) = schema.get("additionalProperties").filter(|a| a.is_object() && !is_resource) {
            let map = Self::map(Self::of_inner(values, &format!("{name}.@elem"))?);
            return Some(Self { most: bound(schema, "maxProperties").unwrap_or(map.most), ..map });
        }
        let none = Map::new();
        let properties = properties.unwrap_or(&none);
        let extended = is_resource.then(|| with_metadata(properties));
        let required = schema.get("required").and_then(Value::as_array);
        let (mut fields, mut least) = (BTreeMap::new(), 2);
        for (key, inner) in extended.as_ref().unwrap_or(properties) {
            let Some(decl) = Self::of_inner(inner, &format!("{name}.{key}")) else { continue };
            // What has a default may be left out.
            if required.is_some_and(|r| r.iter().any(|r| r == key)) && inner.get("default").is_none() {
                least += key.len() as u64 + decl.least + 4;
            }
            if let Some(identifier) = escape(key) {
                fields.insert(identifier, decl);
            }
        }
        let of = Type::Object(Arc::new(ObjectType { name: name.to_owned(), fields, is_open: false }));
        Some(Self { least, ..Self::plain(of) })
    }

    fn of_string(schema: &Value) -> Self {
        let (of, most, least) = match text(schema, "format") {
            "byte" => (Type::Bytes, bound(schema, "maxLength").unwrap_or(REQUEST - 2), 2),
            "duration" => (Type::Duration, MAX_TIME, 3),
            "date" => (Type::Timestamp, DATE, DATE),
            "date-time" => (Type::Timestamp, MAX_TIME, 21),
            _ => {
                let values = schema.get("enum").and_then(Value::as_array).filter(|values| !values.is_empty());
                let longest = values.map(|values| {
                    values.iter().filter_map(Value::as_str).map(str::len).max().unwrap_or(0) as u64
                });
                // Characters have up to four bytes.
                let most = bound(schema, "maxLength").map(|most| most.saturating_mul(4));
                (Type::String, most.or(longest).unwrap_or(REQUEST - 2), 2)
            }
        };
        Self { most, least, ..Self::plain(of) }
    }

    /// The declaration of a field by its identifier.
    #[must_use]
    pub fn field(&self, identifier: &str) -> Option<&Self> {
        match &self.of {
            Type::Object(object) => object.field(identifier),
            _ => None,
        }
    }

    /// How often a value of this type can be in one request.
    #[must_use]
    pub const fn cardinality(&self) -> u64 {
        REQUEST / (self.least + 1)
    }
}
