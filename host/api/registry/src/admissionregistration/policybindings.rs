//! Bindings of validating and mutating policies: where a policy applies, its parameters and its actions.
//!
//! Source: `validateValidatingAdmissionPolicyBindingSpec`, `validateMutatingAdmissionPolicyBindingSpec`.

use super::policy;
use crate::json::{items, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, name_cell};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

/// The strategy of validatingadmissionpolicybindings and of mutatingadmissionpolicybindings.
#[derive(Debug)]
pub(super) struct PolicyBindings {
    /// Whether the policy is a validating one. Only those bindings have `validationActions`.
    pub(super) validates: bool,
}

const ACTIONS: [&str; 3] = ["Audit", "Deny", "Warn"];

impl Strategy for PolicyBindings {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = policy::spec(object) {
            policy::default_binding(spec);
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let (spec, path) = (object.get("spec").unwrap_or(&Value::Null), Path::new("spec"));
        policy::binding_errors(spec, &path, &mut errors);
        if self.validates {
            actions(items(spec, &["validationActions"]), &path.child("validationActions"), &mut errors);
        }
        errors
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new(
                    "PolicyName",
                    "PolicyName indicates the policy definition which the policy binding binded to",
                ),
                Column::new(
                    "ParamRef",
                    "ParamRef indicates the param resource which sets the configration param",
                ),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let of = |key: &str| text(object, &["spec", "paramRef", key]);
        let param = match (of("namespace"), of("name")) {
            ("", "") if object.pointer("/spec/paramRef").is_none() => "<unset>".to_owned(),
            (_, "") => "*".to_owned(),
            ("", name) => name.to_owned(),
            (namespace, name) => format!("{namespace}/{name}"),
        };
        let policy = text(object, &["spec", "policyName"]);
        vec![name_cell(object), policy.into(), param.into(), age_cell(cx, object)]
    }
}

fn actions(actions: &[Value], path: &Path, errors: &mut Vec<Cause>) {
    if actions.is_empty() {
        errors.push(required(path, ""));
    }
    let mut known = BTreeSet::new();
    for (i, action) in actions.iter().map(|action| action.as_str().unwrap_or_default()).enumerate() {
        if !ACTIONS.contains(&action) {
            errors.push(not_supported(&path.index(i), action, &ACTIONS));
        }
        if !known.insert(action) {
            errors.push(duplicate(&path.index(i), action));
        }
    }
    if known.contains("Deny") && known.contains("Warn") {
        let reason = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)";
        errors.push(invalid(path, actions.to_vec(), reason));
    }
}
