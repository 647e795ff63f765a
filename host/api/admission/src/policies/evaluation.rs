//! Runs expressions within a budget.

use super::error::{BudgetExhausted, EvaluationError};
use orlop_cel::{Activation, Program, Value};

/// The cost limit of one expression.
const CALL_LIMIT: u64 = 1_000_000;
/// The cost budget for all expressions of a policy, for one binding and one parameter.
pub(super) const POLICY_BUDGET: u64 = 10_000_000;

/// The remaining budget.
pub(super) struct Budget(pub(super) u64);

impl Budget {
    /// Returns the value of an expression, or its evaluation error.
    ///
    /// # Errors
    /// The budget is exhausted, so no more expressions can run.
    pub(super) fn run<'a>(
        &mut self,
        activation: &mut Activation<'a>,
        program: &'a Program,
        source: &str,
    ) -> Result<Result<Value<'a>, EvaluationError>, BudgetExhausted> {
        let (value, cost) = activation.run(program, CALL_LIMIT);
        self.0 = self.0.checked_sub(cost).ok_or(BudgetExhausted)?;
        Ok(value.map_err(|failure| EvaluationError::Runtime { expression: source.to_owned(), failure }))
    }
}
