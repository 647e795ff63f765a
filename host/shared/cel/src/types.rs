//! Static types.

use crate::declared::Decl;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The static type of an expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    /// Any value. Operations on it are checked at run time.
    Dyn,
    /// The type of an invalid expression. It is compatible with every type, so that each error is reported once.
    Error,
    /// `null`
    Null,
    /// `true` and `false`
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 64-bit integer.
    Uint,
    /// A float.
    Double,
    /// A string.
    String,
    /// Bytes.
    Bytes,
    /// A timestamp.
    Timestamp,
    /// A duration.
    Duration,
    /// A list of items of one type.
    List(Arc<Type>),
    /// A map of keys to values.
    Map(Arc<(Type, Type)>),
    /// A value that may be absent.
    Optional(Arc<Type>),
    /// A type as a value.
    Type(Arc<Type>),
    /// Named fields.
    Object(Arc<ObjectType>),
    /// A type that only library functions handle, such as quantities, IP addresses and the authorizer.
    Opaque(&'static str),
    /// A type parameter of a signature.
    Param(usize),
}

/// An object with declared fields.
#[derive(Debug)]
pub struct ObjectType {
    /// The name used in error messages.
    pub name: String,
    /// Keyed by escaped identifier.
    pub fields: BTreeMap<String, Decl>,
    /// Whether undeclared fields are allowed.
    pub is_open: bool,
}

impl PartialEq for ObjectType {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl ObjectType {
    /// Returns the declaration of a field. A field whose name is a reserved word is also found by its unescaped name.
    #[must_use]
    pub fn field(&self, identifier: &str) -> Option<&Decl> {
        self.fields.get(identifier).or_else(|| {
            let word = crate::names::is_reserved(identifier);
            word.then(|| self.fields.get(&format!("__{identifier}__"))).flatten()
        })
    }
}

impl Type {
    /// A list of such items.
    #[must_use]
    pub fn list(item: Self) -> Self {
        Self::List(Arc::new(item))
    }

    /// A map.
    #[must_use]
    pub fn map(key: Self, value: Self) -> Self {
        Self::Map(Arc::new((key, value)))
    }

    /// A value of this type, or none.
    #[must_use]
    pub fn optional(inner: Self) -> Self {
        Self::Optional(Arc::new(inner))
    }

    /// The type of `Object{…}`.
    #[must_use]
    pub fn made_object() -> Self {
        let (name, fields) = ("Object".to_owned(), BTreeMap::new());
        Self::Object(Arc::new(ObjectType { name, fields, is_open: true }))
    }

    /// The type of `JSONPatch{…}`.
    #[must_use]
    pub fn json_patch() -> Self {
        let text = || Decl::plain(Self::String);
        Decl::object(
            "JSONPatch",
            [("op", text()), ("path", text()), ("from", text()), ("value", Decl::plain(Self::Dyn))],
        )
        .of
    }

    /// Returns the type that Kubernetes gives a field of `variables`: `dyn`, except for scalars, lists and maps.
    pub(crate) fn erased(&self) -> Self {
        match self {
            Self::List(item) => Self::list(item.erased()),
            Self::Map(of) => Self::map(of.0.erased(), of.1.erased()),
            Self::Optional(_) | Self::Type(_) | Self::Object(_) | Self::Opaque(_) => Self::Dyn,
            other => other.clone(),
        }
    }

    pub(crate) fn is_dyn(&self) -> bool {
        matches!(self, Self::Dyn | Self::Error)
    }

    /// Returns whether values of this type have size 1 in cost estimates.
    pub(crate) fn is_scalar(&self) -> bool {
        match self {
            Self::Bool | Self::Int | Self::Uint | Self::Double | Self::Timestamp | Self::Duration => true,
            Self::Optional(inner) => inner.is_scalar(),
            _ => false,
        }
    }

    /// The name by which expressions know the type of a value: `type(x) == int`.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Dyn | Self::Param(_) => "dyn",
            Self::Error => "error",
            Self::Null => "null_type",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Timestamp => "google.protobuf.Timestamp",
            Self::Duration => "google.protobuf.Duration",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
            Self::Object(object) => &object.name,
            Self::Opaque(name) => name,
        }
    }

    /// Returns the type with this name, if expressions can name it.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let any = || Self::Dyn;
        let found = match name {
            "bool" => Self::Bool,
            "int" => Self::Int,
            "uint" => Self::Uint,
            "double" => Self::Double,
            "string" => Self::String,
            "bytes" => Self::Bytes,
            "null_type" => Self::Null,
            "google.protobuf.Timestamp" => Self::Timestamp,
            "google.protobuf.Duration" => Self::Duration,
            "list" => Self::list(any()),
            "map" => Self::map(any(), any()),
            "optional_type" => Self::optional(any()),
            "type" => Self::Type(Arc::new(any())),
            "net.IP" => Self::Opaque("net.IP"),
            "net.CIDR" => Self::Opaque("net.CIDR"),
            _ => return None,
        };
        Some(found)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error => f.write_str("!error!"),
            Self::Null => f.write_str("null"),
            Self::Timestamp => f.write_str("timestamp"),
            Self::Duration => f.write_str("duration"),
            Self::List(item) => write!(f, "list({item})"),
            Self::Map(of) => write!(f, "map({}, {})", of.0, of.1),
            Self::Optional(inner) => write!(f, "optional_type({inner})"),
            Self::Type(inner) => write!(f, "type({inner})"),
            other => f.write_str(other.name()),
        }
    }
}

/// Formats the argument types of a call for error messages: `(int, string)`, or `list(int).(string)` for a member
/// function.
pub(crate) fn signature(args: &[Type], is_member: bool) -> String {
    let (target, args) = match args.split_first() {
        Some((target, rest)) if is_member => (format!("{target}."), rest),
        _ => (String::new(), args),
    };
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    format!("{target}({})", args.join(", "))
}
