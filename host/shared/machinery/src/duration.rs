//! Durations in Go's notation, such as `1h30m`: `time.ParseDuration` and `Duration.String`.

use std::fmt;
use std::time::Duration;

const SECOND: u64 = 1_000_000_000;

/// The reason a duration could not be parsed. The messages are Go's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The input is malformed or does not fit into 64 bits of nanoseconds.
    #[error("time: invalid duration {input:?}")]
    Invalid {
        /// The whole input.
        input: String,
    },
    /// A number has no unit.
    #[error("time: missing unit in duration {input:?}")]
    MissingUnit {
        /// The whole input.
        input: String,
    },
    /// A unit is not one of `ns`, `us`, `µs`, `ms`, `s`, `m` and `h`.
    #[error("time: unknown unit {unit:?} in duration {input:?}")]
    UnknownUnit {
        /// The unit as written.
        unit: String,
        /// The whole input.
        input: String,
    },
}

/// Parses a duration and returns its nanoseconds.
///
/// # Errors
/// Returns [`DurationError`] for input that Go rejects.
pub fn parse(input: &str) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid { input: input.to_owned() };
    let mut rest = input.strip_prefix(['-', '+']).unwrap_or(input);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let (whole, after) = split_digits(rest);
        let (fraction, after) = after.strip_prefix('.').map_or(("", after), split_digits);
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let end = after.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        let unit: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "" => return Err(DurationError::MissingUnit { input: input.to_owned() }),
            _ => return Err(DurationError::UnknownUnit { unit: unit.to_owned(), input: input.to_owned() }),
        };
        let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| invalid())? };
        // Digits after the 15th are worth less than a nanosecond, even of an hour.
        let (numerator, denominator) = (fraction.bytes().take(15))
            .fold((0_i128, 1_i128), |(n, d), digit| (n * 10 + i128::from(digit - b'0'), d * 10));
        total = total.saturating_add(i128::from(whole) * unit + numerator * unit / denominator);
        rest = after;
    }
    i64::try_from(if input.starts_with('-') { -total } else { total }).map_err(|_| invalid())
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// A number of nanoseconds that displays as Go prints it: `1h30m0s`, `2.5s`, `100ms`, `0s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoDuration(pub i64);

/// Saturates at about 292 years.
impl From<Duration> for GoDuration {
    fn from(duration: Duration) -> Self {
        Self(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// Saturates at about ±292 years.
impl From<jiff::SignedDuration> for GoDuration {
    fn from(duration: jiff::SignedDuration) -> Self {
        let limit = if duration.is_negative() { i64::MIN } else { i64::MAX };
        Self(i64::try_from(duration.as_nanos()).unwrap_or(limit))
    }
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 < 0 {
            f.write_str("-")?;
        }
        match self.0.unsigned_abs() {
            0 => f.write_str("0s"),
            nanos @ ..1_000 => write!(f, "{nanos}ns"),
            nanos @ ..1_000_000 => write_decimal(f, nanos, 3, "µs"),
            nanos @ ..SECOND => write_decimal(f, nanos, 6, "ms"),
            nanos => {
                let minutes = nanos / (60 * SECOND);
                match minutes {
                    0 => {}
                    1..60 => write!(f, "{minutes}m")?,
                    _ => write!(f, "{}h{}m", minutes / 60, minutes % 60)?,
                }
                write_decimal(f, nanos % (60 * SECOND), 9, "s")
            }
        }
    }
}

/// Writes `value / 10^places` without trailing zeros, followed by the unit.
fn write_decimal(f: &mut fmt::Formatter<'_>, mut value: u64, mut places: u32, unit: &str) -> fmt::Result {
    while places > 0 && value.is_multiple_of(10) {
        value /= 10;
        places -= 1;
    }
    if places == 0 {
        return write!(f, "{value}{unit}");
    }
    let scale = 10_u64.pow(places);
    write!(f, "{}.{:0width$}{unit}", value / scale, value % scale, width = places as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_like_go() {
        for (text, seconds) in
            [("1h30m", 5400.0), ("1.5h", 5400.0), ("-2s", -2.0), ("0", 0.0), ("100ms", 0.1), (".5m", 30.0)]
        {
            assert_eq!(parse(text), Ok((seconds * 1e9) as i64), "{text}");
        }
        for (text, message) in [
            ("", "time: invalid duration \"\""),
            ("soon", "time: invalid duration \"soon\""),
            ("5", "time: missing unit in duration \"5\""),
            ("1d", "time: unknown unit \"d\" in duration \"1d\""),
            ("99999999999999h", "time: invalid duration \"99999999999999h\""),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), message);
        }
    }

    #[test]
    fn formats_like_go() {
        for text in ["0s", "999ns", "1.05µs", "100ms", "-2.5s", "1m0s", "5m0.001s", "1h0m0s", "26h3m4s"] {
            assert_eq!(GoDuration(parse(text).unwrap()).to_string(), text);
        }
        assert_eq!(GoDuration(i64::MIN).to_string(), "-2562047h47m16.854775808s");
        assert_eq!(GoDuration::from(Duration::from_secs(80)).to_string(), "1m20s");
    }

    proptest::proptest! {
        #[test]
        fn formatting_round_trips(nanos: i64) {
            assert_eq!(parse(&GoDuration(nanos).to_string()), Ok(nanos));
        }
    }
}
