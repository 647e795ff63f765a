//! Keeps a rule's failures and exact scores in the cache of its results.

use super::cache::{Hook, Outcome};
use super::{Reusing, Traced, call};
use crate::framework::{Details, ExactScore, PluginError};
use crate::table::Slot;

/// The outcome of a filter or score that has failed. It is also a worst score.
const FAILED: Outcome = -2;

impl<P: Traced> Reusing<P> {
    /// Returns the outcomes as the plugin would have, and keeps their details. `failure` is one that has just occurred.
    pub(super) fn restore_details(
        &mut self,
        hook: Hook,
        class: u32,
        rows: &[Slot],
        mut outcomes: Vec<Outcome>,
        failure: Option<String>,
    ) -> Result<Vec<Outcome>, PluginError> {
        if self.plugin.details().is_none() {
            return Ok(outcomes);
        }
        let mut details = Details { failure, ..unpack(hook, self.plugin.required(), &mut outcomes) };

        // A cached failure is repeated for one node, so that it is counted and reported for this pod too.
        if let Some(position) = details.failed.first().filter(|_| details.failure.is_none()) {
            call(&mut self.plugin, &mut self.cache, hook, class, &[rows[*position as usize]])?;
            details.failure = self.plugin.details().and_then(|details| details.failure.clone());
        }
        self.details = Some(details);
        Ok(outcomes)
    }
}

/// Adds the details of a call to its outcomes.
pub(super) fn pack(hook: Hook, details: &Details, outcomes: &mut [Outcome]) {
    if matches!(hook, Hook::Explain) {
        return;
    }

    for (outcome, score) in outcomes.iter_mut().zip(&details.scores) {
        *outcome = score.to_bits();
    }
    for position in &details.failed {
        if let Some(outcome) = outcomes.get_mut(*position as usize) {
            *outcome = FAILED;
        }
    }
}

/// Takes the details out of packed outcomes, and leaves what the plugin has returned. The message is not restored.
fn unpack(hook: Hook, is_required: bool, outcomes: &mut [Outcome]) -> Details {
    let mut details = Details::default();
    if outcomes.contains(&FAILED) {
        details.failed = (0..).zip(&*outcomes).filter(|(_, it)| **it == FAILED).map(|(at, _)| at).collect();
    }

    match hook {
        Hook::Filter => details.failed.iter().for_each(|at| outcomes[*at as usize] = (!is_required).into()),
        Hook::Score | Hook::RawScore => {
            details.scores = outcomes.iter().map(|outcome| ExactScore::from_bits(*outcome)).collect();
            for (outcome, score) in outcomes.iter_mut().zip(&details.scores) {
                *outcome = score.truncated();
            }
        }
        Hook::Explain => {}
    }
    details
}
