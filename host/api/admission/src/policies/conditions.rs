//! `matchConditions`: the last step in matching a request.
//!
//! Source: `apiserver/pkg/admission/plugin/webhook/matchconditions`.

use super::error::EvaluationError;
use super::evaluation::Budget;
use orlop_cel::{Activation, Env, Program, Type, Value};
use orlop_registry::admissionregistration::expressions::{CompileError, Given, compile, env};
use serde_json::Value as Json;

/// The cost budget for all conditions of one object.
const BUDGET: u64 = 2_500_000;

/// Compiled conditions.
pub(crate) struct Conditions(Vec<Condition>);

struct Condition {
    source: String,
    program: Result<Program, CompileError>,
}

impl Conditions {
    /// Compiles a policy's conditions, which can use its variables.
    pub(super) fn read(of: &Json, env: &Env) -> Self {
        let conditions = of.get("matchConditions").and_then(Json::as_array).into_iter().flatten();
        let conditions = conditions.map(|condition| {
            let source = condition.get("expression").and_then(Json::as_str).unwrap_or_default();
            Condition { source: source.to_owned(), program: compile(env, source, &[Type::Bool]) }
        });
        Self(conditions.collect())
    }

    /// Compiles a webhook's conditions. Returns `None` if it has none.
    pub(crate) fn of_webhook(hook: &Json) -> Option<(Self, Env)> {
        hook.get("matchConditions").and_then(Json::as_array).filter(|conditions| !conditions.is_empty())?;
        let env = env(&Given { authorizer: true, ..Given::default() });
        Some((Self::read(hook, &env), env))
    }

    /// Whether all conditions are true. A false condition takes precedence over errors in others.
    ///
    /// # Errors
    /// A condition failed, and none is false.
    pub(crate) fn evaluate<'a>(&'a self, activation: &mut Activation<'a>) -> Result<bool, EvaluationError> {
        let mut budget = Budget(BUDGET);
        let mut failures = Vec::new();
        for condition in &self.0 {
            let value = match &condition.program {
                Ok(program) => budget.run(activation, program, &condition.source)?,
                Err(why) => Err(EvaluationError::Compilation(why.clone())),
            };
            match value {
                Ok(Value::Bool(true)) => {}
                Ok(_) => return Ok(false),
                Err(why) => failures.push(why),
            }
        }
        if failures.is_empty() { Ok(true) } else { Err(EvaluationError::Conditions { errors: failures }) }
    }
}
