//! Computes the most recent scheduled time and the next requeue.

use jiff::Timestamp;
use orlop_cron::Schedule;

/// The tolerated clock skew, in milliseconds.
const CLOCK_SKEW: i64 = 100;
/// More missed runs than this cause a warning.
const MAX_MISSED: i64 = 100;

/// The scheduled times up to now.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Missed {
    /// The most recent scheduled time.
    pub(crate) last: Option<i64>,
    pub(crate) are_many: bool,
}

fn next(schedule: &Schedule, after: i64) -> Option<i64> {
    schedule.next(Timestamp::from_millisecond(after).ok()?).map(Timestamp::as_millisecond)
}

/// Finds the most recent scheduled time after `since` and up to `now`.
///
/// The number of missed runs is estimated from the interval between the first two, so a gap of years costs no more than
/// a gap of minutes.
///
/// # Errors
/// Fails if the schedule never fires.
pub(crate) fn missed(schedule: &Schedule, since: i64, now: i64) -> Result<Missed, String> {
    let never = || "time difference between two schedules is less than 1 second".to_owned();
    let first = next(schedule, since).ok_or_else(never)?;
    if now < first {
        return Ok(Missed { last: None, are_many: false });
    }
    let second = next(schedule, first).ok_or_else(never)?;
    if now < second {
        return Ok(Missed { last: Some(first), are_many: false });
    }
    let distance = second - first;
    let count = (now - first) / distance + 1;
    // Start one interval early, in case the schedule's intervals are uneven.
    let mut at = first + (count - 2) * distance;
    let mut last = None;
    while let Some(time) = next(schedule, at).filter(|time| *time <= now) {
        (at, last) = (time, Some(time));
    }
    Ok(Missed { last, are_many: count > MAX_MISSED })
}

/// Returns the milliseconds from `now` to the next scheduled time. `since` is the last known scheduled time.
pub(crate) fn until_next(schedule: &Schedule, since: i64, now: i64) -> Option<i64> {
    let from = match missed(schedule, since, now) {
        Ok(Missed { last: Some(last), .. }) => last,
        Ok(Missed { are_many: false, .. }) => since,
        _ => now,
    };
    next(schedule, from).map(|time| time + CLOCK_SKEW - now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    #[track_caller]
    fn check(schedule: &str, since: &str, now: &str, last: Option<&str>, are_many: bool) {
        let schedule = Schedule::parse(schedule).unwrap();
        assert_eq!(missed(&schedule, at(since), at(now)), Ok(Missed { last: last.map(at), are_many }));
    }

    #[test]
    fn the_most_recent_missed_time_is_used() {
        check("0 * * * *", "2026-01-01T10:30:00Z", "2026-01-01T10:59:59Z", None, false);
        check(
            "0 * * * *",
            "2026-01-01T10:30:00Z",
            "2026-01-01T11:00:00Z",
            Some("2026-01-01T11:00:00Z"),
            false,
        );
        check(
            "0 * * * *",
            "2026-01-01T10:30:00Z",
            "2026-01-01T14:10:00Z",
            Some("2026-01-01T14:00:00Z"),
            false,
        );
        check(
            "* * * * *",
            "2026-01-01T00:00:00Z",
            "2026-01-01T01:40:30Z",
            Some("2026-01-01T01:40:00Z"),
            false,
        );
        check(
            "* * * * *",
            "2026-01-01T00:00:00Z",
            "2026-01-01T01:41:30Z",
            Some("2026-01-01T01:41:00Z"),
            true,
        );
        check(
            "30 6-16/4 * * 1-5",
            "2022-09-02T06:30:00Z",
            "2022-09-05T14:29:00Z",
            Some("2022-09-05T10:30:00Z"),
            false,
        );
        check(
            "@every 1h",
            "2026-01-01T10:10:00Z",
            "2026-01-01T15:00:00Z",
            Some("2026-01-01T14:10:00Z"),
            false,
        );
        let never = Schedule::parse("59 23 31 2 *").unwrap();
        assert!(missed(&never, 0, at("2026-01-01T00:00:00Z")).is_err());
    }

    #[test]
    fn the_requeue_allows_for_clock_skew() {
        let schedule = Schedule::parse("0 * * * *").unwrap();
        let wait = |since: &str, now: &str| until_next(&schedule, at(since), at(now));
        assert_eq!(wait("2026-01-01T10:00:00Z", "2026-01-01T10:59:59Z"), Some(1100));
        assert_eq!(wait("2026-01-01T10:00:00Z", "2026-01-01T13:30:00Z"), Some(1_800_100));
    }
}
