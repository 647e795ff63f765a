//! Reads what it can of an object whose CRD has no schema, so that its hosts and paths can stay closed to others.

use orlop_apimachinery::json::{items, number, text};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value};

/// Parses an object. If a field has the wrong type, returns the other fields, and the error.
pub(super) fn salvage<T: DeserializeOwned>(json: &[u8]) -> Result<(T, Option<Error>), Error> {
    match serde_json::from_slice(json) {
        Ok(object) => Ok((object, None)),
        Err(error) => Ok((T::deserialize(Tolerant(&serde_json::from_slice(json)?))?, Some(error))),
    }
}

/// Reads a stored status. Others can write it, and the controller replaces it, so a mistake in it does not count.
pub(super) fn status<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<T, D::Error> {
    T::deserialize(Tolerant(&Value::deserialize(from)?)).map_err(D::Error::custom)
}

/// JSON in which a value of the wrong type is read as empty, or as zero.
pub(super) struct Tolerant<'a>(pub(super) &'a Value);

impl<'de> IntoDeserializer<'de, Error> for Tolerant<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Tolerant<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(text(self.0))
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i64(number(self.0))
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u16(number(self.0).try_into().unwrap_or(0))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(items(self.0).map(Tolerant)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let entries = self.0.as_object().into_iter().flatten();
        visitor.visit_map(MapDeserializer::new(entries.map(|(key, value)| (key.as_str(), Tolerant(value)))))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    // No field that is read this way has one of these types.
    forward_to_deserialize_any! {
        bool i8 i16 i32 u8 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct enum
        identifier ignored_any
    }
}
