//! Decodes Kubernetes protobuf into JSON values, using the field numbers in the schema.
//!
//! Typed Go clients send protobuf bodies. Go encodes plain fields even if they are zero, but pointers only if they are
//! set. The schema distinguishes the two ([`super::Wire`]). Zeros of plain fields are dropped, as in Go's JSON, unless
//! the field is required.
//!
//! Source: `k8s.io/apimachinery/pkg/runtime/serializer/protobuf`.

mod either;
mod encode;

pub(super) use encode::decode_base64;

pub use encode::{EncodeError, around, put_bytes};

use super::{Field, Resolved, SchemaSet, Shape, StructType, TypeId};
use crate::gvk::Gvk;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use either::Either;
use serde_json::{Map, Value};

/// The prefix of every body. `runtime.Unknown` follows it.
const MAGIC: &[u8] = b"k8s\0";

/// Maximum nesting depth. Among built-in types, only JSON schemas can come close.
const MAX_DEPTH: usize = 64;

/// The reason a protobuf body cannot be decoded. Returned as 400.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtobufError {
    /// The four magic bytes are missing.
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    NoPrefix,
    /// The input is truncated, or a field has the wrong wire type.
    #[error("proto: illegal wireType or unexpected EOF in {place}")]
    Malformed {
        /// The type or field that was being decoded.
        place: String,
    },
}

/// The `runtime.Unknown` wrapper around an encoded object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The kind that the sender declared.
    pub gvk: Gvk,
    /// The object's own message.
    pub raw: &'a [u8],
}

fn malformed(place: &str) -> ProtobufError {
    ProtobufError::Malformed { place: place.to_owned() }
}

/// Decodes `runtime.Unknown`.
///
/// # Errors
/// [`ProtobufError`]
pub fn envelope(bytes: &[u8]) -> Result<Envelope<'_>, ProtobufError> {
    const PLACE: &str = "runtime.Unknown";
    let body = bytes.strip_prefix(MAGIC).ok_or(ProtobufError::NoPrefix)?;
    let (mut api_version, mut kind, mut raw) = ("", "", &[][..]);
    for entry in Fields(body) {
        match entry.ok_or_else(|| malformed(PLACE))? {
            (1, Wire::Bytes(meta)) => {
                for entry in Fields(meta) {
                    match entry.ok_or_else(|| malformed(PLACE))? {
                        (1, Wire::Bytes(text)) => api_version = utf8(text, PLACE)?,
                        (2, Wire::Bytes(text)) => kind = utf8(text, PLACE)?,
                        _ => {}
                    }
                }
            }
            (2, Wire::Bytes(bytes)) => raw = bytes,
            _ => {}
        }
    }
    Ok(Envelope { gvk: Gvk::from_api_version(api_version, kind), raw })
}

impl SchemaSet {
    /// Decodes an object's message, without its envelope, to JSON. The result has no `apiVersion` and `kind`, and the
    /// caller must still normalize it.
    ///
    /// # Errors
    /// [`ProtobufError::Malformed`]
    pub fn decode_protobuf(&self, id: TypeId, raw: &[u8]) -> Result<Value, ProtobufError> {
        let mut object = Map::new();
        if let Some(one) = self.get(id) {
            Reader { set: self }.message(one, &[], raw, &mut object, 0)?;
        }
        Ok(Value::Object(object))
    }
}

/// One value on the wire.
#[derive(Clone, Copy, Debug)]
enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32,
    Bytes(&'a [u8]),
}

/// Iterates over the fields of a message. On malformed input, it yields `None` and then ends.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn varint(&mut self) -> Option<u64> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn field(&mut self) -> Option<(u32, Wire<'a>)> {
        let head = self.varint()?;
        let number = u32::try_from(head >> 3).ok()?;
        let wire = match head & 7 {
            0 => Wire::Varint(self.varint()?),
            1 => Wire::Fixed64(u64::from_le_bytes(self.take(8)?.try_into().ok()?)),
            2 => {
                let length = usize::try_from(self.varint()?).ok()?;
                Wire::Bytes(self.take(length)?)
            }
            5 => {
                self.take(4)?;
                Wire::Fixed32
            }
            _ => return None,
        };
        Some((number, wire))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Option<(u32, Wire<'a>)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_none() {
            self.0 = &[];
        }
        Some(field)
    }
}

