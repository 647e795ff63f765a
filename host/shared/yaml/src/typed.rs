//! Deserializes documents into Rust types, for configuration files.
//!
//! String fields take the text as written, so `user: 1000` and `group: on` need no quotes. A duplicate key is an error.
//! A list or map whose entries are all commented out is null in YAML, and is read as empty.

use crate::Error;
use crate::scalar::Scalar;
use crate::tree::{Document, Form, Kind};
use crate::value::Members;
use serde::Deserialize;
use serde::de::{self, DeserializeOwned, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::Value;
use std::cell::Cell;
use std::fmt::Display;

impl Document {
    /// Deserializes the document.
    ///
    /// # Errors
    /// Returns [`Error`] with the line that does not match the type.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        T::deserialize(Place { document: self, at: 0 })
    }
}

impl de::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(0, message.to_string())
    }
}

#[derive(Clone, Copy)]
struct Place<'d> {
    document: &'d Document,
    at: usize,
}

impl<'d> Place<'d> {
    /// Adds this line to an error that has none.
    fn locate(self, error: Error) -> Error {
        if error.line == 0 { Error { line: self.document.line_of(self.at), ..error } } else { error }
    }

    fn scalar(self) -> Option<(usize, &'d str, Form)> {
        match self.document.kind(self.at) {
            Some((at, Kind::Scalar(text, form))) => Some((at, text, *form)),
            _ => None,
        }
    }

    fn is_null(self) -> Result<bool, Error> {
        let Some((at, text, form)) = self.scalar() else { return Ok(false) };
        Ok(self.document.scalar(at, text, form)? == Scalar::Null)
    }

    fn any<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.document.kind(self.at) {
            None => visitor.visit_unit(),
            Some((at, Kind::Scalar(text, form))) => {
                let scalar = self.document.scalar(at, text, *form)?;
                match self.document.json(at, text, *form, scalar)? {
                    Value::Null => visitor.visit_unit(),
                    Value::Bool(value) => visitor.visit_bool(value),
                    Value::String(value) => visitor.visit_string(value),
                    other => de::Deserializer::deserialize_any(other, visitor).map_err(de::Error::custom),
                }
            }
            Some((at, Kind::List(_))) => {
                let current = Cell::new(at);
                let places = self.document.inside(at).map(|at| (at, Place { at, ..self }));
                let mut items = de::value::SeqDeserializer::new(tracking(places, &current));
                let value = visitor
                    .visit_seq(&mut items)
                    .map_err(|error| Place { at: current.get(), ..self }.locate(error))?;
                items.end()?;
                Ok(value)
            }
            Some((at, _)) => {
                let (mut members, mut duplicates) = (Members::default(), Vec::new());
                self.document.members(at, false, &mut members, &mut duplicates)?;
                if let Some(duplicate) = duplicates.first() {
                    let problem = format!("key {:?} already set in map", duplicate.key);
                    return Err(Error::new(duplicate.line, problem));
                }
                let current = Cell::new(at);
                let places =
                    members.into_iter().map(|(key, it)| (it.key, (key, Place { at: it.at, ..self })));
                let mut entries = de::value::MapDeserializer::new(tracking(places, &current));
                let value = visitor
                    .visit_map(&mut entries)
                    .map_err(|error| Place { at: current.get(), ..self }.locate(error))?;
                entries.end()?;
                Ok(value)
            }
        }
    }
}

/// Keeps `current` at the position of the item that is being read, so that an error gets its line. After the last item,
/// it is restored, because an error such as a missing field concerns the whole collection.
fn tracking<T>(
    mut items: impl Iterator<Item = (usize, T)>,
    current: &Cell<usize>,
) -> impl Iterator<Item = T> {
    let whole = current.get();
    std::iter::from_fn(move || {
        let (at, item) = items.next().unzip();
        current.set(at.unwrap_or(whole));
        item
    })
}

impl<'de> IntoDeserializer<'de, Error> for Place<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> de::Deserializer<'de> for Place<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.any(visitor).map_err(|error| self.locate(error))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.scalar() {
            Some((_, text, form)) if form != Form::Binary && !self.is_null()? => {
                visitor.visit_str(text).map_err(|error| self.locate(error))
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.is_null()? { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = match self.scalar() {
            Some((_, text, _)) => visitor.visit_enum(text.into_deserializer()),
            // Variants with content are maps of one key, as in JSON.
            None => Value::deserialize(self).and_then(|value| {
                de::Deserializer::deserialize_enum(value, name, variants, visitor).map_err(de::Error::custom)
            }),
        };
        value.map_err(|error| self.locate(error))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.is_null()? {
            return self.deserialize_any(visitor);
        }
        let items = de::value::SeqDeserializer::new(std::iter::empty::<Self>());
        visitor.visit_seq(items).map_err(|error| self.locate(error))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.is_null()? {
            return self.deserialize_any(visitor);
        }
        let entries = de::value::MapDeserializer::new(std::iter::empty::<(String, Self)>());
        visitor.visit_map(entries).map_err(|error| self.locate(error))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct tuple
        tuple_struct identifier ignored_any
    }
}
