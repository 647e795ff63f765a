//! When results that depend on the clock expire: at the next full minute, where opening hours and schedules change.

use std::time::Duration;

const MINUTE_MILLIS: u64 = 60_000;

/// Whether two times, in milliseconds since 1970, are in the same minute.
#[must_use]
pub const fn is_same_minute(a: u64, b: u64) -> bool {
    a / MINUTE_MILLIS == b / MINUTE_MILLIS
}

pub(crate) const fn until_next_minute(unix_millis: u64) -> Duration {
    Duration::from_millis(MINUTE_MILLIS - unix_millis % MINUTE_MILLIS)
}
