//! Kubernetes' text formats: quantities, durations and timestamps.

use crate::{Error, Result};
use jiff::Timestamp;
use orlop_sdk::apimachinery::Quantity;
use std::time::Duration;

const UNIT_SECONDS: [(&str, f64); 6] =
    [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86_400.0), ("w", 604_800.0)];
/// Go's limit of about 292 years. Adding it to the current time cannot overflow.
const MAX_DURATION: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());

/// Parses a quantity such as `500m` or `2Gi`.
pub fn parse_quantity(text: &str) -> Result<Quantity> {
    Quantity::parse(text).map_err(|_| Error::new(format!("invalid quantity \"{text:.64}\"")))
}

/// Parses a duration such as `1h30m`. The units are `ms`, `s`, `m`, `h`, `d` and `w`.
pub fn parse_duration(text: &str) -> Result<Duration> {
    let duration = seconds(text).and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    duration
        .filter(|duration| *duration <= MAX_DURATION)
        .ok_or_else(|| Error::new(format!("invalid duration \"{text:.64}\"")))
}

fn seconds(mut text: &str) -> Option<f64> {
    let mut total = 0.0;
    loop {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, seconds) = UNIT_SECONDS.iter().find(|(unit, _)| rest.starts_with(unit))?;
        total += number.parse::<f64>().ok()? * seconds;

        text = rest.strip_prefix(unit)?;
        if text.is_empty() {
            return Some(total);
        }
    }
}

/// Formats a time as the API does: `2026-01-01T00:00:00Z`.
pub fn format_time(time: Timestamp) -> String {
    orlop_sdk::controller::now_text(time.as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_days_and_a_limit() {
        assert_eq!(parse_duration("1d1.5m500ms"), Ok(Duration::from_millis(86_490_500)));
        for text in ["", "1", "h", "-1h", "1h1", "1..2s", "1é", "99999w"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
