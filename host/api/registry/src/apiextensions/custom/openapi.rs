//! OpenAPI definitions of custom resources.
//!
//! The v2 definitions are less detailed than v3, because kubectl up to 1.26 validates objects against them and rejects
//! constructs that it does not understand.
//!
//! Source: `apiextensions-apiserver/pkg/controller/openapi`.

use crate::Resource;
use orlop_apimachinery::schema::openapi::Dialect;
use serde_json::{Map, Value, json};

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const OBJECT_META: (&str, &str) = (
    "ObjectMeta",
    "Standard object's metadata. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata",
);
const LIST_META: (&str, &str) = (
    "ListMeta",
    "Standard list metadata. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds",
);

/// `com.example.v1.Widget`
pub fn name(row: &Resource) -> String {
    let mut parts: Vec<&str> = row.gvr.group.split('.').collect();
    parts.reverse();
    format!("{}.{}.{}", parts.join("."), row.gvr.version, row.kind)
}

fn reference(name: &str, dialect: Dialect) -> Value {
    match dialect {
        Dialect::V2 => json!({"$ref": format!("#/definitions/{name}")}),
        Dialect::V3 => json!({"$ref": format!("#/components/schemas/{name}")}),
    }
}

/// The fields that all objects have, with the same descriptions as in built-in types.
struct Common {
    api_version: Value,
    kind: Value,
    dialect: Dialect,
}

impl Common {
    fn of(definitions: &Map<String, Value>, dialect: Dialect) -> Self {
        let any = definitions.get("io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions");
        let property = |name: &str| {
            let found = any.and_then(|d| d.get("properties")).and_then(|p| p.get(name));
            found.cloned().unwrap_or_else(|| json!({"type": "string"}))
        };
        Self { api_version: property("apiVersion"), kind: property("kind"), dialect }
    }

    /// Adds `apiVersion`, `kind` and `metadata` to the properties of a schema.
    fn add_to(&self, schema: &mut Map<String, Value>, (meta, description): (&str, &str)) {
        let mut metadata = reference(&format!("io.k8s.apimachinery.pkg.apis.meta.v1.{meta}"), self.dialect);
        if self.dialect == Dialect::V3 {
            // OpenAPI v3 ignores the siblings of `$ref`, so the reference must be wrapped.
            metadata = json!({"allOf": [metadata]});
        }
        metadata["description"] = description.into();
        if let Value::Object(properties) = schema.entry("properties").or_insert_with(|| json!({})) {
            properties.insert("apiVersion".to_owned(), self.api_version.clone());
            properties.insert("kind".to_owned(), self.kind.clone());
            properties.insert("metadata".to_owned(), metadata);
        }
    }

    /// Adds the common fields to embedded resources.
    fn complete_embedded(&self, schema: &mut Value) {
        let Value::Object(map) = schema else { return };
        inner(map).for_each(|schema| self.complete_embedded(schema));
        let is = |map: &Map<String, Value>, key: &str| map.get(key).is_some_and(|v| *v == true);
        if !is(map, EMBEDDED) || (self.dialect == Dialect::V2 && is(map, PRESERVE)) {
            return;
        }
        self.add_to(map, OBJECT_META);
        if let Value::Array(required) = map.entry("required").or_insert_with(|| json!([])) {
            for name in ["kind", "apiVersion"] {
                if !required.iter().any(|r| r == name) {
                    required.push(name.into());
                }
            }
        }
    }
}

/// The schemas within a schema.
fn inner(schema: &mut Map<String, Value>) -> impl Iterator<Item = &mut Value> {
    schema.iter_mut().flat_map(|(key, value)| -> Box<dyn Iterator<Item = &mut Value>> {
        match (key.as_str(), value) {
            ("properties", Value::Object(properties)) => Box::new(properties.values_mut()),
            ("items" | "additionalProperties", schema) => Box::new(std::iter::once(schema)),
            _ => Box::new(std::iter::empty()),
        }
    })
}

