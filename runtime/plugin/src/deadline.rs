//! Call deadlines. They are measured in CPU time, so that a plugin that waits for a CPU on a busy host does not count
//! as slow.

use nix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::time::{Duration, Instant};

/// In wall-clock time, a call may take this multiple of its deadline.
const WALL_CLOCK_FACTOR: u32 = 10;
/// How long a reading of the thread's CPU time is reused. Deadlines have a coarser resolution.
const READING_LIFETIME: Duration = Duration::from_millis(1);

/// The deadline of a call that runs on this thread.
#[derive(Debug)]
pub(crate) struct Deadline {
    given: Duration,
    begun: Instant,
    /// The thread's CPU time before the call.
    used: Duration,
}

impl Deadline {
    pub(crate) fn from_now(given: Duration) -> Self {
        let begun = Instant::now();
        Self { given, begun, used: used_at_most(begun) }
    }

    /// Excludes time that the call spent waiting for the host.
    pub(crate) fn exclude_wait(&mut self, waited: Duration) {
        self.begun += waited;
    }

    /// Returns how long the call may run before the next check, or `None` if it is late. Must be called on the call's
    /// thread.
    pub(crate) fn left(&self) -> Option<Duration> {
        let elapsed = self.begun.elapsed();
        if elapsed < self.given {
            return Some(self.given.saturating_sub(elapsed));
        }
        let left = self.given.saturating_sub(used().saturating_sub(self.used));
        (!left.is_zero() && elapsed < self.given.saturating_mul(WALL_CLOCK_FACTOR)).then_some(left)
    }
}

/// Returns an upper bound of this thread's CPU time, which is at most [`READING_LIFETIME`] too high. Reading that clock
/// is a system call, and costs more than many plugin calls.
fn used_at_most(now: Instant) -> Duration {
    thread_local! {
        static READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    }
    let recent = READING.get().filter(|(at, _)| now - *at < READING_LIFETIME);
    let (at, used) = recent.unwrap_or_else(|| (now, used()));
    READING.set(Some((at, used)));
    used + (now - at)
}

/// Returns this thread's CPU time, or zero if the kernel does not report it. The later wall-clock limit then ends the
/// call.
fn used() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_does_not_count_against_the_deadline() {
        let deadline = Deadline::from_now(Duration::from_millis(100));
        std::thread::sleep(Duration::from_millis(110));
        assert!(deadline.left().is_some(), "it slept");
        while deadline.begun.elapsed() < Duration::from_secs(10) && deadline.left().is_some() {}
        let ran = used().saturating_sub(deadline.used);
        assert!(
            ran >= deadline.given || deadline.begun.elapsed() >= deadline.given * WALL_CLOCK_FACTOR,
            "{ran:?}"
        );
    }
}
