//! Limits how many of a rule's failures are written to its log.

use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of messages in a window. Each is logged once.
const MAX_MESSAGES: usize = 5;

#[derive(Default)]
pub(super) struct FailureLog {
    began: Option<Instant>,
    logged: Vec<String>,
    omitted: u64,
}

impl FailureLog {
    /// Returns whether a failure is to be logged. Otherwise it is counted.
    pub(super) fn admits(&mut self, message: &str, now: Instant) -> bool {
        self.began.get_or_insert(now);
        if self.logged.len() == MAX_MESSAGES || self.logged.iter().any(|logged| logged == message) {
            self.omitted += 1;
            return false;
        }

        self.logged.push(message.to_owned());
        true
    }

    /// Ends the window if it is over, and returns a line about the failures that were not logged.
    pub(super) fn end_window(&mut self, now: Instant) -> Option<String> {
        self.began.filter(|began| now >= *began + WINDOW)?;
        let omitted = std::mem::take(self).omitted;
        (omitted > 0).then(|| format!("{omitted} more failures were not logged"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_and_surplus_failures_are_only_counted() {
        let mut log = FailureLog::default();
        let now = Instant::now();

        let admitted = ["a", "a", "b", "c", "d", "e", "f"].map(|message| log.admits(message, now));
        assert_eq!(admitted, [true, false, true, true, true, true, false]);

        assert_eq!(log.end_window(now + WINDOW / 2), None);
        assert_eq!(log.end_window(now + WINDOW).unwrap(), "2 more failures were not logged");
        assert!(log.admits("a", now + WINDOW));
    }
}
