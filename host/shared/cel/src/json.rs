//! Conversions between JSON and CEL values.

use crate::declared::{Decl, ListKind};
use crate::eval::Failure;
use crate::functions::time::parse_duration;
use crate::names::{escape, unescape};
use crate::types::Type;
use crate::value::{Key, List, Map, Text, Value};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;
use std::sync::Arc;

impl<'a> Value<'a> {
    /// Wraps JSON as a value of the declared type. Without a declaration, the type is inferred.
    ///
    /// # Errors
    /// Fails if the JSON does not match the declaration.
    pub fn of_json(json: &'a Json, decl: Option<&'a Decl>) -> Result<Self, Failure> {
        let decl = decl.filter(|decl| !matches!(decl.of, Type::Dyn));
        let Some(decl) = decl else { return Ok(Self::of_any(json)) };
        let invalid = || Failure::new(format!("invalid data, expected {}, got {}", decl.of, kind(json)));
        let value = match (&decl.of, json) {
            (_, Json::Null) => Self::Null,
            (Type::List(_), Json::Array(items)) => Self::List(List::Json(items, Some(decl))),
            (Type::Map(_) | Type::Object(_), Json::Object(map)) => Self::Map(Map::Json(map, Some(decl))),
            (Type::String, Json::String(text)) => Self::String(Text::Borrowed(text)),
            (Type::Bool, Json::Bool(is)) => Self::Bool(*is),
            (Type::Int, Json::Number(number)) => match (number.as_i64(), number.as_f64()) {
                (Some(number), _) => Self::Int(number),
                // A number that the schema accepts as an integer is an integer here too.
                (None, Some(float)) => {
                    let whole = crate::value::whole(float).and_then(|whole| i64::try_from(whole).ok());
                    Self::Int(whole.ok_or_else(invalid)?)
                }
                (None, None) => return Err(invalid()),
            },
            (Type::Double, Json::Number(number)) => Self::Double(number.as_f64().ok_or_else(invalid)?),
            (Type::Bytes, Json::String(text)) => {
                let bytes = STANDARD
                    .decode(text)
                    .map_err(|e| Failure::new(format!("Invalid byte formatted string {text}: {e}")))?;
                Self::Bytes(bytes.into())
            }
            (Type::Duration, Json::String(text)) => Self::Duration(
                parse_duration(text).ok_or_else(|| Failure::new(format!("Invalid duration {text}")))?,
            ),
            (Type::Timestamp, Json::String(text)) => {
                let date = format!("{text}T00:00:00Z");
                let timestamp = if text.len() == 10 { &date } else { text };
                let reason = |e| Failure::new(format!("Invalid date-time formatted string {text}: {e}"));
                Self::Timestamp(timestamp.parse().map_err(reason)?)
            }
            _ => return Err(invalid()),
        };
        Ok(value)
    }

    fn of_any(json: &'a Json) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(is) => Self::Bool(*is),
            Json::Number(number) => match (number.as_i64(), number.as_u64()) {
                (Some(number), _) => Self::Int(number),
                (None, Some(number)) => Self::Uint(number),
                (None, None) => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Json::String(text) => Self::String(Text::Borrowed(text)),
            Json::Array(items) => Self::List(List::Json(items, None)),
            Json::Object(map) => Self::Map(Map::Json(map, None)),
        }
    }

    /// Converts the value to JSON. Timestamps and durations become strings, and bytes become base64.
    ///
    /// # Errors
    /// Fails if the value has no JSON form.
    pub fn to_json(&self) -> Result<Json, Failure> {
        let reason = || Failure::new(format!("unsupported type conversion of {} to JSON", self.type_name()));
        let json = match self {
            Self::Null => Json::Null,
            Self::Bool(is) => (*is).into(),
            Self::Int(number) => (*number).into(),
            Self::Uint(number) => (*number).into(),
            Self::Double(number) => match crate::value::whole(*number).and_then(|n| i64::try_from(n).ok()) {
                Some(whole) => whole.into(),
                None => serde_json::Number::from_f64(*number).ok_or_else(reason)?.into(),
            },
            Self::String(text) => (**text).into(),
            Self::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Self::Timestamp(_) | Self::Duration(_) => crate::functions::convert::text(self)?.into(),
            Self::List(List::Json(items, _)) => items.to_vec().into(),
            Self::List(List::Values(items)) => {
                items.iter().map(Self::to_json).collect::<Result<Vec<_>, _>>()?.into()
            }
            Self::Map(Map::Json(map, _)) => Json::Object((*map).clone()),
            Self::Map(Map::Values(entries) | Map::Domains(entries)) => {
                let mut out = serde_json::Map::new();
                for (key, value) in &**entries {
                    let Key::String(key) = key else { return Err(reason()) };
                    out.insert((**key).to_owned(), value.to_json()?);
                }
                out.into()
            }
            Self::Optional(Some(inner)) => inner.to_json()?,
            Self::Built(built) => {
                let mut out = serde_json::Map::new();
                for (field, value) in &built.fields {
                    out.insert(field.clone(), value.to_json()?);
                }
                out.into()
            }
            Self::Optional(None) | Self::Type(_) | Self::Opaque(_) => return Err(reason()),
        };
        Ok(json)
    }
}

