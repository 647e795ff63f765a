//! `x-kubernetes-validations`: CEL rules that custom resources must satisfy.
//!
//! A rule is attached to a schema node and applies to the value there: `self`, and `oldSelf` for transition rules.
//! Rules are compiled once after each change of their CRD.

mod definition;
mod field_path;
mod validator;

pub(super) use definition::errors;
pub(super) use validator::Validator;

use crate::json::{items, text};
use orlop_cel::{Decl, Env, Issues, Program, Type, Variable};
use serde_json::Value;

/// The runtime cost limit of one expression.
const CALL_COST_LIMIT: u64 = 1_000_000;

/// Returns whether a schema or any nested schema has rules. `allOf`, `anyOf`, `oneOf` and `not` cannot have any.
fn has_rules(schema: &Value) -> bool {
    !items(schema, &["x-kubernetes-validations"]).is_empty()
        || schema.get("properties").and_then(Value::as_object).is_some_and(|p| p.values().any(has_rules))
        || ["items", "additionalProperties"].iter().any(|key| schema.get(*key).is_some_and(has_rules))
}

/// A compiled rule.
#[derive(Debug)]
struct Rule {
    /// The program, or its compile error.
    program: Result<Program, RuleError>,
    message_program: Option<Result<Program, RuleError>>,
    uses_old: bool,
    /// Whether `oldSelf` is optional, so that the rule also applies to new values.
    optional_old: bool,
    source: String,
    message: String,
    reason: String,
    field_path: Option<String>,
}

/// Returns the environment for rules on values of this type.
fn env(decl: &Decl, optional_old: bool) -> Env {
    let old = Decl {
        of: if optional_old { Type::optional(decl.of.clone()) } else { decl.of.clone() },
        ..decl.clone()
    };
    Env::new(vec![Variable { name: "self", decl: decl.clone() }, Variable { name: "oldSelf", decl: old }])
}

/// The reason a rule cannot be compiled. The messages are upstream's and include the compiler's issues.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error("compilation failed: {0}")]
    Rule(Issues),
    #[error("cel expression must evaluate to a bool")]
    RuleType,
    #[error("messageExpression compilation failed: {0}")]
    Message(Issues),
    #[error("messageExpression must evaluate to a string")]
    MessageType,
}

fn compile_rule(env: &Env, source: &str) -> Result<Program, RuleError> {
    let program = env.compile(source).map_err(RuleError::Rule)?;
    if *program.output() == Type::Bool { Ok(program) } else { Err(RuleError::RuleType) }
}

fn compile_message(env: &Env, source: &str) -> Result<Program, RuleError> {
    let program = env.compile(source).map_err(RuleError::Message)?;
    if *program.output() == Type::String { Ok(program) } else { Err(RuleError::MessageType) }
}

impl Rule {
    /// Compiles a rule of a schema whose values are of this type.
    fn new(rule: &Value, schema: &Value, decl: &Decl) -> Self {
        let (source, message) = (text(rule, &["rule"]).trim(), text(rule, &["message"]).trim());
        let optional_old = rule.get("optionalOldSelf").is_some_and(|optional| *optional == true);
        let env = env(decl, optional_old);
        let program = compile_rule(&env, text(rule, &["rule"]));
        let uses_old = program.as_ref().is_ok_and(|program| program.uses("oldSelf"));
        let of_message = text(rule, &["messageExpression"]);
        let message_program =
            (program.is_ok() && !of_message.is_empty()).then(|| compile_message(&env, of_message));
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

    /// Returns the text that identifies the rule in error messages.
    fn name(&self) -> &str {
        if self.message.is_empty() { &self.source } else { &self.message }
    }
}

#[cfg(test)]
mod tests;
