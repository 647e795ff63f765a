//! Validates and defaults Gatekeeper's objects with the API server's code for custom resources.

use super::RegoError;
use super::files::Document;
use orlop_apimachinery::UserInfo;
use orlop_registry::Context;
use orlop_registry::apiextensions::{self, custom::structural};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::LazyLock;

/// The schema of each kind's `spec`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Specs {
    pub(super) constraint_template: Value,
    pub(super) constraint: Value,
    pub(super) annotation: Value,
    pub(super) config: Value,
    pub(super) sync_set: Value,
}

#[expect(clippy::expect_used, reason = "the file is a constant, which every test parses")]
pub(super) static SPECS: LazyLock<Specs> = LazyLock::new(|| {
    let specs: Value = orlop_yaml::from_str(include_str!("schemas.yaml")).expect("valid YAML");
    serde_json::from_value(specs).expect("a schema for each kind")
});

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// Returns the object's `spec` with its defaults.
pub(super) fn validate<T: DeserializeOwned>(document: &Document, spec: &Value) -> Result<T, RegoError> {
    document.decode(&validate_field(document, "spec", spec)?)
}

/// Returns a field with its defaults. The object can have no other one, except for its metadata and status.
pub(super) fn validate_field(document: &Document, field: &str, schema: &Value) -> Result<Value, RegoError> {
    let schema = json!({"type": "object", "required": [field], "properties": {field: schema, "status": {PRESERVE: true}}});
    let mut object = document.value.clone();

    let unknown = structural::prune(&schema, &mut object);
    let mut errors: Vec<_> =
        unknown.iter().map(|path| format!("unknown or unsupported field \"{path}\"")).collect();
    structural::defaults(&schema, &mut object)
        .map_err(|_| document.invalid("its defaults make it too large"))?;
    if document.name().is_empty() {
        errors.push("metadata.name: Required value".to_owned());
    }

    let definition = json!({
        "spec": {"versions": [{"name": "v1", "served": true, "schema": {"openAPIV3Schema": schema}}]},
        "status": {"conditions": [{"type": "Established", "status": "True"}]},
    });
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &UserInfo::default(), random: 0 };
    for resource in apiextensions::defined(&definition) {
        let causes = resource.strategy.validate(&cx, &object);
        errors.extend(causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)));
    }

    if errors.is_empty() {
        Ok(object[field].take())
    } else {
        Err(RegoError::Schema { object: document.to_string(), errors })
    }
}

/// Makes every object of a schema accept unknown fields, as `legacySchema` does.
pub(super) fn preserve_unknown_fields(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    if fields.get("type").is_none_or(|kind| kind == "object") {
        fields.insert(PRESERVE.to_owned(), true.into());
    }

    for (name, value) in fields {
        match (name.as_str(), value) {
            ("properties", Value::Object(properties)) => {
                properties.values_mut().for_each(preserve_unknown_fields)
            }
            ("items" | "additionalProperties", inner) => preserve_unknown_fields(inner),
            _ => {}
        }
    }
}
