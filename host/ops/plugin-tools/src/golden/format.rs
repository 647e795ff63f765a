//! Reads the JSON of a test into its type, with errors that name the path of a field.
//!
//! Every struct rejects unknown fields, because a misspelled field would silently test nothing. The message lists the valid
//! fields in the order of their declaration. As in Kubernetes' objects, `null` is an empty list, map or string, or zero.
//!
//! YAML reads an unquoted `title: 404` as a number. Optional texts for which that is likely are `lenient`, and ignore it.

use super::InputError;
use orlop_plugin::did_you_mean;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Expected, IntoDeserializer, MapAccess, Unexpected, Visitor,
};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::Value;
use std::fmt::Display;

/// What messages call the whole file.
pub(super) const ROOT: &str = "the input";
pub(super) const TIME: &str = "a time, such as 2026-03-02T09:00:00Z";

/// Reads the part of a test whose path is `at`.
pub(crate) fn read<T: DeserializeOwned>(at: &str, value: &Value) -> Result<T, InputError> {
    Field { at: at.to_owned(), value }.read(std::marker::PhantomData)
}

pub(super) fn check_names(
    object: &Value,
    at: &str,
    known: &'static [&'static str],
) -> Result<(), InputError> {
    let fields = object.as_object().ok_or_else(|| InputError::mismatch(at, "an object"))?;
    match fields.keys().find(|name| !known.contains(&name.as_str())) {
        Some(field) => {
            let suggestion = did_you_mean(field, known.iter().copied());
            Err(InputError::UnknownField { at: at.to_owned(), field: field.clone(), known, suggestion })
        }
        None => Ok(()),
    }
}

/// Declares functions for `deserialize_with`, each with the description of a valid value that its error shows.
macro_rules! described {
    ($($visibility:vis $name:ident = $expected:expr;)+) => {$(
        $visibility fn $name<'de, D, T>(from: D) -> Result<T, D::Error>
        where
            D: serde::Deserializer<'de>,
            T: serde::Deserialize<'de>,
        {
            T::deserialize(from).map_err(|_| serde::de::Error::custom($expected))
        }
    )+};
}
pub(super) use described;

described! {
    pub(super) milliseconds = "milliseconds since the Unix epoch";
    pub(super) string_map = "a map of strings";
    pub(super) time = TIME;
}

/// Reads a time in RFC 3339 as milliseconds since the Unix epoch.
pub(super) fn time_in_milliseconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let now: jiff::Timestamp = time(from)?;
    u64::try_from(now.as_millisecond()).map(Some).map_err(|_| de::Error::custom(TIME))
}

/// Distinguishes `null` from an absent field.
pub(crate) fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}

/// A type only describes a valid value. [`Field::read`] adds the path.
impl de::Error for InputError {
    fn custom<T: Display>(expected: T) -> Self {
        Self::mismatch("", expected.to_string())
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(expected)
    }
}

/// A value with its path.
struct Field<'a> {
    at: String,
    value: &'a Value,
}

impl<'a> Field<'a> {
    fn read<S: DeserializeSeed<'a>>(self, seed: S) -> Result<S::Value, InputError> {
        let path = self.at.clone();
        seed.deserialize(self).map_err(|error| match error {
            InputError::Mismatch { at, expected } if at.is_empty() => InputError::mismatch(path, expected),
            other => other,
        })
    }

    fn mismatch<T>(self, expected: &str) -> Result<T, InputError> {
        Err(InputError::mismatch(self.at, expected))
    }
}

impl<'a> IntoDeserializer<'a, InputError> for Field<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> Deserializer<'a> for Field<'a> {
    type Error = InputError;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        let Self { at, value } = self;
        match value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(unsigned), _) => visitor.visit_u64(unsigned),
                (_, Some(signed)) => visitor.visit_i64(signed),
                _ => visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(items) => {
                let items =
                    items.iter().enumerate().map(|(i, value)| Field { at: format!("{at}[{i}]"), value });
                visitor.visit_seq(SeqDeserializer::new(items))
            }
            Value::Object(fields) => {
                let prefix = if at == ROOT { String::new() } else { at + "." };
                visitor.visit_map(Members { prefix, fields: fields.iter(), current: None })
            }
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, InputError> {
        check_names(self.value, &self.at, fields)?;
        self.deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, InputError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        match self.value {
            Value::Null => visitor.visit_map(MapDeserializer::new(std::iter::empty::<((), ())>())),
            Value::Object(_) => self.deserialize_any(visitor),
            _ => self.mismatch("an object"),
        }
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        match self.value {
            Value::Null => visitor.visit_seq(SeqDeserializer::new(std::iter::empty::<()>())),
            Value::Array(_) => self.deserialize_any(visitor),
            _ => self.mismatch("a list"),
        }
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        match self.value {
            Value::Null => visitor.visit_str(""),
            Value::String(text) => visitor.visit_str(text),
            _ => self.mismatch("a string"),
        }
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        match self.value {
            Value::Null => visitor.visit_bool(false),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            _ => self.mismatch("true or false"),
        }
    }

    fn deserialize_i64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        match self.value.as_i64().or(self.value.is_null().then_some(0)) {
            Some(integer) => visitor.visit_i64(integer),
            None => self.mismatch("an integer"),
        }
    }

    fn deserialize_u64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, InputError> {
        match self.value.as_u64().or(self.value.is_null().then_some(0)) {
            Some(integer) => visitor.visit_u64(integer),
            None => self.mismatch("a non-negative integer"),
        }
    }

    forward_to_deserialize_any! {
        <W: Visitor<'a>>
        i8 i16 i32 u8 u16 u32 f32 f64 char str bytes byte_buf unit unit_struct tuple tuple_struct enum identifier
        ignored_any
    }
}

/// The fields of an object.
struct Members<'a> {
    prefix: String,
    fields: serde_json::map::Iter<'a>,
    current: Option<Field<'a>>,
}

impl<'a> MapAccess<'a> for Members<'a> {
    type Error = InputError;

    fn next_key_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>, InputError> {
        let Some((name, value)) = self.fields.next() else { return Ok(None) };
        self.current = Some(Field { at: format!("{}{name}", self.prefix), value });
        seed.deserialize(name.as_str().into_deserializer()).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<S::Value, InputError> {
        self.current.take().ok_or_else(|| InputError::missing(&self.prefix))?.read(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Step {
        title: String,
        steps: Vec<Step>,
        #[serde(deserialize_with = "milliseconds")]
        now: Option<u64>,
        object: Value,
    }

    #[test]
    fn an_error_names_the_path_and_describes_a_valid_value() {
        for (input, expected) in [
            (json!([]), "the input must be an object"),
            (json!({ "steps": {} }), "steps must be a list"),
            (json!({ "steps": [{}, { "title": [] }] }), "steps[1].title must be a string"),
            (json!({ "steps": [{ "now": -1 }] }), "steps[0].now must be milliseconds since the Unix epoch"),
            (
                json!({ "steps": [{ "other": 1 }] }),
                "steps[0] has the unknown field `other`; valid fields are title, steps, now, object",
            ),
        ] {
            assert_eq!(read::<Step>(ROOT, &input).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn null_is_empty_except_within_an_object() {
        let object = json!({ "a": [null, -1, 0.5, u64::MAX, "b", true], "c": null });
        let input = json!({ "title": null, "steps": null, "now": null, "object": object });
        assert_eq!(read::<Step>(ROOT, &input).unwrap(), Step { object, ..Step::default() });
    }
}
