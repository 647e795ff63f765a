//! Defaulting and validation shared by validating and mutating policies, and by their bindings.
//!
//! Source: `validateValidatingAdmissionPolicySpec`, `validateMutatingAdmissionPolicySpec`, `validateParamRef`.

use super::expressions::{Given, env};
use super::{conditions, match_resources};
use crate::core::pod_spec::placement::label_selector;
use crate::json::{items, object, set_default, text};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use orlop_cel::{Env, Type};
use serde_json::{Map, Value};

const FAILURE_POLICIES: [&str; 2] = ["Fail", "Ignore"];
const NOT_FOUND: [&str; 2] = ["Allow", "Deny"];

/// Returns the object's spec for defaulting.
pub(super) fn spec(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.get_mut("spec")?.as_object_mut()
}

pub(super) fn default(spec: &mut Map<String, Value>) {
    set_default(spec, "failurePolicy", "Fail");
    if spec.get("matchConstraints").is_some_and(Value::is_object)
        && let Some(matched) = object(spec, "matchConstraints")
    {
        match_resources::default(matched);
    }
}

pub(super) fn default_binding(spec: &mut Map<String, Value>) {
    if spec.get("matchResources").is_some_and(Value::is_object)
        && let Some(matched) = object(spec, "matchResources")
    {
        match_resources::default(matched);
    }
}

/// The environments in which a policy's remaining expressions are compiled.
pub(super) struct Checked {
    /// The environment with `authorizer`.
    pub(super) env: Env,
    /// The environment without `authorizer`, for message expressions.
    pub(super) plain: Env,
}

/// Validates the fields that both kinds of policy share. The returned environments include the policy's variables.
pub(super) fn errors(spec: &Value, path: &Path, errors: &mut Vec<Cause>) -> Checked {
    let failure = text(spec, &["failurePolicy"]);
    if !FAILURE_POLICIES.contains(&failure) {
        errors.push(not_supported(&path.child("failurePolicy"), failure, &FAILURE_POLICIES));
    }
    let kind = spec.get("paramKind").filter(|kind| !kind.is_null());
    if let Some(kind) = kind {
        param_kind(kind, &path.child("paramKind"), errors);
    }
    let here = path.child("matchConstraints");
    match spec.get("matchConstraints").filter(|matched| !matched.is_null()) {
        None => errors.push(required(&here, "")),
        Some(matched) => {
            match_resources::errors(matched, &here, errors);
            if items(matched, &["resourceRules"]).is_empty() {
                errors.push(required(&here.child("resourceRules"), ""));
            }
        }
    }
    let given = |authorizer| Given { params: kind.is_some(), authorizer, ..Given::default() };
    let mut checked = Checked { env: env(&given(true)).composing(), plain: env(&given(false)).composing() };
    variables(spec, &path.child("variables"), &mut checked, errors);
    conditions::all(spec, &checked.env, path, errors);
    checked
}

fn param_kind(kind: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let (version, name) = (text(kind, &["apiVersion"]), text(kind, &["kind"]));
    let here = path.child("apiVersion");
    if version.is_empty() {
        errors.push(required(&here, ""));
    } else {
        let (group, version) = version.rsplit_once('/').unwrap_or(("", version));
        if !group.is_empty() {
            errors.extend(names::dns1123_subdomain(group).iter().map(|reason| invalid(&here, group, reason)));
        }
        errors.extend(names::dns1035_label(version).iter().map(|reason| invalid(&here, version, reason)));
    }
    let here = path.child("kind");
    if name.is_empty() {
        errors.push(required(&here, ""));
        return;
    }
    let wrong = names::dns1035_label(&name.to_lowercase());
    if !wrong.is_empty() {
        let reason = format!("may have mixed case, but should otherwise match: {}", wrong.join(","));
        errors.push(invalid(&here, name, &reason));
    }
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        && orlop_cel::escape(name).is_some_and(|escaped| escaped == name || name.contains("__"))
}

fn variables(spec: &Value, path: &Path, checked: &mut Checked, errors: &mut Vec<Cause>) {
    for (i, variable) in items(spec, &["variables"]).iter().enumerate() {
        let (path, name) = (path.index(i), text(variable, &["name"]));
        let here = path.child("name");
        if name.trim().is_empty() {
            errors.push(required(&here, "name is not specified"));
        } else if !is_identifier(name) {
            errors.push(invalid(&here, name, "must be a valid CEL identifier"));
        }
        let source = text(variable, &["expression"]);
        let of = if source.trim().is_empty() {
            errors.push(required(&path.child("expression"), "expression is not specified"));
            Type::Dyn
        } else {
            match checked.env.compile(source) {
                Ok(program) => program.output().clone(),
                Err(issues) => {
                    let reason = format!("compilation failed: {issues}");
                    errors.push(invalid(&path.child("expression"), source, &reason));
                    Type::Dyn
                }
            }
        };
        checked.env.compose(name, of.clone());
        checked.plain.compose(name, of);
    }
}

/// Validates the fields that both kinds of binding share.
pub(super) fn binding_errors(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let (name, here) = (text(spec, &["policyName"]), path.child("policyName"));
    if name.is_empty() {
        errors.push(required(&here, ""));
    } else {
        errors.extend(names::dns1123_subdomain(name).iter().map(|reason| invalid(&here, name, reason)));
    }
    if let Some(reference) = spec.get("paramRef").filter(|reference| !reference.is_null()) {
        param_ref(reference, &path.child("paramRef"), errors);
    }
    if let Some(matched) = spec.get("matchResources").filter(|matched| !matched.is_null()) {
        match_resources::errors(matched, &path.child("matchResources"), errors);
    }
}

fn param_ref(reference: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let name = text(reference, &["name"]);
    let selector = reference.get("selector").filter(|selector| !selector.is_null());
    match (name, selector) {
        ("", None) => errors.push(required(path, "one of name or selector must be specified")),
        ("", Some(_)) => {}
        (name, None) => {
            let here = path.child("name");
            errors.extend(names::path_segment(name).iter().map(|reason| invalid(&here, name, reason)));
        }
        (_, Some(_)) => {
            let reason = "name and selector are mutually exclusive";
            errors.push(forbidden(&path.child("name"), reason));
            errors.push(forbidden(&path.child("selector"), reason));
        }
    }
    if let Some(selector) = selector {
        label_selector(selector, &path.child("selector"), errors);
    }
    let (action, here) =
        (text(reference, &["parameterNotFoundAction"]), path.child("parameterNotFoundAction"));
    if action.is_empty() {
        errors.push(required(&here, ""));
    } else if !NOT_FOUND.contains(&action) {
        errors.push(not_supported(&here, action, &NOT_FOUND));
    }
}

#[cfg(test)]
mod tests;
