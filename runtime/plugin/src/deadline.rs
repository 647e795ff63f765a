//! How long a call may take: so much time of the processor, for on a busy machine a plugin that waits for its turn is not slow.

use nix::time::{ClockId, clock_gettime};
use std::time::{Duration, Instant};

/// By the clock a call may take so many times its deadline.
const MAX_WAITING: u32 = 10;

/// The deadline of a call that runs on this thread.
#[derive(Debug)]
pub(crate) struct Deadline {
    given: Duration,
    begun: Instant,
    /// What the thread had used before the call.
    used: Duration,
}

impl Deadline {
    pub(crate) fn from_now(given: Duration) -> Self {
        Self { given, begun: Instant::now(), used: used() }
    }

    /// The call has waited so long for the host, which is not its fault.
    pub(crate) fn excuse(&mut self, waited: Duration) {
        self.begun += waited;
    }

    /// How long to let it run before looking again; `None` where it is late. To be asked on the thread of the call.
    pub(crate) fn left(&self) -> Option<Duration> {
        let elapsed = self.begun.elapsed();
        if elapsed < self.given {
            return Some(self.given.saturating_sub(elapsed));
        }
        let left = self.given.saturating_sub(used().saturating_sub(self.used));
        (!left.is_zero() && elapsed < self.given.saturating_mul(MAX_WAITING)).then_some(left)
    }
}

/// Time that this thread had the processor. Zero where the kernel does not say; then the clock ends the call, later.
fn used() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_is_not_being_slow() {
        let deadline = Deadline::from_now(Duration::from_millis(100));
        std::thread::sleep(Duration::from_millis(110));
        assert!(deadline.left().is_some(), "it slept");
        while deadline.begun.elapsed() < Duration::from_secs(10) && deadline.left().is_some() {}
        let ran = used().saturating_sub(deadline.used);
        assert!(ran >= deadline.given || deadline.begun.elapsed() >= deadline.given * MAX_WAITING, "{ran:?}");
    }
}
