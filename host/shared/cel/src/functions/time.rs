//! Timestamps and durations: parsing, formatting and accessors.

use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::Value;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, Zoned};

const PART: &[&str] = &["timestamp.() -> int", "timestamp.(string) -> int"];
const PART_OF_BOTH: &[&str] = &["timestamp.() -> int", "timestamp.(string) -> int", "duration.() -> int"];

pub(super) const ALL: &[Function] = &[
    Function::new("getFullYear", CostModel::One, PART, |a| part(a, |at| at.year().into(), None)),
    Function::new("getMonth", CostModel::One, PART, |a| part(a, |at| i64::from(at.month()) - 1, None)),
    Function::new("getDayOfYear", CostModel::One, PART, |a| {
        part(a, |at| i64::from(at.day_of_year()) - 1, None)
    }),
    Function::new("getDayOfMonth", CostModel::One, PART, |a| part(a, |at| i64::from(at.day()) - 1, None)),
    Function::new("getDate", CostModel::One, PART, |a| part(a, |at| at.day().into(), None)),
    Function::new("getDayOfWeek", CostModel::One, PART, |a| {
        part(a, |at| at.weekday().to_sunday_zero_offset().into(), None)
    }),
    Function::new("getHours", CostModel::One, PART_OF_BOTH, |a| {
        part(a, |at| at.hour().into(), Some(3600 * SECOND))
    }),
    Function::new("getMinutes", CostModel::One, PART_OF_BOTH, |a| {
        part(a, |at| at.minute().into(), Some(60 * SECOND))
    }),
    Function::new("getSeconds", CostModel::One, PART_OF_BOTH, |a| {
        part(a, |at| at.second().into(), Some(SECOND))
    }),
    Function::new("getMilliseconds", CostModel::One, PART_OF_BOTH, |a| {
        part(a, |at| at.millisecond().into(), Some(SECOND / 1000))
    }),
];

const SECOND: i64 = 1_000_000_000;

/// Returns a field of a timestamp, in UTC or in the time zone of the second argument. For a duration, returns its
/// length in `unit`s.
fn part<'a>(args: &Args<'_, 'a>, of: fn(&Zoned) -> i64, unit: Option<i64>) -> Outcome<'a> {
    match (args.values, unit) {
        ([Value::Timestamp(timestamp)], _) => Ok(Value::Int(of(&timestamp.to_zoned(TimeZone::UTC)))),
        ([Value::Timestamp(timestamp), Value::String(zone)], _) => {
            Ok(Value::Int(of(&timestamp.to_zoned(time_zone(zone)?))))
        }
        ([Value::Duration(nanos)], Some(unit)) => Ok(Value::Int(nanos / unit)),
        _ => Err(Failure::no_overload()),
    }
}

/// Parses a zone name such as `Europe/Vienna`, or a UTC offset such as `-02:30`.
fn time_zone(text: &str) -> Result<TimeZone, Failure> {
    let Some((hours, minutes)) = text.split_once(':') else {
        return match text {
            "" | "UTC" => Ok(TimeZone::UTC),
            name => TimeZone::get(name).map_err(|_| Failure::new(format!("unknown time zone {name}"))),
        };
    };
    let invalid = || Failure::new(format!("invalid timezone offset: {text}"));
    let (hours, minutes): (i32, i32) =
        (hours.parse().map_err(|_| invalid())?, minutes.parse().map_err(|_| invalid())?);
    if !(0..60).contains(&minutes) {
        return Err(Failure::new(format!("timezone offset minutes out of range [0, 59]: {text}")));
    }
    let minutes = if text.starts_with('-') { -minutes } else { minutes };
    let seconds = hours.checked_mul(60).and_then(|m| m.checked_add(minutes)).and_then(|m| m.checked_mul(60));
    let offset = seconds.and_then(|seconds| Offset::from_seconds(seconds).ok());
    offset.map(TimeZone::fixed).ok_or_else(invalid)
}

/// RFC 3339.
pub(crate) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let has_form = text.is_ascii() && text.len() >= 20 && text.as_bytes().get(10) == Some(&b'T');
    // Users write 9999-12-31 to mean "never", but jiff's range ends a day earlier.
    let last = || text.starts_with("9999-12-3").then_some(Timestamp::MAX);
    text.parse().ok().or_else(last).filter(|_| has_form && !text.contains('['))
}

/// Formats a timestamp in UTC, with as many fractional digits as needed.
pub(crate) fn format_timestamp(timestamp: Timestamp) -> String {
    timestamp.to_string()
}

/// Parses a duration such as `1h30m` to nanoseconds, or returns `None` if it is invalid.
#[must_use]
pub fn parse_duration(text: &str) -> Option<i64> {
    orlop_apimachinery::duration::parse(text).ok()
}

/// Formats a duration as CEL's `string()` does: always in seconds, such as `90.5s`.
pub(crate) fn format_duration(nanos: i64) -> String {
    let (sign, size) = (if nanos < 0 { "-" } else { "" }, nanos.unsigned_abs());
    let (seconds, rest) = (size / 1_000_000_000, size % 1_000_000_000);
    if rest == 0 {
        return format!("{sign}{seconds}s");
    }
    let fraction = format!("{rest:09}");
    format!("{sign}{seconds}.{}s", fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_like_go() {
        for (text, nanos) in [
            ("1h30m", Some(5_400_000_000_000)),
            ("-1.5s", Some(-1_500_000_000)),
            (".5ms", Some(500_000)),
            ("0", Some(0)),
            ("1us1ns", Some(1001)),
            ("1", None),
            ("", None),
            ("1d", None),
            ("1.2.3s", None),
            ("9999999h", None),
        ] {
            assert_eq!(parse_duration(text), nanos, "{text}");
        }
        assert_eq!(format_duration(-1_500_000_000), "-1.5s");
        assert_eq!(format_duration(3_600_000_000_000), "3600s");
    }
}
