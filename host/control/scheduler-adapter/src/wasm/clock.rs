//! Tracks whether a plugin has results that depend on the time.

use orlop_scheduler::framework::is_same_minute;

/// The time of one plugin. `reads` is always its [`clock_reads`](orlop_plugin::Plugin::clock_reads).
#[derive(Debug, Default)]
pub(super) struct Clock {
    /// In milliseconds since 1970.
    now: Option<u64>,
    /// The number of reads whose results have expired.
    expired_reads: u64,
}

impl Clock {
    pub(super) const fn now(&self) -> Option<u64> {
        self.now
    }

    /// Whether there are results that expire when this minute ends.
    pub(super) const fn was_read(&self, reads: u64) -> bool {
        reads != self.expired_reads
    }

    /// Sets the time, and returns whether results have expired.
    pub(super) fn set(&mut self, now: u64, reads: u64) -> bool {
        let is_new_minute = self.now.replace(now).is_none_or(|before| !is_same_minute(before, now));
        let has_expired = is_new_minute && self.was_read(reads);
        if has_expired {
            self.expired_reads = reads;
        }
        has_expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_expire_once_when_the_minute_of_a_read_ends() {
        let mut clock = Clock::default();
        assert!(!clock.set(10_000, 0) && !clock.set(70_000, 0), "nothing was read");
        assert!(!clock.set(119_999, 1) && clock.was_read(1));
        assert!(clock.set(120_000, 1) && !clock.was_read(1));
        assert!(!clock.set(180_000, 1));
        assert!(clock.set(179_000, 2), "the host's clock was set back");
    }
}
