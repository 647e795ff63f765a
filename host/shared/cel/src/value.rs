//! Values of expressions.

use crate::authorizer::Checks;
use crate::declared::Decl;
use crate::functions::format::Format;
use crate::functions::semver::Version;
use crate::functions::url::Url;
use crate::types::Type;
use jiff::Timestamp;
use orlop_apimachinery::Quantity;
use serde_json::Value as Json;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

/// A value, which may borrow from JSON.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A float.
    Double(f64),
    /// A string.
    String(Text<'a>),
    /// Bytes.
    Bytes(Arc<[u8]>),
    /// A timestamp.
    Timestamp(Timestamp),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A list.
    List(List<'a>),
    /// A map, or an object.
    Map(Map<'a>),
    /// A value that may be absent.
    Optional(Option<Arc<Value<'a>>>),
    /// A type, by its name.
    Type(Arc<str>),
    /// An object built by an object literal.
    Built(Arc<Built<'a>>),
    /// A value that only library functions handle.
    Opaque(Arc<Opaque<'a>>),
}

/// `Object.spec{replicas: 3}`
#[derive(Clone, Debug)]
pub struct Built<'a> {
    /// `Object.spec`
    pub name: Box<str>,
    /// Keyed by field name, not by escaped identifier.
    pub fields: BTreeMap<String, Value<'a>>,
}

impl Built<'_> {
    /// Returns a message if a nested object's type name does not match its path: `Object.spec` belongs at `spec`.
    #[must_use]
    pub fn misnamed(&self) -> Option<String> {
        self.misnamed_at("Object")
    }

    fn misnamed_at(&self, place: &str) -> Option<String> {
        if *self.name != *place {
            return Some(format!(
                "unexpected type name {:?}, expected {place:?}, which matches field name path from root Object type",
                self.name
            ));
        }
        self.fields.iter().find_map(|(field, value)| misnamed(value, &format!("{place}.{field}")))
    }
}

/// Checks the type names in a field's value. The items of a list use the list's path.
fn misnamed(value: &Value<'_>, place: &str) -> Option<String> {
    match value {
        Value::Built(built) => built.misnamed_at(place),
        Value::List(List::Values(items)) => items.iter().find_map(|item| misnamed(item, place)),
        Value::Map(Map::Values(entries)) => entries.values().find_map(|value| misnamed(value, place)),
        _ => None,
    }
}

/// Values that only library functions create and consume.
#[derive(Clone, Debug)]
pub enum Opaque<'a> {
    #[doc(hidden)]
    Quantity(Quantity),
    #[doc(hidden)]
    Ip(IpAddr),
    #[doc(hidden)]
    Cidr(ipnet::IpNet),
    #[doc(hidden)]
    Url(Url),
    #[doc(hidden)]
    Semver(Version),
    #[doc(hidden)]
    Format(&'static Format),
    #[doc(hidden)]
    Checks(Checks<'a>),
}

/// A string that is borrowed if possible.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    /// Borrowed from data that outlives the evaluation.
    Borrowed(&'a str),
    /// Created during the evaluation.
    Shared(Arc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl From<String> for Text<'_> {
    fn from(text: String) -> Self {
        Self::Shared(text.into())
    }
}

impl<'a> From<&'a str> for Text<'a> {
    fn from(text: &'a str) -> Self {
        Self::Borrowed(text)
    }
}

/// A list.
#[derive(Clone, Debug)]
pub enum List<'a> {
    /// A view of JSON with its declaration. Without one, types are inferred from the values.
    Json(&'a [Json], Option<&'a Decl>),
    /// Made by an expression.
    Values(Arc<Vec<Value<'a>>>),
}

/// A map, or an object.
#[derive(Clone, Debug)]
pub enum Map<'a> {
    /// A view of JSON with its declaration. Without one, types are inferred from the values.
    Json(&'a serde_json::Map<String, Json>, Option<&'a Decl>),
    /// Made by an expression.
    Values(Arc<BTreeMap<Key, Value<'a>>>),
    /// A map of maps, in which indexing with an unknown key gives an empty map.
    Domains(Arc<BTreeMap<Key, Value<'a>>>),
}

/// A map key. Equal numbers are the same key, regardless of their type.
#[derive(Clone, Debug)]
pub enum Key {
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A string.
    String(Arc<str>),
}

impl Key {
    fn rank(&self) -> (u8, i128, &str) {
        match self {
            Self::Bool(is) => (0, i128::from(*is), ""),
            Self::Int(number) => (1, i128::from(*number), ""),
            Self::Uint(number) => (1, i128::from(*number), ""),
            Self::String(text) => (2, 0, text),
        }
    }

    /// Returns `None` for values that cannot be keys.
    pub(crate) fn of(value: &Value<'_>) -> Option<Self> {
        match value {
            Value::Bool(is) => Some(Self::Bool(*is)),
            Value::Int(number) => Some(Self::Int(*number)),
            Value::Uint(number) => Some(Self::Uint(*number)),
            Value::Double(number) => whole(*number).and_then(|n| i64::try_from(n).ok()).map(Self::Int),
            Value::String(text) => Some(Self::String((**text).into())),
            _ => None,
        }
    }

    pub(crate) fn value<'a>(&self) -> Value<'a> {
        match self {
            Self::Bool(is) => Value::Bool(*is),
            Self::Int(number) => Value::Int(*number),
            Self::Uint(number) => Value::Uint(*number),
            Self::String(text) => Value::String(Text::Shared(text.clone())),
        }
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.rank() == other.rank()
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

/// Converts a float to an integer if it has no fraction.
#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
pub(crate) fn whole(number: f64) -> Option<i128> {
    (number.fract() == 0.0 && number.abs() < 1e30).then_some(number as i128)
}

impl<'a> Value<'a> {
    /// Creates an owned string value.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::String(Text::from(text.into()))
    }

    pub(crate) fn list(items: Vec<Self>) -> Self {
        Self::List(List::Values(Arc::new(items)))
    }

    pub(crate) fn map(entries: BTreeMap<Key, Self>) -> Self {
        Self::Map(Map::Values(Arc::new(entries)))
    }

    pub(crate) fn some(value: Self) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    pub(crate) fn opaque(opaque: Opaque<'a>) -> Self {
        Self::Opaque(Arc::new(opaque))
    }

    /// As `type()` names it.
    #[must_use]
    pub fn type_name(&self) -> &str {
        match self {
            Self::Null => Type::Null.name(),
            Self::Bool(_) => Type::Bool.name(),
            Self::Int(_) => Type::Int.name(),
            Self::Uint(_) => Type::Uint.name(),
            Self::Double(_) => Type::Double.name(),
            Self::String(_) => Type::String.name(),
            Self::Bytes(_) => Type::Bytes.name(),
            Self::Timestamp(_) => Type::Timestamp.name(),
            Self::Duration(_) => Type::Duration.name(),
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
            Self::Built(built) => &built.name,
            Self::Opaque(opaque) => match &**opaque {
                Opaque::Quantity(_) => "kubernetes.Quantity",
                Opaque::Ip(_) => "net.IP",
                Opaque::Cidr(_) => "net.CIDR",
                Opaque::Url(_) => "kubernetes.URL",
                Opaque::Semver(_) => "kubernetes.Semver",
                Opaque::Format(_) => "kubernetes.NamedFormat",
                Opaque::Checks(checks) => checks.type_name(),
            },
        }
    }

    /// Returns whether `optional.ofNonZeroValue` treats the value as absent.
    pub(crate) fn is_zero(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Bool(is) => !is,
            Self::Int(number) => *number == 0,
            Self::Uint(number) => *number == 0,
            Self::Double(number) => *number == 0.0,
            Self::String(text) => text.is_empty(),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::Duration(nanos) => *nanos == 0,
            Self::List(list) => list.len() == 0,
            Self::Map(map) => map.len() == 0,
            Self::Optional(inner) => inner.as_ref().is_none_or(|inner| inner.is_zero()),
            Self::Timestamp(_) | Self::Type(_) | Self::Built(_) | Self::Opaque(_) => false,
        }
    }
}
