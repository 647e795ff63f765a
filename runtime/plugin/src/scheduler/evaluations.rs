//! The call of `orlop:extensions/evaluations`, and the validation of its result.

use super::check::{length, truncate_message};
use super::world::{EVALUATIONS, SchedulerWorld};
use crate::error::PluginError;
use crate::instance::{Instance, Plugin};
use wasmtime::component::{ComponentType, Lift};

/// The maximum number of lookups in one call. The host keeps them for as long as the results.
const MAX_LOOKUPS: usize = 1 << 20;
/// No object has a longer name, so a longer key is cut: it still matches none.
const MAX_KEY_BYTES: usize = 1024;

/// A rule has failed for one node.
#[derive(Clone, Debug, PartialEq, Eq, ComponentType, Lift)]
#[component(record)]
pub struct Failure {
    /// An index into the rows of the call, or 0 for `prepare`.
    pub position: u32,
    /// The error, with the author's file and line if they are known.
    pub message: String,
}

/// The result for a node depends on a watched object, or on its absence.
#[derive(Clone, Debug, PartialEq, Eq, ComponentType, Lift)]
#[component(record)]
pub struct Lookup {
    /// An index into the rows of the call, or 0 for `prepare`.
    pub position: u32,
    /// An index into the manifest's `watches`.
    pub watch: u32,
    /// The object's namespace.
    pub namespace: String,
    /// Empty if the rule has listed the watch.
    pub name: String,
}

/// What a rule reports about its latest call.
#[derive(Clone, Debug, Default, PartialEq, ComponentType, Lift)]
#[component(record)]
pub struct Evaluation {
    /// After a score call, either nothing or a finite number for each position.
    pub scores: Vec<f64>,
    /// Ordered by position, with at most one for each.
    pub failures: Vec<Failure>,
    /// In no order.
    pub lookups: Vec<Lookup>,
    /// The rule has read the pod's name, which it was not given.
    #[component(name = "needs-name")]
    pub needs_name: bool,
}

impl Plugin<SchedulerWorld> {
    /// Whether it exports the interface.
    #[must_use]
    pub fn reports_evaluations(&self) -> bool {
        self.exports(EVALUATIONS)
    }
}

impl Instance<SchedulerWorld> {
    /// Describes the latest call, which had this many positions. Without the interface, the result is empty.
    ///
    /// # Errors
    /// Fails if the call does, and with [`PluginError::BadOutput`] if the result violates the interface.
    pub fn latest_evaluation(&mut self, positions: usize) -> Result<Evaluation, PluginError> {
        self.call_checked(
            |world, store| match &world.evaluations {
                Some(latest) => Ok(latest.call(store, ())?.0),
                None => Ok(Evaluation::default()),
            },
            |world, evaluation| check(evaluation, positions, world.watches),
        )
    }
}

fn check(evaluation: Evaluation, positions: usize, watches: usize) -> Result<Evaluation, PluginError> {
    let Evaluation { mut scores, mut failures, mut lookups, needs_name } = evaluation;
    let bad = |message: String| Err(PluginError::bad_output(message));

    if !scores.is_empty() {
        scores = length(scores, positions, "exact scores")?;
    }
    if let Some(score) = scores.iter().find(|score| !score.is_finite()) {
        return bad(format!("a score of {score}, which is not a finite number"));
    }

    let mut all = failures.iter().map(|it| it.position).chain(lookups.iter().map(|it| it.position));
    if let Some(position) = all.find(|position| *position as usize >= positions) {
        return bad(format!("a failure or lookup at position {position} of {positions}"));
    }
    failures.sort_by_key(|failure| failure.position);
    failures.dedup_by_key(|failure| failure.position);
    for failure in &mut failures {
        failure.message = truncate_message(std::mem::take(&mut failure.message));
        failure.message.shrink_to_fit();
    }

    if lookups.len() > MAX_LOOKUPS {
        return bad(format!("{} lookups, more than {MAX_LOOKUPS}; list the watch instead", lookups.len()));
    }
    if let Some(lookup) = lookups.iter().find(|lookup| lookup.watch as usize >= watches) {
        return bad(format!("a lookup in watch {} of {watches}", lookup.watch));
    }
    for key in lookups.iter_mut().flat_map(|lookup| [&mut lookup.namespace, &mut lookup.name]) {
        if key.len() > MAX_KEY_BYTES {
            *key = key[..key.floor_char_boundary(MAX_KEY_BYTES)].to_owned();
        }
    }
    Ok(Evaluation { scores, failures, lookups, needs_name })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(position: u32, message: &str) -> Failure {
        Failure { position, message: message.to_owned() }
    }

    fn lookups(position: u32, watch: u32, name: &str) -> Evaluation {
        let lookup = Lookup { position, watch, namespace: String::new(), name: name.to_owned() };
        Evaluation { lookups: vec![lookup], ..Evaluation::default() }
    }

    #[test]
    fn a_result_outside_the_call_is_invalid() {
        for (evaluation, expected) in [
            (Evaluation { scores: vec![1.0], ..Evaluation::default() }, "1 exact scores, expected 2"),
            (Evaluation { scores: vec![1.0, f64::NAN], ..Evaluation::default() }, "not a finite number"),
            (Evaluation { failures: vec![failure(2, "")], ..Evaluation::default() }, "position 2 of 2"),
            (lookups(2, 0, "a"), "position 2 of 2"),
            (lookups(0, 1, "a"), "watch 1 of 1"),
        ] {
            let error = check(evaluation, 2, 1).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn failures_are_ordered_and_texts_are_bounded() {
        let long = "é".repeat(10_000);
        let failures = vec![failure(1, "first"), failure(0, &long), failure(1, "second")];

        let checked = check(Evaluation { failures, ..lookups(1, 0, &long) }, 2, 1).unwrap();
        assert_eq!(checked.failures, [failure(0, &long[..4096]), failure(1, "first")]);
        assert_eq!(checked.lookups[0].name.len(), MAX_KEY_BYTES);
    }
}