fn utf8<'a>(bytes: &'a [u8], place: &str) -> Result<&'a str, ProtobufError> {
    std::str::from_utf8(bytes).map_err(|_| malformed(place))
}

struct Reader<'a> {
    set: &'a SchemaSet,
}

impl Reader<'_> {
    /// Decodes a message into `object`. `embedded` holds the field numbers of the embedded struct that the message
    /// encodes, if it is not the type's own message.
    fn message(
        &self,
        one: &StructType,
        embedded: &[u8],
        raw: &[u8],
        object: &mut Map<String, Value>,
        depth: usize,
    ) -> Result<(), ProtobufError> {
        if depth > MAX_DEPTH {
            return Err(malformed(&one.name));
        }
        for entry in Fields(raw) {
            let (number, wire) = entry.ok_or_else(|| malformed(&one.name))?;
            let Ok(number) = u8::try_from(number) else { continue };
            let path = [embedded, &[number]].concat();
            let is = |f: &&Field| {
                f.wire.path.strip_prefix(&*path).is_some_and(|rest| rest.iter().all(|n| *n == 0))
            };
            if let Some(field) = one.fields.iter().find(is) {
                self.field(field, wire, object, depth)?;
            } else if one.fields.iter().any(|f| f.wire.path.starts_with(&path))
                && let Wire::Bytes(inner) = wire
            {
                self.message(one, &path, inner, object, depth + 1)?;
            }
        }
        Ok(())
    }

    fn field(
        &self,
        field: &Field,
        wire: Wire<'_>,
        object: &mut Map<String, Value>,
        depth: usize,
    ) -> Result<(), ProtobufError> {
        let name = field.name.as_ref();
        match (self.set.resolve(&field.node.shape), wire) {
            (Resolved::Shape(Shape::List(item)), wire) => {
                let list = object.entry(name).or_insert_with(|| Value::Array(Vec::new()));
                let Some(list) = list.as_array_mut() else { return Ok(()) };
                let numeric = matches!(item.shape, Shape::Int32 | Shape::Int64 | Shape::Bool);
                if let (Wire::Bytes(packed), true) = (wire, numeric) {
                    let mut rest = Fields(packed);
                    while !rest.0.is_empty() {
                        let number = rest.varint().ok_or_else(|| malformed(name))?;
                        list.push(self.value(&item.shape, Wire::Varint(number), name, depth)?);
                    }
                } else {
                    list.push(self.value(&item.shape, wire, name, depth)?);
                }
            }
            (Resolved::Shape(Shape::Map(item)), Wire::Bytes(entry)) => {
                let (mut key, mut value) = ("", None);
                for part in Fields(entry) {
                    match part.ok_or_else(|| malformed(name))? {
                        (1, Wire::Bytes(text)) => key = utf8(text, name)?,
                        (2, wire) => value = Some(self.map_value(&item.shape, wire, name, depth)?),
                        _ => {}
                    }
                }
                let map = object.entry(name).or_insert_with(|| Value::Object(Map::new()));
                if let Some(map) = map.as_object_mut() {
                    map.insert(key.to_owned(), value.unwrap_or_else(|| Value::String(String::new())));
                }
            }
            (Resolved::Struct(_, one), Wire::Bytes(raw)) => {
                // Protobuf requires that a repeated occurrence of a message is merged.
                let inner = object.entry(name).or_insert_with(|| Value::Object(Map::new()));
                if let Some(inner) = inner.as_object_mut() {
                    self.message(one, &[], raw, inner, depth + 1)?;
                }
            }
            (_, wire) => {
                let value = self.value(&field.node.shape, wire, name, depth)?;
                let is_zero = value.is_null() || value == "" || value == 0 || value == false;
                let kept = field.required || field.wire.optional;
                if !value.is_null() && (!is_zero || kept) {
                    object.insert(name.to_owned(), value);
                }
            }
        }
        Ok(())
    }

    /// Decodes a map value. A list in a map is a message with the items in field 1 (`ExtraValue`).
    fn map_value(
        &self,
        shape: &Shape,
        wire: Wire<'_>,
        name: &str,
        depth: usize,
    ) -> Result<Value, ProtobufError> {
        let (Shape::List(item), Wire::Bytes(raw)) = (shape, wire) else {
            return self.value(shape, wire, name, depth);
        };
        let mut items = Vec::new();
        for part in Fields(raw) {
            if let (1, wire) = part.ok_or_else(|| malformed(name))? {
                items.push(self.value(&item.shape, wire, name, depth)?);
            }
        }
        Ok(Value::Array(items))
    }

    fn value(&self, shape: &Shape, wire: Wire<'_>, name: &str, depth: usize) -> Result<Value, ProtobufError> {
        if let (Some(either), Wire::Bytes(raw)) = (Either::of(self.set, shape), wire) {
            return self.either(either, raw, name, depth);
        }
        Ok(match (self.set.resolve(shape), wire) {
            (Resolved::Struct(_, one), Wire::Bytes(raw)) => {
                let mut object = Map::new();
                self.message(one, &[], raw, &mut object, depth + 1)?;
                Value::Object(object)
            }
            (Resolved::Shape(shape), Wire::Bytes(raw)) => match shape {
                Shape::String => utf8(raw, name)?.into(),
                Shape::Bytes => base64(raw).into(),
                Shape::Time | Shape::MicroTime => time(raw, matches!(shape, Shape::MicroTime), name)?,
                Shape::Quantity => match only(raw, name)? {
                    Some(text) if !text.is_empty() => utf8(text, name)?.into(),
                    _ => "0".into(),
                },
                Shape::IntOrString => int_or_string(raw, name)?,
                Shape::Any => match only(raw, name)? {
                    Some(json) => serde_json::from_slice(json).map_err(|_| malformed(name))?,
                    None => Value::Null,
                },
                _ => return Err(malformed(name)),
            },
            (Resolved::Shape(Shape::Bool), Wire::Varint(number)) => (number != 0).into(),
            (Resolved::Shape(Shape::Int32 | Shape::Int64), Wire::Varint(number)) => {
                number.cast_signed().into()
            }
            (Resolved::Shape(Shape::Number), Wire::Fixed64(bits)) => f64::from_bits(bits).into(),
            _ => return Err(malformed(name)),
        })
    }
}

