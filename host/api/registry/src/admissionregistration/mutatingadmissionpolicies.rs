//! MutatingAdmissionPolicies.
//!
//! Source: `validateMutatingAdmissionPolicy`, `SetDefaults_MutatingAdmissionPolicySpec`.

use super::expressions::compile;
use super::policy;
use crate::json::{items, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use orlop_cel::{Env, Type};
use serde_json::Value;

/// The strategy of mutatingadmissionpolicies.
#[derive(Debug)]
pub(super) struct MutatingAdmissionPolicies;

const REINVOCATION: [&str; 2] = ["IfNeeded", "Never"];
const PATCH_TYPES: [&str; 2] = ["ApplyConfiguration", "JSONPatch"];

impl Strategy for MutatingAdmissionPolicies {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = policy::spec(object) {
            policy::default(spec);
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let (spec, path) = (object.get("spec").unwrap_or(&Value::Null), Path::new("spec"));
        let env = policy::errors(spec, &path, &mut errors).env.making_objects();
        let (again, here) = (text(spec, &["reinvocationPolicy"]), path.child("reinvocationPolicy"));
        if again.is_empty() {
            errors.push(required(&here, ""));
        } else if !REINVOCATION.contains(&again) {
            errors.push(not_supported(&here, again, &REINVOCATION));
        }
        let mutations = items(spec, &["mutations"]);
        if mutations.is_empty() {
            let reason = "mutations must contain at least one item";
            errors.push(required(&path.child("mutations"), reason));
        }
        for (i, one) in mutations.iter().enumerate() {
            mutation(one, &path.child("mutations").index(i), &env, &mut errors);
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
                    "Mutations",
                    "Mutations indicates the number of mutations rules defined in this configuration",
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
        let mutations = items(object, &["spec", "mutations"]).len();
        vec![name_cell(object), mutations.into(), param.into(), age_cell(cx, object)]
    }
}

/// Returns the required result type of a mutation's expression.
#[must_use]
pub fn wanted(patch_type: &str) -> Type {
    match patch_type {
        "JSONPatch" => Type::list(Type::json_patch()),
        _ => Type::made_object(),
    }
}

fn mutation(one: &Value, path: &Path, env: &Env, errors: &mut Vec<Cause>) {
    let kind = text(one, &["patchType"]);
    let (own, other) = match kind {
        "ApplyConfiguration" => ("applyConfiguration", "jsonPatch"),
        "JSONPatch" => ("jsonPatch", "applyConfiguration"),
        "" => return errors.push(required(&path.child("patchType"), "")),
        _ => return errors.push(not_supported(&path.child("patchType"), kind, &PATCH_TYPES)),
    };
    if one.get(other).is_some_and(|other| !other.is_null()) {
        let reason = format!("must not be specified when patchType is {kind}");
        errors.push(forbidden(&path.child(other), &reason));
    }
    let here = path.child(own);
    if one.get(own).is_none_or(Value::is_null) {
        let reason = format!("must be specified when patchType is {kind}");
        return errors.push(required(&here, &reason));
    }
    let source = text(one, &[own, "expression"]);
    if source.trim().is_empty() {
        errors.push(required(&here.child("expression"), "expression is not specified"));
    } else if let Err(reason) = compile(env, source, &[wanted(kind)]) {
        errors.push(invalid(&here.child("expression"), source, &reason.to_string()));
    }
}