fn kind(json: &Json) -> &'static str {
    match json {
        Json::Null => "null",
        Json::Bool(_) => "bool",
        Json::Number(number) if number.is_f64() => "float64",
        Json::Number(_) => "int64",
        Json::String(_) => "string",
        Json::Array(_) => "list",
        Json::Object(_) => "map",
    }
}

impl<'a> List<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json(items, _) => items.len(),
            Self::Values(items) => items.len(),
        }
    }

    pub(crate) fn get(&self, at: usize) -> Option<Result<Value<'a>, Failure>> {
        match self {
            Self::Json(items, decl) => {
                let inner = decl.and_then(|decl| decl.items.as_deref());
                items.get(at).map(|item| Value::of_json(item, inner))
            }
            Self::Values(items) => items.get(at).cloned().map(Ok),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Result<Value<'a>, Failure>> + '_ {
        (0..self.len()).filter_map(|at| self.get(at))
    }

    pub(crate) fn to_vec(&self) -> Result<Vec<Value<'a>>, Failure> {
        self.iter().collect()
    }

    /// Returns how the list is compared and concatenated.
    pub(crate) fn kind(&self) -> &ListKind {
        match self {
            Self::Json(_, Some(decl)) => &decl.kind,
            _ => &ListKind::Atomic,
        }
    }
}

impl<'a> Map<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json(map, _) => map.len(),
            Self::Values(entries) | Self::Domains(entries) => entries.len(),
        }
    }

    /// Looks up a key. For a declared object, the key is the field's escaped identifier.
    pub(crate) fn get(&self, key: &Value<'_>) -> Option<Result<Value<'a>, Failure>> {
        match (self, key) {
            (Self::Values(entries) | Self::Domains(entries), key) => {
                entries.get(&Key::of(key)?).cloned().map(Ok)
            }
            (Self::Json(map, decl), Value::String(key)) => match decl {
                None => map.get(&**key).map(|json| Ok(Value::of_any(json))),
                Some(decl) if matches!(decl.of, Type::Object(_)) => {
                    let inner = decl.field(key)?;
                    let json = map.get(&**key).or_else(|| map.get(&unescape(key)?))?;
                    (!json.is_null()).then(|| Value::of_json(json, Some(inner)))
                }
                Some(decl) => map.get(&**key).map(|json| Value::of_json(json, decl.items.as_deref())),
            },
            (Self::Json(..), _) => None,
        }
    }

    /// Like [`Self::get`], but returns the default value for an unknown key, if the map has one.
    pub(crate) fn index(&self, key: &Value<'_>) -> Option<Result<Value<'a>, Failure>> {
        let empty = || Ok(Value::Map(Self::Values(Arc::default())));
        self.get(key).or_else(|| matches!(self, Self::Domains(_)).then(empty))
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        match self {
            Self::Values(entries) | Self::Domains(entries) => entries.keys().cloned().collect(),
            Self::Json(map, decl) => {
                let object = decl.filter(|decl| matches!(decl.of, Type::Object(_)));
                let key = |name: &String| match object {
                    None => Some(Key::String(name.as_str().into())),
                    Some(decl) => {
                        let identifier = escape(name)?;
                        decl.field(&identifier).is_some().then(|| Key::String(Arc::from(identifier)))
                    }
                };
                map.keys().filter_map(key).collect()
            }
        }
    }
}
