//! Decodes JSON against a schema, with the errors that Go's decoder reports.
//!
//! Unknown and duplicate fields are collected and removed; `fieldValidation` decides whether they are errors. Wrong
//! types always fail. Values that a round trip through Go would drop are dropped: nulls, and empty lists and maps in
//! optional fields. Times, quantities and base64 are canonicalized.

use super::{Resolved, SchemaSet, Shape, StructType, TypeId, protobuf};
use crate::extent::{MAX_PATH_BYTES, paths_too_long};
use crate::quantity::Quantity;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt::{self, Write};

/// Maximum number of errors collected for one body, as upstream.
const MAX_ERRORS: usize = 100;
/// 0000-01-01T00:00:00Z in Unix seconds.
const YEAR_ZERO: i64 = -62_167_219_200;

/// The reason a body cannot be decoded. All variants are returned as 400 and are not retryable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The body is invalid JSON.
    #[error("{message}")]
    Syntax {
        /// The parser's message.
        message: String,
    },
    /// A value has the wrong type.
    #[error("{message}")]
    Type {
        /// The message of Go's decoder.
        message: String,
    },
    /// `fieldValidation=Strict` and there are unknown or duplicate fields.
    #[error("strict decoding error: {}", faults.join(", "))]
    Strict {
        /// Such as `unknown field "spec.foo"`.
        faults: Vec<String>,
    },
}

/// A decoded body.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// The value, known fields only.
    pub value: Value,
    /// `unknown field "spec.foo"`, `duplicate field "spec.bar"`: the warnings of
    /// `fieldValidation=Warn`.
    pub faults: Vec<String>,
}

impl Decoded {
    /// Returns the value if it had no unknown or duplicate fields, as `fieldValidation=Strict` requires.
    ///
    /// # Errors
    /// [`DecodeError::Strict`] lists those fields.
    pub fn strict(self) -> Result<Value, DecodeError> {
        if self.faults.is_empty() { Ok(self.value) } else { Err(DecodeError::Strict { faults: self.faults }) }
    }
}

/// Parses JSON and reports duplicate fields. The last occurrence wins.
///
/// # Errors
/// [`DecodeError::Syntax`]
pub fn parse_json(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    let scan = RefCell::new(Scan::default());
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let syntax = |fault: serde_json::Error| DecodeError::Syntax { message: fault.to_string() };
    let value = Seed { scan: &scan }.deserialize(&mut deserializer).map_err(syntax)?;
    deserializer.end().map_err(syntax)?;
    Ok(Decoded { value, faults: scan.into_inner().faults })
}

/// Merges duplicate and unknown fields in the order of the input. An unknown field is not also reported as a duplicate.
fn in_order(bytes: &[u8], duplicates: &[String], unknown: Vec<String>) -> Vec<String> {
    if unknown.is_empty() {
        return duplicates.to_vec();
    }
    fn field(fault: &str) -> &str {
        fault.split_once('"').map_or("", |(_, path)| path.trim_end_matches('"'))
    }
    let order: HashMap<String, usize> =
        unknown.iter().chain(duplicates).map(|fault| (field(fault).to_owned(), usize::MAX)).collect();
    let is_known = |duplicate: &&String| !unknown.iter().any(|other| field(other) == field(duplicate));
    let mut faults: Vec<String> = duplicates.iter().filter(is_known).cloned().collect();
    faults.extend(unknown);
    let scan = RefCell::new(Scan { order, ..Scan::default() });
    // The input has already been parsed successfully.
    let _ = Seed { scan: &scan }.deserialize(&mut serde_json::Deserializer::from_slice(bytes));
    let order = scan.into_inner().order;
    faults.sort_by_key(|fault| order.get(field(fault)).copied());
    faults
}

impl SchemaSet {
    /// Parses and checks a body of the type.
    ///
    /// # Errors
    /// [`DecodeError::Syntax`] and [`DecodeError::Type`]; unknown and duplicate fields are in
    /// [`Decoded::faults`].
    pub fn decode(&self, id: TypeId, bytes: &[u8]) -> Result<Decoded, DecodeError> {
        let mut decoded = parse_json(bytes)?;
        let unknown = self.normalize(id, &mut decoded.value)?;
        decoded.faults = in_order(bytes, &decoded.faults, unknown);
        decoded.faults.truncate(MAX_ERRORS);
        Ok(decoded)
    }

    /// Checks and cleans a value of the type in place; returns the unknown fields, which are
    /// removed, as `unknown field "…"`.
    ///
    /// # Errors
    /// [`DecodeError::Type`]
    pub fn normalize(&self, id: TypeId, value: &mut Value) -> Result<Vec<String>, DecodeError> {
        let mut walk = Walk { set: self, unknown: Vec::new() };
        let Some(one) = self.get(id) else { return Ok(Vec::new()) };
        walk.object(one, value)?;
        Ok(walk.unknown.into_iter().map(|path| format!("unknown field \"{path}\"")).collect())
    }
}