/// The bytes of field 1.
fn only<'a>(raw: &'a [u8], name: &str) -> Result<Option<&'a [u8]>, ProtobufError> {
    let mut found = None;
    for part in Fields(raw) {
        if let (1, Wire::Bytes(bytes)) = part.ok_or_else(|| malformed(name))? {
            found = Some(bytes);
        }
    }
    Ok(found)
}

/// Decodes seconds and nanoseconds. If both are zero, this is Go's zero time, which JSON omits.
fn time(raw: &[u8], micro: bool, name: &str) -> Result<Value, ProtobufError> {
    let (mut seconds, mut nanos) = (0_i64, 0_i64);
    for part in Fields(raw) {
        match part.ok_or_else(|| malformed(name))? {
            (1, Wire::Varint(number)) => seconds = number.cast_signed(),
            (2, Wire::Varint(number)) => nanos = number.cast_signed(),
            _ => {}
        }
    }
    if seconds == 0 && nanos == 0 {
        return Ok(Value::Null);
    }
    let nanos = i32::try_from(nanos).map_err(|_| malformed(name))?;
    let time = jiff::Timestamp::new(seconds, nanos).map_err(|_| malformed(name))?;
    let format = if micro { "%Y-%m-%dT%H:%M:%S.%6fZ" } else { "%Y-%m-%dT%H:%M:%SZ" };
    Ok(time.strftime(format).to_string().into())
}

fn int_or_string(raw: &[u8], name: &str) -> Result<Value, ProtobufError> {
    let (mut is_string, mut number, mut text) = (false, 0_i64, "");
    for part in Fields(raw) {
        match part.ok_or_else(|| malformed(name))? {
            (1, Wire::Varint(kind)) => is_string = kind != 0,
            (2, Wire::Varint(value)) => number = value.cast_signed(),
            (3, Wire::Bytes(value)) => text = utf8(value, name)?,
            _ => {}
        }
    }
    Ok(if is_string { text.into() } else { number.into() })
}

pub(super) fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests;
