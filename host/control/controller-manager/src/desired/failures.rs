//! The errors of one commit, which are reported together.

use super::writer::ObjectId;
use crate::plan::Failure;
use std::fmt;

/// Together with the count of the omitted errors, this fits in an Event.
const MAX_REPORT_BYTES: usize = 950;

#[derive(Debug)]
struct Entry {
    failure: Failure,
    /// For users who may not read Secrets.
    text: String,
}

/// The writes of a commit that have failed.
#[derive(Debug, Default)]
pub(crate) struct Failures(Vec<Entry>);

impl Failures {
    pub(crate) fn add(&mut self, failure: Failure) {
        self.0.push(Entry { text: format!("{:.900}", failure.to_string()), failure });
    }

    /// Adds the failure of a child. `advice` may be empty.
    pub(crate) fn add_child(&mut self, id: &ObjectId, failure: Failure, advice: &str) {
        let mut text =
            format!("cannot {} {:.200}: {:.550}", failure.op, id.to_string(), failure.public_message());
        if !advice.is_empty() {
            text = format!("{text}; {advice}");
        }
        self.0.push(Entry { failure, text });
    }

    /// Returns the failure that stands for all. It is a conflict only if all are.
    pub(crate) fn first(&self) -> Option<&Failure> {
        self.reported().first().map(|entry| &entry.failure)
    }

    pub(crate) fn into_result(self) -> Result<(), Self> {
        if self.0.is_empty() { Ok(()) } else { Err(self) }
    }

    /// Conflicts come last, because the next run resolves them.
    fn reported(&self) -> Vec<&Entry> {
        let mut entries: Vec<_> = self.0.iter().collect();
        entries.sort_by_key(|&entry| (entry.failure.is_conflict(), &entry.text));
        entries
    }
}

impl From<Failure> for Failures {
    fn from(failure: Failure) -> Self {
        let mut failures = Self::default();
        failures.add(failure);
        failures
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut length = 0;
        for (position, entry) in self.reported().into_iter().enumerate() {
            let separator = if position == 0 { "" } else { "; " };
            length += separator.len() + entry.text.len();
            if position > 0 && length > MAX_REPORT_BYTES {
                return write!(f, "; and {} more", self.0.len() - position);
            }
            write!(f, "{separator}{}", entry.text)?;
        }
        Ok(())
    }
}
