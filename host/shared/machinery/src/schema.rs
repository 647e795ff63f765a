//! Compact schemas of API types, and the features built on them: decoding with upstream's errors, defaults, merge rules
//! and OpenAPI.
//!
//! A [`SchemaSet`] is a flat table of struct types that refer to each other by [`TypeId`]. The names of built-in types
//! are slices of the embedded text, and all Kubernetes types together take about 300 KB. A CRD's structural schema is
//! converted to the same representation in a set of its own, through [`SchemaSet::add`]; its nested objects become
//! anonymous types.
//!
//! This module checks only types. Strategies validate everything else for built-in kinds.

use crate::gvk::Gvk;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::OnceLock;

pub mod decode;
mod load;
pub mod openapi;
pub mod protobuf;
mod unset;
mod zeros;

pub use decode::{DecodeError, Decoded};
pub use load::LoadError;

/// A name: a slice of the embedded text, or an owned string for types created at run time.
pub type Text = Cow<'static, str>;

/// A struct type of one [`SchemaSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TypeId(u32);

/// A table of types.
#[derive(Debug, Default)]
pub struct SchemaSet {
    types: Vec<StructType>,
    names: HashMap<Text, TypeId>,
    kinds: HashMap<Gvk, TypeId>,
    /// For each type, the indexes of the few fields that have a default or contain a field with one.
    defaulting: OnceLock<Vec<Box<[u32]>>>,
}

/// An object with named fields, or a named alias of another shape.
#[derive(Debug)]
pub struct StructType {
    /// Without `io.k8s.`, such as `api.apps.v1.DeploymentSpec`; unique in the set.
    pub name: Text,
    /// Sorted by name.
    pub fields: Vec<Field>,
    /// Whether server-side apply treats values of this type as atomic.
    pub atomic: bool,
    /// Unknown fields are kept (`x-kubernetes-preserve-unknown-fields`).
    pub open: bool,
    /// The aliased shape, if the type is not an object.
    pub alias: Option<Shape>,
    /// Set for types that clients name by `apiVersion` and `kind`.
    pub kind: Option<Box<Kind>>,
}

/// The names by which clients refer to a type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kind {
    /// Group, version and kind.
    pub gvk: Gvk,
    /// The kind of its list, or empty.
    pub list: Text,
    /// The plural resource name, or empty.
    pub plural: Text,
    /// Whether objects live in namespaces.
    pub namespaced: bool,
}

/// One field of a struct.
#[derive(Debug)]
pub struct Field {
    /// JSON name.
    pub name: Text,
    /// Listed under `required` in OpenAPI, and kept when empty.
    pub required: bool,
    /// The field's protobuf number and Go representation.
    pub wire: Wire,
    /// The field's type.
    pub node: Node,
}

/// How the Go type of a built-in kind holds and encodes a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wire {
    /// The protobuf numbers of any enclosing embedded structs, then the field's own, padded with zeros. All zeros if
    /// the field has no number.
    pub path: [u8; 3],
    /// Whether zero differs from unset, because Go uses a pointer.
    pub optional: bool,
    /// Whether Go holds the struct by value, so that it is never absent.
    pub in_place: bool,
    /// How JSON encodes the field when it is unset. A struct held by value is always encoded.
    pub unset: Unset,
}

/// How Go encodes a field that is not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unset {
    /// The field is omitted (`omitempty`).
    #[default]
    Omitted,
    /// As `null`: times, and pointers and lists without `omitempty`.
    Null,
    /// As the zero value of its type: quantities, and scalars without `omitempty`.
    Zero,
}

/// A type together with the merge rules and default that apply where it is used.
#[derive(Debug)]
pub struct Node {
    /// The type of the values.
    pub shape: Shape,
    /// `None` if there are no merge rules and no default.
    pub merge: Option<Box<Merge>>,
}

