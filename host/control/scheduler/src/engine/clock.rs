//! The calendar time that plugins see, and the expiry of results that depend on it.

use super::Engine;
use crate::framework::until_next_minute;
use std::time::{Duration, Instant};

/// Converts instants to calendar times.
#[derive(Default)]
pub(super) struct Clock {
    /// An instant, and its time in milliseconds since 1970.
    origin: Option<(Instant, u64)>,
    /// The time that the plugins have, unless some have not been told yet.
    told: Option<u64>,
}

impl Clock {
    fn time(&self, now: Instant) -> Option<u64> {
        let (instant, time) = self.origin?;
        let passed = now.saturating_duration_since(instant).as_millis();
        Some(time.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX)))
    }

    fn next_minute(&self) -> Option<Instant> {
        let (instant, time) = self.origin?;
        let told = self.told?;
        instant.checked_add(Duration::from_millis(told.saturating_sub(time)) + until_next_minute(told))
    }
}

impl Engine {
    /// Sets the calendar time of an instant, in milliseconds since 1970, for the plugins and the batch queue. Each cycle
    /// advances it.
    pub fn set_clock(&mut self, now: Instant, unix_millis: i64) {
        self.batch.set_clock(now, unix_millis);
        self.clock.origin = Some((now, u64::try_from(unix_millis).unwrap_or(0)));
        self.advance_clock(now);
    }

    /// Returns when the results that depend on the clock expire, if there are any.
    #[must_use]
    pub fn next_clock_expiry(&self) -> Option<Instant> {
        self.clock.next_minute().filter(|_| self.placer.has_read_clock())
    }

    /// Passes the time to the plugins. If results have expired, the waiting pods are evaluated again.
    pub(super) fn advance_clock(&mut self, now: Instant) {
        let Some(time) = self.clock.time(now).filter(|time| self.clock.told != Some(*time)) else { return };
        self.clock.told = Some(time);

        if self.placer.set_time(time) {
            self.batch.replan();
        }
    }

    /// Passes the time to plugins that were just installed.
    pub(super) fn resend_clock(&mut self, now: Instant) {
        self.clock.told = None;
        self.advance_clock(now);
    }
}
