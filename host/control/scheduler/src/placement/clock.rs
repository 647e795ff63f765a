//! Passes the time to the plugins of all profiles.

use super::Placer;
use crate::framework::EventSet;

impl Placer {
    /// Sets the time in milliseconds since 1970. Returns whether any results have expired.
    pub(crate) fn set_time(&mut self, unix_millis: u64) -> bool {
        let mut has_expired = false;
        for profile in &mut self.profiles {
            has_expired |= profile.set_time(unix_millis);
        }

        if has_expired {
            self.events.note(EventSet::CLOCK);
        }
        has_expired
    }

    /// Whether any results expire at the next full minute.
    pub(crate) fn has_read_clock(&self) -> bool {
        self.profiles.iter().any(|profile| profile.plugins.has_read_clock())
    }
}
