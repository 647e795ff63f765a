//! Compares and merges the specs of CRDs, so that an update never makes the API server prune stored data.
//!
//! The module's spec is arbitrary JSON. Its schemas stay JSON, and parts with the wrong shape are left
//! for the API server to reject.

use orlop_types::nullable;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
/// The flags without which values are pruned.
const FLAGS: [&str; 3] = [PRESERVE, "x-kubernetes-embedded-resource", "nullable"];
/// The keywords whose value is the schema of all elements.
const ELEMENTS: [&str; 2] = ["items", "additionalProperties"];

#[derive(Debug, thiserror::Error)]
#[error(
    "the type of {path} differs from that in the existing CRD; use a new field, or change the CRD yourself first"
)]
pub(super) struct SchemaConflict {
    path: String,
}

/// The fields of a spec that are merged. Each of these types keeps its other fields in `rest`.
#[derive(Serialize, Deserialize)]
struct Spec {
    #[serde(skip_serializing_if = "Option::is_none")]
    conversion: Option<Conversion>,
    versions: Vec<Version>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
struct Conversion {
    #[serde(skip_serializing_if = "Option::is_none")]
    strategy: Option<String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// It must accept whatever the API server accepts, because a spec that cannot be read is not merged.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Version {
    name: String,
    #[serde(deserialize_with = "nullable")]
    served: bool,
    #[serde(deserialize_with = "nullable")]
    storage: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    subresources: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Validation>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Validation {
    #[serde(rename = "openAPIV3Schema", skip_serializing_if = "Option::is_none")]
    root: Option<Value>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Spec {
    /// An update must not replace what it cannot compare.
    fn stored(spec: &Value) -> Result<Self, SchemaConflict> {
        Self::deserialize(spec).map_err(|_| SchemaConflict { path: "spec".to_owned() })
    }
}

/// Returns `wanted`, with all versions and fields of `existing`.
pub(super) fn updated(existing: &Value, wanted: &Value) -> Result<Value, SchemaConflict> {
    let Ok(mut spec) = Spec::deserialize(wanted) else { return Ok(wanted.clone()) };
    let existing = Spec::stored(existing)?;
    spec.conversion = spec.conversion.or(existing.conversion);

    for old in existing.versions {
        let Some(new) = spec.versions.iter_mut().find(|new| new.name == old.name) else {
            spec.versions.push(Version { storage: false, ..old });
            continue;
        };

        extend_version(new, &old)?;
        new.served |= old.served;
        new.subresources = new.subresources.take().or(old.subresources);
    }

    // Without a webhook, a write in any version prunes the fields that this version or the storage version lacks.
    let is_converted = spec.conversion.as_ref().is_some_and(|it| it.strategy.as_deref() == Some("Webhook"));
    if !is_converted && let Some((first, others)) = spec.versions.split_first_mut() {
        for other in others.iter() {
            extend_version(first, other)?;
        }
        for other in others {
            extend_version(other, first)?;
        }
    }
    Ok(json!(spec))
}

/// Returns a version or field of `wanted` that `existing` cannot store.
pub(super) fn first_missing(existing: &Value, wanted: &Value) -> Result<Option<String>, SchemaConflict> {
    let Ok(wanted) = Spec::deserialize(wanted) else { return Ok(None) };
    let existing = Spec::stored(existing)?;

    for version in wanted.versions.into_iter().filter(|version| version.served) {
        let same = existing.versions.iter().find(|it| it.name == version.name && it.served);
        let Some(same) = same else { return Ok(Some(version.name)) };
        if let Some(path) = extend_version(&mut same.clone(), &version)?.into_iter().next() {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Returns the paths that it has added to `target`.
fn extend_version(target: &mut Version, other: &Version) -> Result<Vec<String>, SchemaConflict> {
    let target = target.schema.as_mut().and_then(|schema| schema.root.as_mut());
    let schema = other.schema.as_ref().and_then(|schema| schema.root.as_ref());

    let mut added = Vec::new();
    if let (Some(target), Some(schema)) = (target, schema) {
        extend(target, schema, &other.name, &mut added)?;
    }
    Ok(added)
}

/// Makes the schema `target` store everything that `other` stores.
fn extend(
    target: &mut Value,
    other: &Value,
    path: &str,
    added: &mut Vec<String>,
) -> Result<(), SchemaConflict> {
    let [own_type, other_type] = [&*target, other].map(|schema| &schema["type"]);
    let is_wider = own_type == "number" && other_type == "integer";
    if own_type != other_type && !is_wider || target.is_object() != other.is_object() {
        return Err(SchemaConflict { path: path.to_owned() });
    }
    let is_preserving = target[PRESERVE] == true;
    let Some(target) = target.as_object_mut() else { return Ok(()) };

    for flag in FLAGS.into_iter().filter(|flag| other[flag] == true) {
        if target.insert(flag.to_owned(), true.into()) != Some(true.into()) {
            added.push(path.to_owned());
        }
    }
    if other[PRESERVE] == true {
        let is_resource = !path.contains('.') || other["x-kubernetes-embedded-resource"] == true;
        preserve_new_fields(target, other, is_resource);
    }

    let mut extend_child = |parent: &mut Map<String, Value>, key: &str, schema: &Value, path: String| {
        if let Some(child) = parent.get_mut(key) {
            return extend(child, schema, &path, added);
        }
        if !is_preserving {
            parent.insert(key.to_owned(), schema.clone());
            added.push(path);
        }
        Ok(())
    };

    for keyword in ELEMENTS {
        if let Some(schema) = other.get(keyword) {
            extend_child(target, keyword, schema, format!("{path}[]"))?;
        }
    }
    for (name, schema) in other["properties"].as_object().into_iter().flatten() {
        if let Value::Object(properties) = target.entry("properties").or_insert_with(|| Map::new().into()) {
            extend_child(properties, name, schema, format!("{path}.{name}"))?;
        }
    }
    Ok(())
}

/// Pruning starts again below a declared field, so the fields that `old` kept as unknown ones must keep their content.
fn preserve_new_fields(schema: &mut Map<String, Value>, old: &Value, is_resource: bool) {
    let mut new_fields = Vec::new();
    for (keyword, value) in schema {
        if ELEMENTS.contains(&keyword.as_str()) && old.get(keyword).is_none() {
            new_fields.push(value);
        } else if keyword == "properties" {
            let is_new =
                |name: &str| old["properties"].get(name).is_none() && !(is_resource && name == "metadata");
            let properties = value.as_object_mut().into_iter().flatten();
            new_fields.extend(properties.filter(|(name, _)| is_new(name)).map(|(_, field)| field));
        }
    }

    for field in new_fields.into_iter().filter_map(Value::as_object_mut) {
        if field.get("type").is_some_and(|it| it == "object") {
            field.insert(PRESERVE.to_owned(), true.into());
        }
        preserve_new_fields(field, &Value::Null, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::json::items;

    const SCHEMA: &str = "/schema/openAPIV3Schema";

    fn object(properties: Value) -> Value {
        json!({ "type": "object", "properties": properties })
    }

    fn spec(version: &str, schema: Value) -> Value {
        let schema = json!({ "openAPIV3Schema": schema });
        json!({ "versions": [{ "name": version, "served": true, "storage": true, "schema": schema }] })
    }

    #[test]
    fn fields_are_kept_and_validation_is_replaced() {
        let list = |item| spec("v1", object(json!({ "list": { "type": "array", "items": object(item) } })));
        let old = list(
            json!({ "a": { "type": "string" }, "b": { "type": "integer", "maximum": 1, "nullable": true } }),
        );
        let new = list(json!({ "b": { "type": "number" } }));

        let expected =
            list(json!({ "a": { "type": "string" }, "b": { "type": "number", "nullable": true } }));
        assert_eq!(updated(&old, &new).unwrap(), expected);
        assert_eq!(updated(&new, &old).unwrap_err().path, "v1.list[].b");
        assert_eq!(first_missing(&new, &old).unwrap().unwrap(), "v1.list[].a");
        assert_eq!(first_missing(&expected, &old).unwrap(), None);
    }

    #[test]
    fn an_older_module_keeps_the_newer_version_and_stores_its_fields() {
        let newer = spec("v2", object(json!({ "b": { "type": "string" } })));
        let older = spec("v1", object(json!({ "a": { "type": "string" } })));
        let both = object(json!({ "a": { "type": "string" }, "b": { "type": "string" } }));

        let merged = updated(&newer, &older).unwrap();
        let versions: Vec<_> = items(&merged["versions"])
            .map(|it| json!([it["name"], it["storage"], it.pointer(SCHEMA)]))
            .collect();
        assert_eq!(versions, [json!(["v1", true, both]), json!(["v2", false, both])]);
        assert_eq!(first_missing(&older, &newer).unwrap().unwrap(), "v2");
    }

    #[test]
    fn declaring_an_unknown_field_does_not_prune_its_content() {
        let open = json!({ "type": "object", PRESERVE: true });
        let declared =
            spec("v1", object(json!({ "metadata": { "type": "object" }, "spec": { "type": "object" } })));

        let mut expected = object(json!({ "metadata": { "type": "object" }, "spec": open }));
        expected[PRESERVE] = true.into();
        assert_eq!(updated(&spec("v1", open.clone()), &declared).unwrap(), spec("v1", expected));
        assert_eq!(first_missing(&spec("v1", open), &declared).unwrap(), None);
    }

    #[test]
    fn a_null_flag_does_not_prevent_the_merge() {
        let old = spec("v1", object(json!({ "a": { "type": "string" } })));
        let mut new = spec("v1", object(json!({})));
        new["versions"][0]["served"] = Value::Null;

        assert_eq!(updated(&old, &new).unwrap(), old);
    }

    #[test]
    fn a_malformed_spec_is_passed_on() {
        let old = spec("v1", object(json!({ "a": { "type": "string" } })));
        for wanted in [json!(3), json!({ "versions": "v1" }), spec("v1", object(json!([])))] {
            assert_eq!(updated(&old, &wanted).unwrap(), wanted);
        }
    }
}
