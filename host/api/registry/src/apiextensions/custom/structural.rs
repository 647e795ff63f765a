//! Structural schemas: pruning, defaulting, and conversion to the types that server-side apply needs.

use crate::json::{at, text};
use crate::limits;
use orlop_apimachinery::extent::Extent;
use orlop_apimachinery::schema::{Field, ListType, Merge, Node, SchemaSet, Shape, StructType, TypeId};
use orlop_apimachinery::status::MAX_CAUSES;
use serde_json::{Map, Value};
use std::fmt::Display;

/// Fields that every object has, regardless of its schema.
const OWN: [&str; 3] = ["apiVersion", "kind", "metadata"];

fn is(schema: &Value, key: &str) -> bool {
    schema.get(key).is_some_and(|v| *v == true)
}

pub(crate) fn preserves(schema: &Value) -> bool {
    is(schema, "x-kubernetes-preserve-unknown-fields")
}

/// Removes unknown fields; returns the paths of the first ones.
pub fn prune(schema: &Value, value: &mut Value) -> Vec<String> {
    let mut unknown = Vec::new();
    if !schema.is_null() {
        prune_at(schema, value, true, &"", &mut unknown);
    }
    unknown
}

/// Like [`prune`], for a nested value.
pub(crate) fn prune_inner(schema: &Value, value: &mut Value) -> Vec<String> {
    let mut unknown = Vec::new();
    prune_at(schema, value, false, &"", &mut unknown);
    unknown
}

/// Formats the path of an unknown field. Paths stay unformatted until then, because most objects have no such field.
fn format_path(path: &dyn Display) -> String {
    let text = path.to_string();
    text.strip_prefix('.').unwrap_or(&text).to_owned()
}

fn prune_at(schema: &Value, value: &mut Value, root: bool, path: &dyn Display, unknown: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            let properties = schema.get("properties").and_then(Value::as_object);
            let additional = schema.get("additionalProperties");
            let open = preserves(schema) || additional.is_some_and(|a| *a == true);
            let embedded = root || is(schema, "x-kubernetes-embedded-resource");
            map.retain(|key, inner| {
                let here = format_args!("{path}.{key}");
                if embedded && OWN.contains(&key.as_str()) {
                    // The object's own metadata was decoded by its type.
                    if !root && key == "metadata" {
                        prune_metadata(inner, &format_path(&here), unknown);
                    }
                    return true;
                }
                if let Some(known) = properties.and_then(|p| p.get(key)) {
                    prune_at(known, inner, false, &here, unknown);
                    return true;
                }
                if let Some(known) = additional.filter(|a| a.is_object()) {
                    prune_at(known, inner, false, &here, unknown);
                    return true;
                }
                if !open && unknown.len() < MAX_CAUSES {
                    unknown.push(format_path(&here));
                }
                open
            });
        }
        Value::Array(items) => {
            let Some(schema) = schema.get("items").filter(|i| i.is_object()) else { return };
            for (index, item) in items.iter_mut().enumerate() {
                prune_at(schema, item, false, &format_args!("{path}[{index}]"), unknown);
            }
        }
        _ => {}
    }
}

/// Removes the fields that `ObjectMeta` does not have from an embedded resource's metadata.
fn prune_metadata(metadata: &mut Value, path: &str, unknown: &mut Vec<String>) {
    const FIELDS: [&str; 15] = [
        "annotations",
        "creationTimestamp",
        "deletionGracePeriodSeconds",
        "deletionTimestamp",
        "finalizers",
        "generateName",
        "generation",
        "labels",
        "managedFields",
        "name",
        "namespace",
        "ownerReferences",
        "resourceVersion",
        "selfLink",
        "uid",
    ];
    let Value::Object(fields) = metadata else { return };
    fields.retain(|key, _| {
        let is_known = FIELDS.contains(&key.as_str());
        if !is_known && unknown.len() < MAX_CAUSES {
            unknown.push(format!("{path}.{key}"));
        }
        is_known
    });
}

/// Whether any field has a default.
pub(crate) fn has_defaults(schema: &Value) -> bool {
    match schema {
        Value::Object(map) => {
            map.contains_key("default")
                || map
                    .get("properties")
                    .and_then(Value::as_object)
                    .is_some_and(|p| p.values().any(has_defaults))
                || map.get("items").is_some_and(has_defaults)
                || map.get("additionalProperties").is_some_and(has_defaults)
        }
        _ => false,
    }
}

