//! `x-kubernetes-validations`: rules in CEL that objects of a custom type must keep.
//!
//! A rule stands at some place of a schema and is about the value there: `self`, and `oldSelf` where it has to do with
//! changes. Rules are compiled once, when their definition changes.

mod definition;
mod field_path;
mod validator;

pub(super) use definition::errors;
pub(super) use validator::Validator;

use crate::json::{items, text};
use orlop_cel::{Decl, Env, Program, Type, Variable};
use serde_json::Value;

/// What one expression may cost when it is run.
const CALL: u64 = 1_000_000;

/// Whether a schema or anything in it has rules. Junctors have none.
fn has_rules(schema: &Value) -> bool {
    !items(schema, &["x-kubernetes-validations"]).is_empty()
        || schema.get("properties").and_then(Value::as_object).is_some_and(|p| p.values().any(has_rules))
        || ["items", "additionalProperties"].iter().any(|key| schema.get(*key).is_some_and(has_rules))
}

/// A rule that can be run.
#[derive(Debug)]
struct Rule {
    /// What is wrong with it, in place of a program.
    program: Result<Program, String>,
    message_program: Option<Result<Program, String>>,
    uses_old: bool,
    /// Whether `oldSelf` is an optional, so that the rule holds for new values, too.
    optional_old: bool,
    source: String,
    message: String,
    reason: String,
    field_path: Option<String>,
}

/// The variables of rules about values of this type.
fn env(decl: &Decl, optional_old: bool) -> Env {
    let old = Decl {
        of: if optional_old { Type::optional(decl.of.clone()) } else { decl.of.clone() },
        ..decl.clone()
    };
    Env::new(vec![Variable { name: "self", decl: decl.clone() }, Variable { name: "oldSelf", decl: old }])
}

/// An expression that must give a value of some type.
fn compile(env: &Env, source: &str, wanted: &Type, failed: &str, mistyped: &str) -> Result<Program, String> {
    let program = env.compile(source).map_err(|issues| format!("{failed}: {issues}"))?;
    if program.output() != wanted {
        return Err(mistyped.to_owned());
    }
    Ok(program)
}

impl Rule {
    /// Compiles a rule of a schema whose values are of this type.
    fn new(rule: &Value, schema: &Value, decl: &Decl) -> Self {
        let (source, message) = (text(rule, &["rule"]).trim(), text(rule, &["message"]).trim());
        let optional_old = rule.get("optionalOldSelf").is_some_and(|optional| *optional == true);
        let env = env(decl, optional_old);
        let must = "cel expression must evaluate to a bool";
        let program = compile(&env, text(rule, &["rule"]), &Type::Bool, "compilation failed", must);
        let uses_old = program.as_ref().is_ok_and(|program| program.uses("oldSelf"));
        let of_message = text(rule, &["messageExpression"]);
        let message_program = (program.is_ok() && !of_message.is_empty()).then(|| {
            let failed = "messageExpression compilation failed";
            compile(&env, of_message, &Type::String, failed, "messageExpression must evaluate to a string")
        });
        Self {
            program,
            message_program,
            uses_old,
            optional_old,
            source: source.to_owned(),
            message: message.to_owned(),
            reason: text(rule, &["reason"]).to_owned(),
            field_path: field_path::normalized(schema, text(rule, &["fieldPath"]))
                .ok()
                .filter(|p| !p.is_empty()),
        }
    }

    /// What a fault calls it.
    fn name(&self) -> &str {
        if self.message.is_empty() { &self.source } else { &self.message }
    }
}

#[cfg(test)]
mod tests;
