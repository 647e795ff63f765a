//! Time in UTC. The clock is the `now` of the request.

use super::{Failure, Outcome, defined, string};
use anyhow::anyhow;
use regorus::Value;
use std::cell::Cell;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

thread_local! {
    static NOW_MILLISECONDS: Cell<Option<i64>> = const { Cell::new(None) };
}

pub(crate) fn set_now(milliseconds: &Value) {
    NOW_MILLISECONDS.set(if let Value::Number(number) = milliseconds { number.as_i64() } else { None });
}

pub(super) fn now(_args: &[Value]) -> Outcome {
    let now =
        NOW_MILLISECONDS.get().ok_or_else(|| Failure::Unsupported(anyhow!("the request has no time")))?;
    Ok(now.saturating_mul(1_000_000).into())
}

pub(super) fn parse_rfc3339(args: &[Value]) -> Outcome {
    let time = defined(OffsetDateTime::parse(string(&args[0])?, &Rfc3339))?;
    Ok(defined(i64::try_from(time.unix_timestamp_nanos()))?.into())
}

pub(super) fn parse_duration(args: &[Value]) -> Outcome {
    let text = string(&args[0])?;
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0.into());
    }

    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut total = 0_i128;
    loop {
        let (number, tail) = rest.split_at(rest.find(|next| !is_numeric(next)).ok_or(Failure::Undefined)?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let nanoseconds = match unit {
            "ns" => 1.0,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            "d" => 86400e9,
            "w" => 7.0 * 86400e9,
            "y" => 365.0 * 86400e9,
            _ => return Err(Failure::Undefined),
        };

        total = total.saturating_add((defined(number.parse::<f64>())? * nanoseconds).round() as i128);
        if tail.is_empty() {
            return Ok(defined(i64::try_from(sign * total))?.into());
        }
        rest = tail;
    }
}

/// Accepts nanoseconds, or an array of nanoseconds and a time zone.
fn instant(value: &Value) -> Outcome<OffsetDateTime> {
    let nanoseconds = match crate::json::items(value).as_deref() {
        Some([_, zone, ..]) if !matches!(string(zone)?, "" | "UTC" | "Local") => {
            return Err(Failure::Unsupported(anyhow!("only the time zone UTC is supported")));
        }
        Some([nanoseconds, ..]) => nanoseconds.as_i64(),
        _ => value.as_i64(),
    };
    defined(OffsetDateTime::from_unix_timestamp_nanos(defined(nanoseconds)?.into()))
}

pub(super) fn date(args: &[Value]) -> Outcome {
    let (year, month, day) = instant(&args[0])?.to_calendar_date();
    Ok(Vec::from([year, month as i32, day.into()].map(Value::from)).into())
}

pub(super) fn clock(args: &[Value]) -> Outcome {
    let (hour, minute, second) = instant(&args[0])?.to_hms();
    Ok(Vec::from([hour, minute, second].map(u32::from).map(Value::from)).into())
}

pub(super) fn weekday(args: &[Value]) -> Outcome {
    Ok(instant(&args[0])?.weekday().to_string().into())
}