/// Adds the definitions of a custom resource. Does nothing for other rows.
pub fn add(row: &Resource, dialect: Dialect, out: &mut Map<String, Value>) {
    let Some(custom) = &row.custom else { return };
    let common = Common::of(out, dialect);
    let gvk = |kind: &str| json!([{"group": row.gvr.group, "version": row.gvr.version, "kind": kind}]);
    let open = custom.schema.get(PRESERVE).is_some_and(|p| *p == true);
    let mut schema = match &custom.schema {
        // If some fields were listed, clients would reject all others.
        Value::Object(_) if !(open && dialect == Dialect::V2) => custom.schema.clone(),
        _ => json!({"type": "object"}),
    };
    if dialect == Dialect::V2 {
        simplify(&mut schema);
    }
    common.complete_embedded(&mut schema);
    if let Value::Object(map) = &mut schema {
        if custom.schema.is_object() && !(open && dialect == Dialect::V2) {
            common.add_to(map, OBJECT_META);
        }
        map.insert("x-kubernetes-group-version-kind".to_owned(), gvk(&row.kind));
    }
    let name = name(row);
    let items = format!(
        "List of {}. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md",
        row.gvr.resource
    );
    let mut list = Map::new();
    list.insert("description".to_owned(), format!("{} is a list of {}", row.list_kind(), row.kind).into());
    list.insert("type".to_owned(), "object".into());
    list.insert("required".to_owned(), json!(["items"]));
    list.insert(
        "properties".to_owned(),
        json!({"items": {"type": "array", "description": items, "items": reference(&name, dialect)}}),
    );
    list.insert("x-kubernetes-group-version-kind".to_owned(), gvk(&row.list_kind()));
    common.add_to(&mut list, LIST_META);
    out.insert(format!("{name}List"), list.into());
    out.insert(name, schema);
}

/// Removes what OpenAPI v2 cannot express, and anything that would make clients reject valid objects.
fn simplify(schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    let is = |key: &str| map.get(key).is_some_and(|v| *v == true);
    let (nullable, open, either) = (is("nullable"), is(PRESERVE), is("x-kubernetes-int-or-string"));
    if nullable || either {
        map.remove("type");
    }
    if nullable || open {
        map.remove("items");
        map.remove("properties");
        // kubectl rejects the whole document if an array has no items, and a null in an object that has a type.
        if map.get("type").is_some_and(|kind| kind == "array" || kind == "object") {
            map.remove("type");
        }
    }
    // kubectl treats null as a missing field.
    if let Some(Value::Array(mut required)) = map.remove("required") {
        let field = |name: &Value| {
            map.get("properties")?.get(name.as_str()?).or_else(|| map.get("additionalProperties"))
        };
        required.retain(|name| field(name).is_none_or(|field| field["nullable"] != true));
        if !required.is_empty() {
            map.insert("required".to_owned(), required.into());
        }
    }
    if map.get("properties").and_then(Value::as_object).is_some_and(Map::is_empty) {
        map.remove("properties");
    }
    for key in ["oneOf", "anyOf", "allOf", "not", "nullable"] {
        map.remove(key);
    }
    inner(map).for_each(simplify);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(mut schema: Value, expected: Value) {
        simplify(&mut schema);
        assert_eq!(schema, expected);
    }

    #[test]
    fn nullable_and_open_objects_have_no_fields() {
        let fields = json!({"a": {"type": "string"}});
        check(
            json!({"type": "object", "nullable": true, "description": "d", "properties": fields}),
            json!({"description": "d"}),
        );
        check(
            json!({"type": "object", "properties": {"b": {"type": "object", PRESERVE: true, "properties": fields}}}),
            json!({"type": "object", "properties": {"b": {PRESERVE: true}}}),
        );
        check(json!({"type": "array", PRESERVE: true, "items": {"type": "object"}}), json!({PRESERVE: true}));
        check(
            json!({"required": ["a", "b"], "properties": {"a": {"nullable": true}, "b": {}}}),
            json!({"required": ["b"], "properties": {"a": {}, "b": {}}}),
        );
        check(json!({"type": "object", "properties": {}}), json!({"type": "object"}));
        let either =
            json!({"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]});
        check(
            json!({"type": "array", "items": either}),
            json!({"type": "array", "items": {"x-kubernetes-int-or-string": true}}),
        );
    }

    #[test]
    fn an_embedded_resource_has_its_own_metadata() {
        let template = json!({"type": "object", EMBEDDED: true, "properties": {"spec": {"type": "object"}}});
        let mut schema = json!({"type": "object", "properties": {"template": template}});
        let common = Common::of(&Map::new(), Dialect::V2);
        common.complete_embedded(&mut schema);
        let template = &schema["properties"]["template"];
        assert_eq!(template["required"], json!(["kind", "apiVersion"]));
        let meta = "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
        assert_eq!(template["properties"]["metadata"]["$ref"], meta);
        let mut open = json!({"type": "object", EMBEDDED: true, PRESERVE: true});
        common.complete_embedded(&mut open);
        assert_eq!(open.get("properties"), None);
    }
}
