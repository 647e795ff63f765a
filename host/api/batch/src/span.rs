//! Durations that can have days.

use orlop_apimachinery::duration;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

type Millis = u64;

const SECOND: Millis = 1000;
const MINUTE: Millis = 60 * SECOND;
const HOUR: Millis = 60 * MINUTE;
const DAY: Millis = 24 * HOUR;
const MAX_TIME: Millis = 50 * 365 * DAY;

/// A duration in Go's syntax that can start with days, such as `30d`, `1d12h` or `90s`. In milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ts_rs::TS)]
#[ts(as = "String")]
pub struct Span(pub Millis);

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

/// Writes the exact value, unlike [`fmt::Display`].
impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let shown = self.to_string();
        let is_exact = shown.parse::<Self>().is_ok_and(|parsed| parsed == *self);
        serializer.serialize_str(&if is_exact { shown } else { format!("{}ms", self.0) })
    }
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
