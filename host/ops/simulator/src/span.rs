//! Lengths of simulated time.

use orlop_apimachinery::duration;
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::str::FromStr;

/// Milliseconds of simulated time.
pub(crate) type Millis = u64;

pub(crate) const SECOND: Millis = 1000;
pub(crate) const MINUTE: Millis = 60 * SECOND;
pub(crate) const HOUR: Millis = 60 * MINUTE;
pub(crate) const DAY: Millis = 24 * HOUR;
/// The latest time of any event: 50 years.
pub(crate) const MAX_TIME: Millis = 50 * 365 * DAY;

/// A duration in Go's syntax that can start with days, such as `30d`, `1d12h` or `90s`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub(crate) Millis);

/// A text is not a [`Span`].
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a duration of up to 50 years, such as 90s, 1h30m or 7d")]
pub struct SpanError(String);

impl FromStr for Span {
    type Err = SpanError;

    fn from_str(text: &str) -> Result<Self, SpanError> {
        let millis = |text: &str| Millis::try_from(duration::parse(text).ok()? / 1_000_000).ok();
        let total = match text.split_once('d') {
            None => millis(text),
            Some((days, rest)) => {
                let rest = if rest.is_empty() { Some(0) } else { millis(rest) };
                let is_number = days.bytes().all(|b| b.is_ascii_digit() || b == b'.');
                millis(&format!("{days}h"))
                    .filter(|_| is_number)
                    .zip(rest)
                    .map(|(days, rest)| days * 24 + rest)
            }
        };
        total.filter(|total| *total <= MAX_TIME).map(Self).ok_or_else(|| SpanError(text.to_owned()))
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Shows the two largest units.
impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(Millis, &str); 4] = [(DAY, "d"), (HOUR, "h"), (MINUTE, "m"), (SECOND, "s")];
        let mut units = UNITS.iter().skip_while(|(length, _)| self.0 < *length);
        let Some((large, symbol)) = units.next() else {
            return if self.0 == 0 { f.write_str("0s") } else { write!(f, "{}ms", self.0) };
        };
        write!(f, "{}{symbol}", self.0 / large)?;
        match units.next() {
            Some((small, symbol)) if self.0 % large >= *small => {
                write!(f, "{}{symbol}", self.0 % large / small)
            }
            _ => Ok(()),
        }
    }
}

/// Converts seconds, if they are a possible time.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
pub(crate) fn from_seconds(seconds: f64) -> Option<Millis> {
    (0.0..=to_seconds(MAX_TIME)).contains(&seconds).then(|| (seconds * 1000.0).round() as Millis)
}

#[expect(clippy::cast_precision_loss, reason = "times are far below 2^53")]
pub(crate) fn to_seconds(time: Millis) -> f64 {
    time as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_combine_with_the_syntax_of_go() {
        for (text, shown) in
            [("30d", "30d"), ("1.5d", "1d12h"), ("1d90m", "1d1h"), ("90s", "1m30s"), ("0", "0s")]
        {
            assert_eq!(text.parse::<Span>().unwrap().to_string(), shown);
        }
        for text in ["", "30", "d", "-1h", "1h1d", "99999d", "2 days", "1d-1h"] {
            assert!(text.parse::<Span>().is_err(), "{text}");
        }
    }
}
