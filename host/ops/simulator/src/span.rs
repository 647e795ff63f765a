//! Lengths of simulated time.

pub use orlop_batch::Span;

/// Milliseconds of simulated time.
pub(crate) type Millis = u64;

pub(crate) const SECOND: Millis = 1000;
pub(crate) const MINUTE: Millis = 60 * SECOND;
pub(crate) const HOUR: Millis = 60 * MINUTE;
pub(crate) const DAY: Millis = 24 * HOUR;
/// The calendar time at which a simulation starts, in milliseconds since 1970: 2000-01-01.
pub(crate) const EPOCH: i64 = 946_684_800_000;
/// The latest time of any event: 50 years.
pub(crate) const MAX_TIME: Millis = 50 * 365 * DAY;

/// Converts seconds, if they are a possible time.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
pub(crate) fn from_seconds(seconds: f64) -> Option<Millis> {
    (0.0..=to_seconds(MAX_TIME)).contains(&seconds).then(|| (seconds * 1000.0).round() as Millis)
}

#[expect(clippy::cast_precision_loss, reason = "times are far below 2^53")]
pub(crate) fn to_seconds(time: Millis) -> f64 {
    time as f64 / 1000.0
}
