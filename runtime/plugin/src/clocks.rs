//! The wall clock, the monotonic clock and the timers of a guest.
//!
//! The wall clock is an input of a call. The host notices when it is read, so that a cache can drop the result and a
//! shadow or a replay can repeat the call. Many language runtimes read the monotonic clock all the time, so it matters
//! only for plugins that report their reads.

use crate::manifest::Manifest;
use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

/// The time of a build, and of a test that sets none: 2000-01-01T00:00:00Z.
const DEFAULT_TEST_TIME: Duration = Duration::from_secs(946_684_800);
/// What a reading adds to a simulated monotonic clock, so that a loop that waits for it ends.
pub(crate) const MONOTONIC_RESOLUTION: Duration = Duration::from_micros(1);
/// Timers are numbered from here. Lower numbers are other resources.
const FIRST_TIMER: u32 = 16;
const MAX_TIMERS: u32 = 1024;
/// The most that one sleep adds to the clocks, so that an endless one does not overflow those of the guest.
const MAX_ADVANCE: Duration = Duration::from_secs(24 * 3600);

/// How time passes for a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClockMode {
    /// In a cluster. The wall clock is read once per call.
    Real,
    /// In a cluster, if a decision has several rounds that must agree. Both clocks are read once per call.
    Rounds,
    /// The manifest sets `wasi.time`. Both clocks run during a call, also in tests.
    Running,
    /// In builds, tests and simulations. Nothing depends on the host's clocks.
    Simulated {
        /// What a reading adds to the monotonic clock.
        tick: Duration,
    },
}

impl ClockMode {
    /// The mode for a program that generates its manifest.
    pub(crate) const BUILD: Self = Self::Simulated { tick: MONOTONIC_RESOLUTION };

    pub(crate) fn of(manifest: &Manifest, is_simulated: bool) -> Self {
        let has_rounds = manifest.queries.is_some() && !manifest.is_handler();
        match (is_simulated, has_rounds) {
            _ if manifest.wasi.time => Self::Running,
            (true, true) => Self::Simulated { tick: Duration::ZERO },
            (true, false) => Self::Simulated { tick: MONOTONIC_RESOLUTION },
            (false, true) => Self::Rounds,
            (false, false) => Self::Real,
        }
    }
}

/// The state of the current call.
#[derive(Default)]
struct Call {
    /// The first reading of the wall clock since the Unix epoch, less the sleep before it.
    wall: Option<Duration>,
    /// The first reading of the host's monotonic clock, less the sleep before it.
    monotonic: Option<Duration>,
    has_read_monotonic: bool,
    slept: Duration,
    /// How long the call may sleep in total.
    max_sleep: Duration,
}

/// A call would sleep for longer than `limit` in total.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SleepTooLong {
    pub(crate) limit: Duration,
}

/// The clocks of one instance.
pub(crate) struct Clocks {
    mode: ClockMode,
    started: Instant,
    /// The time that the caller has set, since the Unix epoch.
    given: Option<Duration>,
    /// The latest time that was ever set. A simulated monotonic clock follows it.
    latest_given: Option<Duration>,
    simulated: Duration,
    /// The parts of sleeps that the host has not waited for.
    skipped: Duration,
    call: Call,
    /// The monotonic time at which each timer is due.
    timers: BTreeMap<u32, Duration>,
}

impl Clocks {
    pub(crate) fn new(mode: ClockMode) -> Self {
        Self {
            mode,
            started: Instant::now(),
            given: None,
            latest_given: None,
            simulated: Duration::ZERO,
            skipped: Duration::ZERO,
            call: Call::default(),
            timers: BTreeMap::new(),
        }
    }

    /// Sets the time of the following calls, in milliseconds since the Unix epoch. `None` leaves it to the mode.
    pub(crate) fn set_time(&mut self, unix_millis: Option<u64>) {
        self.given = unix_millis.map(Duration::from_millis);
        if let Some((given, latest)) = self.given.zip(self.latest_given) {
            self.simulated = self.simulated.saturating_add(given.saturating_sub(latest));
        }
        self.latest_given = self.latest_given.max(self.given);
    }

    pub(crate) fn begin_call(&mut self, deadline: Duration) {
        self.call = Call { max_sleep: deadline, ..Call::default() };
    }

    /// Lets the wall clock catch up after the call has waited for the network, unless the caller has set the time.
    pub(crate) fn resume(&mut self) {
        if self.mode == ClockMode::Real && self.given.is_none() && self.call.wall.is_some() {
            self.call.wall = Some(self.time_of_call());
        }
    }

    /// The time of the latest call in milliseconds since the Unix epoch, if it read the wall clock.
    pub(crate) fn time_read(&self) -> Option<u64> {
        self.call.wall.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }

    /// Whether the latest call has read a clock.
    pub(crate) const fn was_used(&self) -> bool {
        self.call.wall.is_some() || self.call.has_read_monotonic
    }

    /// Reads the wall clock.
    pub(crate) fn wall(&mut self) -> Duration {
        let time = self.call.wall.unwrap_or_else(|| self.time_of_call());
        self.call.wall = Some(time);

        let passed = match (self.mode, self.given) {
            (ClockMode::Running, None) => return system_time(),
            (ClockMode::Running, Some(_)) => {
                let first = self.first_monotonic();
                self.elapsed().saturating_sub(first)
            }
            _ => self.call.slept,
        };
        time.saturating_add(passed)
    }