/// The type of a value.
#[derive(Debug)]
pub enum Shape {
    /// Any JSON.
    Any,
    /// String.
    String,
    /// Base64.
    Bytes,
    /// RFC 3339 with seconds.
    Time,
    /// RFC 3339 with microseconds.
    MicroTime,
    /// A duration in Go's notation: `1m30s`.
    Duration,
    /// Boolean.
    Bool,
    /// 32-bit integer.
    Int32,
    /// 64-bit integer.
    Int64,
    /// Float.
    Number,
    /// 32-bit integer or string.
    IntOrString,
    /// Quantity, kept in its canonical text.
    Quantity,
    /// Array.
    List(Box<Node>),
    /// Object with arbitrary keys.
    Map(Box<Node>),
    /// Object with named fields.
    Struct(TypeId),
}

/// `x-kubernetes-list-type`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListType {
    /// The list is replaced as a whole.
    Atomic,
    /// Scalars, each at most once.
    Set,
    /// Objects identified by keys.
    Map,
}

/// Merge rules and default of a field.
#[derive(Clone, Debug, Default)]
pub struct Merge {
    /// Server-side apply of lists; `None` means atomic.
    pub list: Option<ListType>,
    /// Keys of a list of type map.
    pub keys: Vec<Text>,
    /// Whether server-side apply treats a map or struct as atomic. `None` defers to the type.
    pub atomic: Option<bool>,
    /// Strategic merge: lists are merged (and not replaced).
    pub patch_merge: bool,
    /// Strategic merge: a struct or map is replaced (and not merged).
    pub patch_replace: bool,
    /// Strategic merge: fields that a patch does not name are cleared.
    pub retain_keys: bool,
    /// Strategic merge: key of list items.
    pub merge_key: Option<Text>,
    /// Schema default.
    pub default: Option<Value>,
    /// `nullable`: an explicit null is kept (CustomResourceDefinitions only).
    pub nullable: bool,
}

static NO_MERGE: Merge = Merge {
    list: None,
    keys: Vec::new(),
    atomic: None,
    patch_merge: false,
    patch_replace: false,
    retain_keys: false,
    merge_key: None,
    default: None,
    nullable: false,
};

impl Node {
    /// A node without merge rules.
    #[must_use]
    pub const fn plain(shape: Shape) -> Self {
        Self { shape, merge: None }
    }

    /// Returns the merge rules, or the default rules if there are none.
    #[must_use]
    pub fn merge(&self) -> &Merge {
        self.merge.as_deref().unwrap_or(&NO_MERGE)
    }
}

impl StructType {
    /// The field of this name.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.get(self.position(name.as_bytes())?)
    }

    fn position(&self, name: &[u8]) -> Option<usize> {
        // Comparing lengths and first bytes is much cheaper than the calls of `memcmp` in a binary search.
        if self.fields.len() > 64 {
            return self.fields.binary_search_by(|field| field.name.as_bytes().cmp(name)).ok();
        }
        let mut names = self.fields.iter().map(|field| field.name.as_bytes());
        names.position(|own| own.len() == name.len() && own.first() == name.first() && own == name)
    }

    /// The name after the package: `DeploymentSpec`.
    #[must_use]
    pub fn short_name(&self) -> &str {
        self.name.rsplit('.').next().unwrap_or_default()
    }
}

