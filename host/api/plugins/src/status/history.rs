//! `status.activeHistory`: the order in which a plugin's revisions were active, which decides where a rollback goes.
//!
//! Revision numbers cannot tell that. A candidate that was never promoted has a number too, and content that is applied
//! again keeps its old number.

use crate::PluginStatus;
use serde::{Deserialize, Serialize};

const MAX_LENGTH: usize = 32;
/// Stands for a period in which no revision was active.
const NONE: u64 = 0;

/// The active revision, followed by the targets of successive rollbacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveHistory(Vec<u64>);

/// What was in effect before the active revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Previous {
    /// This revision.
    Revision(u64),
    /// The plugin was disabled or not installed.
    Nothing,
    /// The history does not reach back that far.
    Unknown,
}

impl Default for ActiveHistory {
    fn default() -> Self {
        Self(vec![NONE])
    }
}

impl ActiveHistory {
    /// Reads the history from a Plugin's status. `pinned` is its `spec.revision`.
    #[must_use]
    pub fn from_status(status: &PluginStatus, pinned: Option<u64>) -> Self {
        let active = status.active_revision.unwrap_or(NONE);
        if let Some(history) = &status.active_history
            && history.0.first() == Some(&active)
        {
            return history.clone();
        }

        // Releases up to 0.2.0 do not update the history. Their standby was active last, but after a manual rollback
        // it is the revision that the user rejected.
        let is_rejected = |standby: u64| pinned == Some(active) && standby > active;
        let mut numbers = vec![active];
        numbers
            .extend(status.standby_revision.filter(|standby| *standby != active && !is_rejected(*standby)));
        if numbers.last() == Some(&1) {
            numbers.push(NONE);
        }
        Self(numbers)
    }

    /// The number of the active revision, or 0.
    #[must_use]
    pub fn active(&self) -> u64 {
        self.0.first().copied().unwrap_or(NONE)
    }

    /// The number of the revision that was active last, if none is now.
    #[must_use]
    pub fn stopped(&self) -> Option<u64> {
        if let [NONE, number, ..] = self.0.as_slice() { Some(*number) } else { None }
    }

    /// Returns the target of a rollback.
    #[must_use]
    pub fn previous(&self) -> Previous {
        match self.0.as_slice() {
            [NONE, ..] | [_, NONE, ..] => Previous::Nothing,
            [_, number, ..] => Previous::Revision(*number),
            _ => Previous::Unknown,
        }
    }

    /// The number of the revision to which a rollback returns, or 0.
    #[must_use]
    pub fn previous_number(&self) -> u64 {
        if let Previous::Revision(number) = self.previous() { number } else { NONE }
    }

    /// Records an update to revision `number`, or with 0 that the plugin has stopped.
    pub fn push(&mut self, number: u64) {
        if self.0.starts_with(&[NONE, number]) {
            // The plugin resumes where it had stopped.
            self.0.remove(0);
        }

        self.0.retain(|earlier| *earlier != number || number == NONE);
        self.0.insert(0, number);
        self.0.dedup();
        self.0.truncate(MAX_LENGTH);
    }

    /// Records that `number` replaces a revision to which no rollback may return.
    pub fn replace(&mut self, number: u64) {
        if self.active() != NONE {
            self.0.remove(0);
        }
        self.push(number);
    }

    /// Records a rollback to `number`, and forgets the revisions that it reverts.
    pub fn return_to(&mut self, number: u64) {
        match self.0.iter().position(|earlier| *earlier == number) {
            Some(position) => drop(self.0.drain(..position)),
            None => {
                self.0.retain(|earlier| *earlier < number);
                self.push(number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rollbacks_retrace_the_activations() {
        type Step = fn(&mut ActiveHistory, u64);
        let steps: [(Step, u64, &[u64]); 11] = [
            (ActiveHistory::push, 1, &[1, 0]),
            (ActiveHistory::push, 3, &[3, 1, 0]),
            (ActiveHistory::push, 4, &[4, 3, 1, 0]),
            (ActiveHistory::return_to, 3, &[3, 1, 0]),
            (ActiveHistory::push, 1, &[1, 3, 0]),
            (ActiveHistory::push, NONE, &[0, 1, 3, 0]),
            (ActiveHistory::push, 1, &[1, 3, 0]),
            (ActiveHistory::replace, 5, &[5, 3, 0]),
            (ActiveHistory::return_to, 4, &[4, 3, 0]),
            (ActiveHistory::push, NONE, &[0, 4, 3, 0]),
            (ActiveHistory::push, 6, &[6, 0, 4, 3, 0]),
        ];

        let mut history = ActiveHistory::default();
        for (step, number, expected) in steps {
            step(&mut history, number);
            assert_eq!(history.0, expected);
        }
        assert_eq!(history.previous(), Previous::Nothing);
    }

    #[test]
    fn a_status_of_release_0_2_0_yields_only_what_is_certain() {
        for (status, pinned, expected) in [
            (json!({}), None, Previous::Nothing),
            (json!({ "activeRevision": 1 }), None, Previous::Nothing),
            (json!({ "activeRevision": 3 }), None, Previous::Unknown),
            (json!({ "activeRevision": 3, "standbyRevision": 1 }), None, Previous::Revision(1)),
            (json!({ "activeRevision": 3, "standbyRevision": 3 }), None, Previous::Unknown),
            (json!({ "activeRevision": 3, "standbyRevision": 4 }), Some(3), Previous::Unknown),
            (
                json!({ "activeRevision": 5, "standbyRevision": 4, "activeHistory": [2, 1, 0] }),
                None,
                Previous::Revision(4),
            ),
        ] {
            let status = PluginStatus::deserialize(&status).unwrap();
            assert_eq!(ActiveHistory::from_status(&status, pinned).previous(), expected, "{status:?}");
        }
    }
}