    fn time_of_call(&self) -> Duration {
        match (self.given, self.mode) {
            (Some(given), _) => given,
            (None, ClockMode::Simulated { .. }) => DEFAULT_TEST_TIME,
            (None, _) => {
                // Recordings have milliseconds.
                let now = system_time().saturating_sub(self.call.slept);
                Duration::from_secs(now.as_secs()) + Duration::from_millis(now.subsec_millis().into())
            }
        }
    }

    /// Reads the monotonic clock.
    pub(crate) fn monotonic(&mut self) -> Duration {
        self.call.has_read_monotonic = true;
        match self.mode {
            ClockMode::Real | ClockMode::Running => self.elapsed(),
            ClockMode::Rounds => self.first_monotonic() + self.call.slept,
            ClockMode::Simulated { tick } => {
                self.simulated = self.simulated.saturating_add(tick);
                self.simulated
            }
        }
    }

    fn first_monotonic(&mut self) -> Duration {
        let first = self.call.monotonic.unwrap_or_else(|| self.elapsed().saturating_sub(self.call.slept));
        *self.call.monotonic.insert(first)
    }

    fn elapsed(&self) -> Duration {
        self.started.elapsed().saturating_add(self.skipped)
    }

    pub(crate) const fn is_simulated(&self) -> bool {
        matches!(self.mode, ClockMode::Simulated { .. })
    }

    /// Creates a timer for a monotonic time. Returns `None` if there are too many.
    pub(crate) fn add_timer(&mut self, due: Duration) -> Option<u32> {
        let number = (FIRST_TIMER..FIRST_TIMER + MAX_TIMERS).find(|it| !self.timers.contains_key(it))?;
        self.timers.insert(number, due);
        Some(number)
    }

    pub(crate) fn remove_timer(&mut self, number: u32) {
        self.timers.remove(&number);
    }

    /// Returns the time until each pollable is ready. Only timers are ever pending.
    pub(crate) fn remaining(&mut self, pollables: &[u32]) -> Vec<Duration> {
        let now = self.monotonic();
        let remaining =
            |number| self.timers.get(number).map_or(Duration::ZERO, |due| due.saturating_sub(now));
        pollables.iter().map(remaining).collect()
    }

    /// Sleeps if the call then has slept for no longer than its deadline. A plugin can thus occupy its thread for about
    /// as long by sleeping as by computing. A handler's sleep is a step instead. Returns for how long the thread was
    /// blocked.
    pub(crate) fn sleep(&mut self, wanted: Duration) -> Result<Duration, SleepTooLong> {
        let limit = self.call.max_sleep;
        if wanted > limit.saturating_sub(self.call.slept) {
            return Err(SleepTooLong { limit });
        }

        if self.is_simulated() {
            self.advance(wanted, Duration::ZERO);
            return Ok(Duration::ZERO);
        }

        let begun = Instant::now();
        std::thread::sleep(wanted);
        let waited = begun.elapsed();
        self.advance(wanted, waited);
        Ok(waited)
    }

    /// Advances the clocks to the end of a sleep, also if the host has waited for only a part of it.
    pub(crate) fn advance(&mut self, wanted: Duration, waited: Duration) {
        let wanted = wanted.min(MAX_ADVANCE);
        self.call.slept += wanted;
        self.simulated = self.simulated.saturating_add(wanted);
        self.skipped = self.skipped.saturating_add(wanted.saturating_sub(waited));
    }
}

fn system_time() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_simulated_monotonic_clock_follows_the_given_time_and_never_goes_back() {
        let mut clocks = Clocks::new(ClockMode::Simulated { tick: Duration::ZERO });
        let readings = [5000, 7000, 6000, 8000].map(|time| {
            clocks.set_time(Some(time));
            clocks.monotonic().as_secs()
        });
        assert_eq!(readings, [0, 2, 2, 3]);
    }

    #[test]
    fn sleep_advances_both_clocks_and_is_limited_per_call() {
        let mut clocks = Clocks::new(ClockMode::Simulated { tick: Duration::ZERO });
        clocks.set_time(Some(1000));
        clocks.begin_call(3 * SECOND);

        assert_eq!(clocks.sleep(2 * SECOND), Ok(Duration::ZERO));
        assert_eq!(clocks.sleep(2 * SECOND), Err(SleepTooLong { limit: 3 * SECOND }));
        assert_eq!((clocks.wall(), clocks.monotonic()), (3 * SECOND, 2 * SECOND));
        assert_eq!(clocks.time_read(), Some(1000));

        clocks.begin_call(3 * SECOND);
        assert_eq!(clocks.sleep(2 * SECOND), Ok(Duration::ZERO));
        assert_eq!(clocks.time_read(), None);
    }

    #[test]
    fn real_clocks_skip_a_sleep_for_which_the_host_has_not_waited() {
        let mut clocks = Clocks::new(ClockMode::Real);
        clocks.set_time(Some(1000));
        clocks.advance(3600 * SECOND, Duration::ZERO);
        assert_eq!(clocks.wall(), 3601 * SECOND);
        assert!(clocks.monotonic() >= 3600 * SECOND);
    }

    #[test]
    fn no_time_passes_within_a_round() {
        let mut clocks = Clocks::new(ClockMode::Rounds);
        assert_eq!((clocks.wall(), clocks.monotonic()), (clocks.wall(), clocks.monotonic()));
    }

    #[test]
    fn the_number_of_timers_is_limited() {
        let mut clocks = Clocks::new(ClockMode::BUILD);
        let timers: Vec<u32> = std::iter::from_fn(|| clocks.add_timer(SECOND)).collect();
        assert_eq!(timers.len(), MAX_TIMERS as usize);

        clocks.remove_timer(timers[7]);
        assert_eq!(clocks.add_timer(SECOND), Some(timers[7]));
    }
}
