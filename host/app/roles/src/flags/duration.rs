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
    let signed = match duration::parse(text) {
        Ok(nanoseconds) => jiff::SignedDuration::from_nanos(nanoseconds),
        // Earlier releases also accepted `2 hours` and `PT2H`, and a node must still start with its old flags.
        Err(error) => text.parse().map_err(|_| Error::Invalid(error))?,
    };
    Duration::try_from(signed).map_err(|_| Error::Negative)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_syntax_and_the_syntax_of_earlier_releases_are_accepted() {
        for (text, seconds) in
            [("0", 0), ("90s", 90), ("1.5h", 5400), ("30m1h", 5400), ("2 hours", 7200), ("PT2H", 7200)]
        {
            assert_eq!(duration(text).unwrap(), Duration::from_secs(seconds), "{text}");
        }
        assert!(matches!(duration("-2m"), Err(Error::Negative)));
        assert!(matches!(duration("10"), Err(Error::Invalid(_))));
    }
}
