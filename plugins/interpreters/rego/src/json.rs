//! Parses JSON into Rego values, and reads their fields.
//!
//! The parser of regorus stops at 32 levels, which CRDs exceed, and turns an object with a reserved key into a number.

use regorus::Value;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;

/// Empty input is `null`, as in a request without an object.
pub(crate) fn parse(json: &[u8]) -> serde_json::Result<Value> {
    if json.is_empty() {
        return Ok(Value::Null);
    }
    Builder.deserialize(&mut serde_json::Deserializer::from_slice(json))
}

/// Omits the fields that are undefined.
pub(crate) fn object(fields: &[(&str, Value)]) -> Value {
    let mut object = BTreeMap::new();
    for (name, value) in fields.iter().filter(|(_, value)| *value != Value::Undefined) {
        object.insert(Value::from(*name), value.clone());
    }
    object.into()
}

pub(crate) fn string(value: &Value) -> Option<&str> {
    if let Value::String(text) = value { Some(text) } else { None }
}

/// The value of an optional string field.
pub(crate) fn text(value: &Value) -> &str {
    string(value).unwrap_or_default()
}

/// The items of an array or a set.
pub(crate) fn items(value: &Value) -> Option<Vec<&Value>> {
    match value {
        Value::Array(items) => Some(items.iter().collect()),
        Value::Set(items) => Some(items.iter_sorted().collect()),
        _ => None,
    }
}

struct Builder;

impl<'de> DeserializeSeed<'de> for Builder {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Builder {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(Self)? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut fields = BTreeMap::new();
        while let Some((name, value)) = access.next_entry_seed(Self, Self)? {
            fields.insert(name, value);
        }
        Ok(fields.into())
    }
}