// === impl duplicate scan ===

#[derive(Default)]
struct Scan {
    path: Vec<Step>,
    faults: Vec<String>,
    /// For each field of interest, the number of fields that precede it.
    order: HashMap<String, usize>,
    fields: usize,
    /// Length of the keys in `path`.
    path_length: usize,
    /// Sum of `path_length` over all values so far.
    path_bytes: usize,
}

enum Step {
    Field(String),
    Index(usize),
}

impl Scan {
    fn note_place(&mut self) {
        self.fields += 1;
        if !self.order.is_empty()
            && let Some(place) = self.order.get_mut(&render(self.path.iter()))
        {
            *place = self.fields.min(*place);
        }
    }
}

fn render<'a>(steps: impl Iterator<Item = &'a Step>) -> String {
    let mut text = String::new();
    for step in steps {
        match step {
            Step::Field(name) => {
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(name);
            }
            Step::Index(at) => {
                let _ = write!(text, "[{at}]");
            }
        }
    }
    text
}

struct Seed<'a> {
    scan: &'a RefCell<Scan>,
}

impl<'de> DeserializeSeed<'de> for Seed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let mut scan = self.scan.borrow_mut();
        scan.path_bytes += scan.path_length;
        if scan.path_bytes > MAX_PATH_BYTES {
            return Err(D::Error::custom(paths_too_long()));
        }
        drop(scan);
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E>(self, v: bool) -> Result<Value, E> {
        Ok(Value::Bool(v))
    }

    fn visit_i64<E>(self, v: i64) -> Result<Value, E> {
        Ok(v.into())
    }

    fn visit_u64<E>(self, v: u64) -> Result<Value, E> {
        Ok(v.into())
    }

    fn visit_f64<E>(self, v: f64) -> Result<Value, E> {
        Ok(Number::from_f64(v).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, v: &str) -> Result<Value, E> {
        Ok(Value::String(v.to_owned()))
    }

    fn visit_string<E>(self, v: String) -> Result<Value, E> {
        Ok(Value::String(v))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        Deserialize::deserialize(deserializer)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        loop {
            self.scan.borrow_mut().path.push(Step::Index(items.len()));
            let item = seq.next_element_seed(Seed { scan: self.scan })?;
            self.scan.borrow_mut().path.pop();
            match item {
                Some(item) => items.push(item),
                None => return Ok(Value::Array(items)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            {
                let is_duplicate = object.contains_key(&key);
                let mut scan = self.scan.borrow_mut();
                scan.path_length += key.len();
                scan.path.push(Step::Field(key));
                scan.note_place();
                if is_duplicate && scan.faults.len() < MAX_ERRORS {
                    let fault = format!("duplicate field \"{}\"", render(scan.path.iter()));
                    if !scan.faults.contains(&fault) {
                        scan.faults.push(fault);
                    }
                }
            }
            let value = map.next_value_seed(Seed { scan: self.scan })?;
            let mut scan = self.scan.borrow_mut();
            if let Some(Step::Field(key)) = scan.path.pop() {
                scan.path_length -= key.len();
                object.insert(key, value);
            }
        }
        Ok(Value::Object(object))
    }
}

// === impl typed walk ===

struct Walk<'a> {
    set: &'a SchemaSet,
    /// Paths of unknown fields, relative to the current object. Each parent adds its prefix.
    unknown: Vec<String>,
}

/// A type error being propagated. Each enclosing struct adds its field name.
enum TypeError {
    Mismatch { found: String, wanted: String, owner: Option<String>, fields: Vec<String> },
    Custom(String),
}

impl TypeError {
    fn mismatch(value: &Value, wanted: impl Into<String>) -> Self {
        Self::Mismatch { found: describe(value), wanted: wanted.into(), owner: None, fields: Vec::new() }
    }

    fn within(mut self, owner: &StructType, field: &str) -> Self {
        if let Self::Mismatch { owner: name, fields, .. } = &mut self {
            name.get_or_insert_with(|| owner.short_name().to_owned());
            fields.push(field.to_owned());
        }
        self
    }
}

impl From<TypeError> for DecodeError {
    fn from(fault: TypeError) -> Self {
        let message = match fault {
            TypeError::Custom(message) => message,
            TypeError::Mismatch { found, wanted, owner: Some(owner), mut fields } => {
                fields.reverse();
                let path = fields.join(".");
                format!("json: cannot unmarshal {found} into Go struct field {owner}.{path} of type {wanted}")
            }
            TypeError::Mismatch { found, wanted, owner: None, .. } => {
                format!("json: cannot unmarshal {found} into Go value of type {wanted}")
            }
        };
        Self::Type { message }
    }
}

/// Returns Go's name for the type of a JSON value.
fn describe(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "bool".to_owned(),
        Value::Number(number) if number.is_i64() => "number".to_owned(),
        Value::Number(number) => format!("number {number}"),
        Value::String(_) => "string".to_owned(),
        Value::Array(_) => "array".to_owned(),
        Value::Object(_) => "object".to_owned(),
    }
}

