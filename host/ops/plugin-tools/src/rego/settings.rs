//! The settings under `custom.policy` in a Rego file. The host applies them to the whole plugin.

use super::RegoError;
use super::annotation::Policy;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

/// It is read after it has passed its schema, and is written as the manifest's `admission.policy`.
#[derive(Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PolicySettings {
    #[serde(skip_serializing_if = "String::is_empty", serialize_with = "capitalize")]
    mode: String,
    #[serde(skip_serializing_if = "String::is_empty", serialize_with = "capitalize")]
    workloads: String,
    #[serde(skip_serializing_if = "String::is_empty", serialize_with = "capitalize")]
    existing_violations: String,
    #[serde(skip_serializing_if = "String::is_empty", serialize_with = "capitalize")]
    failure_policy: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    namespaces: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exempt_namespaces: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace_selector: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    object_selector: String,
}

/// Returns the manifest's `admission.policy`. Fails if one file's settings would change how other policies are enforced.
pub(super) fn merge(policies: &[Policy], has_constraints: bool) -> Result<Option<Value>, RegoError> {
    let Some(first) = policies.iter().find(|policy| policy.settings != PolicySettings::default()) else {
        return Ok(None);
    };

    if has_constraints {
        return Err(first.document.invalid(
            "custom.policy would also apply to the Constraints of this plugin; move this file to a plugin of its own, \
             or use the flags of `orlop plugin apply`",
        ));
    }
    if let Some(other) = policies.iter().find(|policy| policy.settings != first.settings) {
        return Err(other.document.invalid(format!(
            "custom.policy applies to the whole plugin, so it must be the same as in {}; copy it, or move this file to \
             a plugin of its own",
            first.document.file
        )));
    }
    Ok(Some(json!(first.settings)))
}

fn capitalize<S: Serializer>(choice: &str, serializer: S) -> Result<S::Ok, S::Error> {
    let (first, rest) = choice.split_at_checked(1).unwrap_or((choice, ""));
    serializer.serialize_str(&(first.to_ascii_uppercase() + rest))
}
