//! Runs expressions within a budget.

use orlop_cel::{Activation, Program, Value};

/// The cost limit of one expression.
const CALL: u64 = 1_000_000;
/// The cost budget for all expressions of a policy, for one binding and one parameter.
pub(super) const ALL: u64 = 10_000_000;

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
    ) -> Result<Result<Value<'a>, String>, String> {
        let (value, cost) = activation.run(program, CALL);
        self.0 = self.0.checked_sub(cost).ok_or(
            "validation failed due to running out of cost budget, no further validation rules will be run",
        )?;
        Ok(value.map_err(|failure| format!("expression '{source}' resulted in error: {failure}")))
    }
}
