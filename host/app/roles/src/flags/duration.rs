//! Parses the values of duration flags.

use orlop_apimachinery::duration::{self, DurationError};
use std::time::Duration;

/// Why a flag's value is not a usable duration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}; expected a value such as 90s or 1h30m")]
    Invalid(DurationError),
    #[error("the duration must not be negative")]
    Negative,
}

/// Parses a duration in Go's syntax, such as `90s` or `1h30m`.
pub fn duration(text: &str) -> Result<Duration, Error> {
    let nanoseconds = duration::parse(text).map_err(Error::Invalid)?;
    u64::try_from(nanoseconds).map(Duration::from_nanos).map_err(|_| Error::Negative)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_go_syntax_is_accepted() {
        for (text, seconds) in [("0", 0), ("90s", 90), ("1.5h", 5400), ("30m1h", 5400)] {
            assert_eq!(duration(text).unwrap(), Duration::from_secs(seconds), "{text}");
        }
        assert!(matches!(duration("-2m"), Err(Error::Negative)));
        for text in ["10", "2 hours", "PT2H"] {
            assert!(matches!(duration(text), Err(Error::Invalid(_))), "{text}");
        }
    }
}