/// Returns Go's name for a struct type, whose package is the API version.
fn go_struct(one: &StructType) -> String {
    let mut parts = one.name.rsplit('.');
    let short = parts.next().unwrap_or_default();
    format!("{}.{short}", parts.next().unwrap_or_default())
}

impl Walk<'_> {
    fn go_type(&self, shape: &Shape) -> String {
        match shape {
            Shape::Any => "interface {}".to_owned(),
            Shape::String => "string".to_owned(),
            Shape::Bytes => "[]uint8".to_owned(),
            Shape::Time => "v1.Time".to_owned(),
            Shape::MicroTime => "v1.MicroTime".to_owned(),
            Shape::Duration => "v1.Duration".to_owned(),
            Shape::Bool => "bool".to_owned(),
            Shape::Int32 => "int32".to_owned(),
            Shape::Int64 => "int64".to_owned(),
            Shape::Number => "float64".to_owned(),
            Shape::IntOrString => "intstr.IntOrString".to_owned(),
            Shape::Quantity => "resource.Quantity".to_owned(),
            Shape::List(item) => format!("[]{}", self.go_type(&item.shape)),
            Shape::Map(item) => format!("map[string]{}", self.go_type(&item.shape)),
            Shape::Struct(_) => match self.set.resolve(shape) {
                Resolved::Struct(_, one) => go_struct(one),
                Resolved::Shape(alias) => self.go_type(alias),
            },
        }
    }

    /// Prefixes the unknown fields found since index `before`.
    fn prefix(&mut self, before: usize, step: &str) {
        for path in self.unknown.iter_mut().skip(before) {
            let dot = if path.starts_with('[') { "" } else { "." };
            *path = format!("{step}{dot}{path}");
        }
    }

    fn object(&mut self, one: &StructType, value: &mut Value) -> Result<(), TypeError> {
        let Some(object) = value.as_object_mut() else {
            return Err(TypeError::mismatch(value, go_struct(one)));
        };
        // Usually no field is dropped.
        let mut dropped = Vec::new();
        for (key, value) in object.iter_mut() {
            if !self.member(one, key, value)? {
                dropped.push(key.clone());
            }
        }
        for key in dropped {
            object.remove(&key);
        }
        Ok(())
    }

    /// Checks a member of a struct and returns whether to keep it.
    fn member(&mut self, one: &StructType, key: &str, value: &mut Value) -> Result<bool, TypeError> {
        let Some(field) = one.field(key) else {
            if !one.open && self.unknown.len() < MAX_ERRORS {
                self.unknown.push(key.to_owned());
            }
            return Ok(one.open);
        };
        if value.is_null() {
            return Ok(field.node.merge().nullable);
        }
        let before = self.unknown.len();
        self.shape(&field.node.shape, value).map_err(|fault| fault.within(one, key))?;
        self.prefix(before, key);
        let empty = match &*value {
            Value::Array(items) => items.is_empty(),
            Value::Object(entries) => entries.is_empty() && matches!(field.node.shape, Shape::Map(_)),
            _ => false,
        };
        Ok(!empty || field.required || one.open || matches!(field.node.shape, Shape::Any))
    }

    fn shape(&mut self, shape: &Shape, value: &mut Value) -> Result<(), TypeError> {
        match shape {
            Shape::Any => {}
            Shape::String | Shape::Duration if value.is_string() => {}
            Shape::Bool if value.is_boolean() => {}
            Shape::Number if value.is_number() => {}
            Shape::Int32 if value.as_i64().is_some_and(|n| i32::try_from(n).is_ok()) => {}
            Shape::Int32 if value.is_i64() => {
                return Err(TypeError::Mismatch {
                    found: format!("number {value}"),
                    wanted: "int32".to_owned(),
                    owner: None,
                    fields: Vec::new(),
                });
            }
            Shape::Int64 if value.is_i64() => {}
            Shape::IntOrString => int_or_string(value)?,
            Shape::Quantity => quantity(value)?,
            Shape::Bytes if value.is_string() => bytes(value)?,
            Shape::Time => time(value, "2006-01-02T15:04:05Z07:00", "%Y-%m-%dT%H:%M:%SZ")?,
            Shape::MicroTime => time(value, "2006-01-02T15:04:05.000000Z07:00", "%Y-%m-%dT%H:%M:%S.%6fZ")?,
            Shape::List(item) => {
                let Some(items) = value.as_array_mut() else {
                    return Err(TypeError::mismatch(value, self.go_type(shape)));
                };
                for (at, inner) in items.iter_mut().enumerate() {
                    let before = self.unknown.len();
                    self.element(&item.shape, inner)?;
                    if self.unknown.len() > before {
                        self.prefix(before, &format!("[{at}]"));
                    }
                }
            }
            Shape::Map(item) => {
                let Some(entries) = value.as_object_mut() else {
                    return Err(TypeError::mismatch(value, self.go_type(shape)));
                };
                for (key, inner) in entries.iter_mut() {
                    let before = self.unknown.len();
                    self.element(&item.shape, inner)?;
                    self.prefix(before, key);
                }
            }
            Shape::Struct(_) => match self.set.resolve(shape) {
                Resolved::Struct(_, one) => self.object(one, value)?,
                Resolved::Shape(alias) => self.shape(alias, value)?,
            },
            _ => return Err(TypeError::mismatch(value, self.go_type(shape))),
        }
        Ok(())
    }

    /// Checks an item of a list or map. Null becomes Go's zero value.
    fn element(&mut self, shape: &Shape, value: &mut Value) -> Result<(), TypeError> {
        if value.is_null() {
            match self.set.resolve(shape) {
                Resolved::Struct(..) | Resolved::Shape(Shape::Map(_)) => *value = Value::Object(Map::new()),
                Resolved::Shape(Shape::String | Shape::Bytes) => *value = Value::String(String::new()),
                Resolved::Shape(Shape::Int32 | Shape::Int64 | Shape::IntOrString) => *value = 0.into(),
                Resolved::Shape(Shape::Bool) => *value = false.into(),
                Resolved::Shape(Shape::Quantity) => *value = "0".into(),
                Resolved::Shape(_) => return Ok(()),
            }
        }
        self.shape(shape, value)
    }
}