impl SchemaSet {
    /// Loads structure files in the format of `host/tools/schemagen`; types may refer to types of
    /// other files of the same call.
    ///
    /// # Errors
    /// [`LoadError`] names the line.
    pub fn load(files: &[&'static str]) -> Result<Self, LoadError> {
        load::load(files)
    }

    /// Adds a type created at run time. Its name must be new: existing types are not replaced.
    pub fn add(&mut self, mut one: StructType) -> TypeId {
        one.fields.sort_by(|a, b| a.name.cmp(&b.name));
        self.defaulting.take();
        let id = TypeId(u32::try_from(self.types.len()).unwrap_or(u32::MAX));
        if let Some(kind) = &one.kind {
            self.kinds.insert(kind.gvk.clone(), id);
        }
        self.names.insert(one.name.clone(), id);
        self.types.push(one);
        id
    }

    /// The type of an id of this set.
    #[must_use]
    pub fn get(&self, id: TypeId) -> Option<&StructType> {
        self.types.get(id.0 as usize)
    }

    /// The type that objects of this kind have.
    #[must_use]
    pub fn by_kind(&self, gvk: &Gvk) -> Option<TypeId> {
        self.kinds.get(gvk).copied()
    }

    /// The type of this name, with or without `io.k8s.`.
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<TypeId> {
        self.names.get(name.strip_prefix("io.k8s.").unwrap_or(name)).copied()
    }

    /// All types, in the order of the files.
    pub fn iter(&self) -> impl Iterator<Item = (TypeId, &StructType)> {
        self.types.iter().enumerate().map(|(at, t)| (TypeId(u32::try_from(at).unwrap_or(u32::MAX)), t))
    }

    /// Follows aliases if the shape refers to a struct type.
    #[must_use]
    pub fn resolve<'a>(&'a self, shape: &'a Shape) -> Resolved<'a> {
        match shape {
            Shape::Struct(id) => match self.get(*id) {
                Some(StructType { alias: Some(alias), .. }) => Resolved::Shape(alias),
                Some(one) => Resolved::Struct(*id, one),
                None => Resolved::Shape(&Shape::Any),
            },
            other => Resolved::Shape(other),
        }
    }

    /// Fills in the schema's static defaults wherever the parent object is present.
    pub fn apply_defaults(&self, id: TypeId, value: &mut Value) {
        self.default_struct(id, value);
    }

    fn default_struct(&self, id: TypeId, value: &mut Value) {
        let (Some(one), Some(object)) = (self.get(id), value.as_object_mut()) else { return };
        let places = self.defaulting.get_or_init(|| self.find_defaulting()).get(id.0 as usize);
        for field in places.into_iter().flatten().filter_map(|at| one.fields.get(*at as usize)) {
            if let Some(default) = &field.node.merge().default
                && !object.contains_key(field.name.as_ref())
            {
                object.insert(field.name.to_string(), default.clone());
            }
            if let Some(inner) = object.get_mut(field.name.as_ref()) {
                self.default_shape(&field.node.shape, inner);
            }
        }
    }

    fn find_defaulting(&self) -> Vec<Box<[u32]>> {
        let mut found: Vec<Box<[u32]>> = vec![Box::default(); self.types.len()];
        // Types refer to one another, and some to themselves.
        loop {
            let places = |one: &StructType| -> Box<[u32]> {
                let counts = |field: &Field| {
                    field.node.merge().default.is_some() || has_defaults(&field.node.shape, &found)
                };
                (0..).zip(&one.fields).filter(|(_, field)| counts(field)).map(|(at, _)| at).collect()
            };
            let next: Vec<Box<[u32]>> = self.types.iter().map(places).collect();
            if next == found {
                return found;
            }
            found = next;
        }
    }

    fn default_shape(&self, shape: &Shape, value: &mut Value) {
        match shape {
            Shape::Struct(id) => self.default_struct(*id, value),
            Shape::List(item) => {
                for inner in value.as_array_mut().into_iter().flatten() {
                    self.default_shape(&item.shape, inner);
                }
            }
            Shape::Map(item) => {
                for (_, inner) in value.as_object_mut().into_iter().flatten() {
                    self.default_shape(&item.shape, inner);
                }
            }
            _ => {}
        }
    }
}

fn has_defaults(shape: &Shape, found: &[Box<[u32]>]) -> bool {
    match shape {
        Shape::Struct(id) => found.get(id.0 as usize).is_some_and(|fields| !fields.is_empty()),
        Shape::List(item) | Shape::Map(item) => has_defaults(&item.shape, found),
        _ => false,
    }
}

/// A shape with its aliases resolved.
#[derive(Clone, Copy, Debug)]
pub enum Resolved<'a> {
    /// An object with named fields.
    Struct(TypeId, &'a StructType),
    /// Anything else.
    Shape(&'a Shape),
}

#[cfg(test)]
pub(crate) mod tests;
