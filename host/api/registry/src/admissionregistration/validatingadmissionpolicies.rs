//! ValidatingAdmissionPolicies.
//!
//! Source: `validateValidatingAdmissionPolicy`, `SetDefaults_ValidatingAdmissionPolicySpec`.

use super::expressions::compile;
use super::policy::{self, Checked};
use crate::json::{items, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, name_cell};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use orlop_cel::Type;
use serde_json::Value;
use std::collections::BTreeSet;

/// The strategy of validatingadmissionpolicies.
#[derive(Debug)]
pub(super) struct ValidatingAdmissionPolicies;

const REASONS: [&str; 4] = ["Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
const MAX_ANNOTATIONS: usize = 20;
const MAX_VALUE: usize = 5 * 1024;

impl Strategy for ValidatingAdmissionPolicies {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = policy::spec(object) {
            policy::default(spec);
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        if let Value::Object(map) = object {
            map.remove("status");
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let (spec, path) = (object.get("spec").unwrap_or(&Value::Null), Path::new("spec"));
        let checked = policy::errors(spec, &path, &mut errors);
        let (rules, annotations) = (items(spec, &["validations"]), items(spec, &["auditAnnotations"]));
        if rules.is_empty() && annotations.is_empty() {
            let reason = "validations or auditAnnotations must contain at least one item";
            errors.push(required(&path.child("validations"), reason));
            errors.push(required(&path.child("auditAnnotations"), reason));
        }
        for (i, rule) in rules.iter().enumerate() {
            validation(rule, &path.child("validations").index(i), &checked, &mut errors);
        }
        if annotations.len() > MAX_ANNOTATIONS {
            errors.push(too_many(&path.child("auditAnnotations"), annotations.len(), MAX_ANNOTATIONS));
        }
        let mut known = BTreeSet::new();
        let name = text(object, &["metadata", "name"]);
        for (i, annotation) in annotations.iter().enumerate() {
            let path = path.child("auditAnnotations").index(i);
            let key = text(annotation, &["key"]);
            audit_annotation(annotation, name, &path, &checked, &mut errors);
            if !known.insert(key) {
                errors.push(duplicate(&path.child("key"), key));
            }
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
                    "Validations",
                    "Validations indicates the number of validation rules defined in this configuration",
                )
                .typed("integer"),
                Column::new(
                    "ParamKind",
                    "ParamKind specifies the kind of resources used to parameterize this policy",
                ),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let (version, kind) = (
            text(object, &["spec", "paramKind", "apiVersion"]),
            text(object, &["spec", "paramKind", "kind"]),
        );
        let param = if kind.is_empty() { "<unset>".to_owned() } else { format!("{version}/{kind}") };
        let rules = items(object, &["spec", "validations"]).len();
        vec![name_cell(object), rules.into(), param.into(), age_cell(cx, object)]
    }
}

fn validation(rule: &Value, path: &Path, checked: &Checked, errors: &mut Vec<Cause>) {
    let (source, message) = (text(rule, &["expression"]), text(rule, &["message"]));
    if source.trim().is_empty() {
        errors.push(required(&path.child("expression"), "expression is not specified"));
    } else if let Err(reason) = compile(&checked.env, source, &[Type::Bool]) {
        errors.push(invalid(&path.child("expression"), source, &reason.to_string()));
    }
    let here = path.child("message");
    if !message.is_empty() && message.trim().is_empty() {
        errors.push(invalid(&here, message, "must be non-empty if specified"));
    } else if message.trim().contains(['\n', '\r']) {
        errors.push(invalid(&here, message, "must not contain line breaks"));
    }
    let (of_message, here) = (text(rule, &["messageExpression"]), path.child("messageExpression"));
    if !of_message.is_empty() {
        if of_message.trim().is_empty() {
            errors.push(invalid(&here, of_message, "must be non-empty if specified"));
        } else if let Err(reason) = compile(&checked.plain, of_message, &[Type::String]) {
            errors.push(invalid(&here, of_message, &reason.to_string()));
        }
    }
    let reason = text(rule, &["reason"]);
    if !reason.is_empty() && !REASONS.contains(&reason) {
        errors.push(not_supported(&path.child("reason"), reason, &REASONS));
    }
}

fn audit_annotation(one: &Value, policy: &str, path: &Path, checked: &Checked, errors: &mut Vec<Cause>) {
    let key = format!("{policy}/{}", text(one, &["key"]));
    let here = path.child("key");
    errors.extend(names::qualified_name(&key).iter().map(|reason| invalid(&here, &*key, reason)));

    let (source, here) = (text(one, &["valueExpression"]), path.child("valueExpression"));
    if source.trim().is_empty() {
        errors.push(required(&here, "valueExpression is not specified"));
    } else if source.trim().len() > MAX_VALUE {
        errors.push(required(&here, &format!("must not exceed {MAX_VALUE} bytes in length")));
    } else if let Err(reason) = compile(&checked.env, source.trim(), &[Type::String, Type::Null]) {
        errors.push(invalid(&here, source, &reason.to_string()));
    }
}