fn int_or_string(value: &Value) -> Result<(), TypeError> {
    if value.is_string() || value.as_i64().is_some_and(|n| i32::try_from(n).is_ok()) {
        return Ok(());
    }
    let found = if value.is_number() { format!("number {value}") } else { describe(value) };
    Err(TypeError::Custom(format!("json: cannot unmarshal {found} into Go value of type int32")))
}

fn quantity(value: &mut Value) -> Result<(), TypeError> {
    let parsed = match &*value {
        Value::String(text) => Quantity::parse(text.trim()),
        Value::Number(number) => Quantity::parse(&number.to_string()),
        _ => Err(crate::quantity::QuantityError::Format),
    };
    *value = Value::String(parsed.map_err(|fault| TypeError::Custom(fault.to_string()))?.to_string());
    Ok(())
}

fn time(value: &mut Value, layout: &str, format: &str) -> Result<(), TypeError> {
    let Some(text) = value.as_str() else {
        let found = describe(value);
        return Err(TypeError::Custom(format!(
            "json: cannot unmarshal {found} into Go value of type string"
        )));
    };
    // RFC 3339 has no negative years, so no client could read the result.
    let parsed = text.parse::<jiff::Timestamp>().ok().filter(|time| time.as_second() >= YEAR_ZERO);
    let parsed = parsed.ok_or_else(|| {
        TypeError::Custom(format!("parsing time {text:?} as {layout:?}: cannot parse {text:?} as \"2006\""))
    })?;
    *value = Value::String(parsed.strftime(format).to_string());
    Ok(())
}

/// Removes line breaks and clears the unused bits of the last digit. Go ignores both, and other decoders reject them.
fn bytes(value: &mut Value) -> Result<(), TypeError> {
    let Value::String(text) = value else { return Ok(()) };
    base64(text).map_err(|at| TypeError::Custom(format!("illegal base64 data at input byte {at}")))?;

    if text.contains(['\n', '\r']) {
        text.retain(|c| !matches!(c, '\n' | '\r'));
    }

    if text.ends_with('=') {
        let mut last = Vec::new();
        let group = text.split_off(text.len() - 4);
        protobuf::decode_base64(group.as_bytes(), &mut last);
        text.push_str(&protobuf::base64(&last));
    }
    Ok(())
}

/// Validates padded standard base64, allowing line breaks. The error is the offset that Go reports.
fn base64(text: &str) -> Result<(), usize> {
    let mut count = 0_usize;
    let mut padding = 0_usize;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'\n' | b'\r' => {}
            b'=' if count % 4 >= 2 && padding < 2 => {
                count += 1;
                padding += 1;
            }
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/' if padding == 0 => count += 1,
            _ => return Err(at),
        }
    }
    if count.is_multiple_of(4) { Ok(()) } else { Err(text.len()) }
}
