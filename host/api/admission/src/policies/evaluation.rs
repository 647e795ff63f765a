//! Runs expressions within a budget.

use orlop_cel::{Activation, Program, Value};

/// What one expression may cost.
const CALL: u64 = 1_000_000;
/// What the expressions of a policy may cost together, for one binding and one parameter.
pub(super) const ALL: u64 = 10_000_000;

/// What is left of a budget.
pub(super) struct Budget(pub(super) u64);

impl Budget {
    /// The value of an expression, or why it has none.
    ///
    /// # Errors
    /// The budget is spent, so nothing more can be run.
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