/// Maximum number of property lookups while defaulting one object. Each schema contributes its properties times its
/// instances.
const MAX_DEFAULTING_STEPS: usize = 20_000_000;

/// Defaulting was aborted before it was complete.
#[derive(Debug)]
pub struct TooManyDefaults;

/// Fills in defaults, and removes nulls from fields that are not nullable and have no default.
///
/// # Errors
/// The defaults alone exceed the [`limits`] of an object, or take too long to apply.
pub fn defaults(schema: &Value, value: &mut Value) -> Result<(), TooManyDefaults> {
    Defaulting::default().apply(schema, value)
}

#[derive(Default)]
struct Defaulting {
    added: Extent,
    steps: usize,
}

impl Defaulting {
    fn apply(&mut self, schema: &Value, value: &mut Value) -> Result<(), TooManyDefaults> {
        match value {
            Value::Object(map) => {
                let properties = schema.get("properties").and_then(Value::as_object);
                self.steps += properties.map_or(0, Map::len);
                if self.steps > MAX_DEFAULTING_STEPS {
                    return Err(TooManyDefaults);
                }
                for (key, inner) in properties.into_iter().flatten() {
                    let missing = match map.get(key) {
                        None => true,
                        Some(Value::Null) => !is(inner, "nullable"),
                        Some(_) => false,
                    };
                    if missing && let Some(default) = inner.get("default") {
                        self.count(key, default)?;
                        map.insert(key.clone(), default.clone());
                    } else if missing {
                        map.remove(key);
                    }
                    if let Some(value) = map.get_mut(key) {
                        self.apply(inner, value)?;
                    }
                }
                let Some(inner) = schema.get("additionalProperties").filter(|a| a.is_object()) else {
                    return Ok(());
                };
                let known = |key: &String| properties.is_some_and(|p| p.contains_key(key));
                let keeps_null = is(inner, "nullable") || inner.get("default").is_some();
                map.retain(|key, value| keeps_null || !value.is_null() || known(key));
                map.iter_mut()
                    .filter(|(key, _)| !known(key))
                    .try_for_each(|(_, value)| self.apply(inner, value))
            }
            Value::Array(items) => match schema.get("items") {
                Some(inner) => items.iter_mut().try_for_each(|item| self.apply(inner, item)),
                None => Ok(()),
            },
            Value::Null => {
                match schema.get("default").filter(|default| !default.is_null() && !is(schema, "nullable")) {
                    Some(default) => {
                        self.count("", default)?;
                        value.clone_from(default);
                        self.apply(schema, value)
                    }
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn count(&mut self, key: &str, default: &Value) -> Result<(), TooManyDefaults> {
        let extent = Extent::of(default);
        self.added.bytes += key.len() + extent.bytes;
        self.added.values += extent.values;
        self.added.objects += extent.objects;
        if limits::is_exceeded(&self.added) { Err(TooManyDefaults) } else { Ok(()) }
    }
}

/// Converts a schema to types for server-side apply.
pub(crate) fn types(schema: &Value, preserve: bool) -> (SchemaSet, TypeId) {
    let mut builder = Builder { set: SchemaSet::default(), next: 0 };
    let meta = builder.meta();
    let mut fields: Vec<Field> = builder.fields(schema, true);
    fields.push(field("apiVersion", Node::plain(Shape::String)));
    fields.push(field("kind", Node::plain(Shape::String)));
    fields.push(field("metadata", Node::plain(Shape::Struct(meta))));
    let open = preserve || preserves(schema) || schema.is_null();
    let root = builder.add(fields, open, false);
    (builder.set, root)
}

fn field(name: &str, node: Node) -> Field {
    Field { name: name.to_owned().into(), required: false, wire: Default::default(), node }
}

struct Builder {
    set: SchemaSet,
    next: u32,
}

impl Builder {
    fn add(&mut self, fields: Vec<Field>, open: bool, atomic: bool) -> TypeId {
        self.next += 1;
        let name = format!("custom.{}", self.next).into();
        self.set.add(StructType { name, fields, atomic, open, alias: None, kind: None })
    }

    /// Adds a type for `metadata` that describes its keyed lists.
    fn meta(&mut self) -> TypeId {
        let owner = self.add(vec![field("uid", Node::plain(Shape::String))], true, true);
        let text = || Box::new(Node::plain(Shape::String));
        let listed = |shape, list, keys: Vec<_>| Node {
            shape,
            merge: Some(Box::new(Merge { list: Some(list), keys, ..Merge::default() })),
        };
        let owners = Shape::List(Box::new(Node::plain(Shape::Struct(owner))));
        let fields = vec![
            field("labels", Node::plain(Shape::Map(text()))),
            field("annotations", Node::plain(Shape::Map(text()))),
            field("finalizers", listed(Shape::List(text()), ListType::Set, Vec::new())),
            field("ownerReferences", listed(owners, ListType::Map, vec!["uid".into()])),
        ];
        self.add(fields, true, false)
    }

    fn fields(&mut self, schema: &Value, root: bool) -> Vec<Field> {
        let properties = schema.get("properties").and_then(Value::as_object);
        let known = properties.into_iter().flatten().filter(|(k, _)| !root || !OWN.contains(&k.as_str()));
        known.map(|(key, inner)| field(key, self.node(inner))).collect()
    }

    fn node(&mut self, schema: &Value) -> Node {
        let mut merge = Merge {
            default: schema.get("default").cloned(),
            nullable: is(schema, "nullable"),
            ..Merge::default()
        };
        let shape = match text(schema, &["type"]) {
            _ if is(schema, "x-kubernetes-int-or-string") => Shape::IntOrString,
            "string" => Shape::String,
            "boolean" => Shape::Bool,
            "integer" => Shape::Int64,
            "number" => Shape::Number,
            "array" => {
                merge.list = match text(schema, &["x-kubernetes-list-type"]) {
                    "set" => Some(ListType::Set),
                    "map" => Some(ListType::Map),
                    "atomic" => Some(ListType::Atomic),
                    _ => None,
                };
                let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
                let keys = keys.into_iter().flatten().filter_map(Value::as_str);
                merge.keys = keys.map(|k| k.to_owned().into()).collect();
                Shape::List(Box::new(schema.get("items").map_or(Node::plain(Shape::Any), |i| self.node(i))))
            }
            "object" => {
                merge.atomic = (text(schema, &["x-kubernetes-map-type"]) == "atomic").then_some(true);
                match schema.get("additionalProperties") {
                    Some(inner) if inner.is_object() => Shape::Map(Box::new(self.node(inner))),
                    _ if schema.get("properties").is_none() => Shape::Any,
                    _ => {
                        let fields = self.fields(schema, false);
                        Shape::Struct(self.add(fields, preserves(schema), false))
                    }
                }
            }
            _ => Shape::Any,
        };
        Node { shape, merge: Some(Box::new(merge)) }
    }
}

/// Calls `visit` with every schema inside `schema`, itself first, and its path.
pub(crate) fn walk(schema: &Value, path: &str, visit: &mut impl FnMut(&str, &Value)) {
    visit(path, schema);
    let none = Map::new();
    let properties = schema.get("properties").and_then(Value::as_object).unwrap_or(&none);
    for (key, inner) in properties {
        walk(inner, &format!("{path}.properties[{key}]"), visit);
    }
    for key in ["items", "additionalProperties", "not"] {
        if let Some(inner) = at(schema, &[key]).filter(|i| i.is_object()) {
            walk(inner, &format!("{path}.{key}"), visit);
        }
    }
    for key in ["allOf", "anyOf", "oneOf"] {
        for (index, inner) in schema.get(key).and_then(Value::as_array).into_iter().flatten().enumerate() {
            walk(inner, &format!("{path}.{key}[{index}]"), visit);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn embedded_metadata_has_only_the_fields_of_object_meta() {
        let embedded =
            json!({"x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
        let mut object = json!({"template": {"metadata": {"name": "a", "label": {}}, "other": 1}});
        assert_eq!(
            super::prune(&json!({"properties": {"template": embedded}}), &mut object),
            ["template.metadata.label"]
        );
        assert_eq!(object, json!({"template": {"metadata": {"name": "a"}, "other": 1}}));
    }
}
