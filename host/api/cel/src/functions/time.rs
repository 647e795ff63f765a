//! Moments and spans of time: how they are read and written, and their parts.

use super::{Args, Function, Outcome};
use crate::cost::Price;
use crate::eval::Failure;
use crate::value::Value;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, Zoned};

const PART: &[&str] = &["timestamp.() -> int", "timestamp.(string) -> int"];
const PART_OF_BOTH: &[&str] = &["timestamp.() -> int", "timestamp.(string) -> int", "duration.() -> int"];

pub(super) const ALL: &[Function] = &[
    Function::new("getFullYear", Price::One, PART, |a| part(a, |at| at.year().into(), None)),
    Function::new("getMonth", Price::One, PART, |a| part(a, |at| i64::from(at.month()) - 1, None)),
    Function::new("getDayOfYear", Price::One, PART, |a| part(a, |at| i64::from(at.day_of_year()) - 1, None)),
    Function::new("getDayOfMonth", Price::One, PART, |a| part(a, |at| i64::from(at.day()) - 1, None)),
    Function::new("getDate", Price::One, PART, |a| part(a, |at| at.day().into(), None)),
    Function::new("getDayOfWeek", Price::One, PART, |a| {
        part(a, |at| at.weekday().to_sunday_zero_offset().into(), None)
    }),
    Function::new("getHours", Price::One, PART_OF_BOTH, |a| {
        part(a, |at| at.hour().into(), Some(3600 * SECOND))
    }),
    Function::new("getMinutes", Price::One, PART_OF_BOTH, |a| {
        part(a, |at| at.minute().into(), Some(60 * SECOND))
    }),
    Function::new("getSeconds", Price::One, PART_OF_BOTH, |a| part(a, |at| at.second().into(), Some(SECOND))),
    Function::new("getMilliseconds", Price::One, PART_OF_BOTH, |a| {
        part(a, |at| at.millisecond().into(), Some(SECOND / 1000))
    }),
];

const SECOND: i64 = 1_000_000_000;

/// A part of a moment, in UTC or where the second argument says; or how many `unit`s a duration has.
fn part<'a>(args: &Args<'_, 'a>, of: fn(&Zoned) -> i64, unit: Option<i64>) -> Outcome<'a> {
    match (args.values, unit) {
        ([Value::Timestamp(moment)], _) => Ok(Value::Int(of(&moment.to_zoned(TimeZone::UTC)))),
        ([Value::Timestamp(moment), Value::String(zone)], _) => {
            Ok(Value::Int(of(&moment.to_zoned(time_zone(zone)?))))
        }
        ([Value::Duration(nanos)], Some(unit)) => Ok(Value::Int(nanos / unit)),
        _ => Err(Failure::no_overload()),
    }
}

/// `Europe/Vienna`, or a distance from UTC such as `-02:30`.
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
    // People write the last day that there is for `never`; what keeps time here ends a day before it.
    let last = || text.starts_with("9999-12-3").then_some(Timestamp::MAX);
    text.parse().ok().or_else(last).filter(|_| has_form && !text.contains('['))
}

/// A moment in UTC, with as many digits as it needs.
pub(crate) fn show_timestamp(moment: Timestamp) -> String {
    moment.to_string()
}

/// Nanoseconds of `1h30m`, as Go reads it.
#[must_use]
pub fn parse_duration(text: &str) -> Option<i64> {
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(0);
    }
    if rest.is_empty() {
        return None;
    }
    let mut sum = 0_i128;
    while !rest.is_empty() {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, tail) = rest.split_at(end);
        let letters = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(letters);
        let unit: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return None;
        }
        let whole: i128 = if whole.is_empty() { 0 } else { whole.parse::<i64>().ok()?.into() };
        // More digits than these make no nanosecond.
        let fraction = fraction.get(..15).unwrap_or(fraction);
        let places = u32::try_from(fraction.len()).ok()?;
        let part: i128 = if fraction.is_empty() { 0 } else { fraction.parse().ok()? };
        sum = sum.checked_add(whole.checked_mul(unit)? + part * unit / 10_i128.pow(places))?;
        rest = tail;
    }
    i64::try_from(if is_negative { -sum } else { sum }).ok()
}

/// `90.5s`
pub(crate) fn show_duration(nanos: i64) -> String {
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
    fn durations_are_read_as_go_reads_them() {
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
        assert_eq!(show_duration(-1_500_000_000), "-1.5s");
        assert_eq!(show_duration(3_600_000_000_000), "3600s");
    }
}
