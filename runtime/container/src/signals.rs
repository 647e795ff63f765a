//! Parses signals in every notation that images and pods use: `SIGTERM`, `term`, `15`, `SIGRTMIN+3`.

use std::str::FromStr;

use nix::sys::signal::Signal;

use crate::error::RuntimeError;

/// The first and last real-time signals that programs can use. C libraries reserve the two before them.
const RTMIN: i32 = 34;
const RTMAX: i32 = 64;
/// Up to here names count from `SIGRTMIN`, then down from `SIGRTMAX`.
const LAST_FROM_MIN: i32 = 49;

/// Returns the number of a signal, or SIGTERM if `text` is empty.
///
/// # Errors
/// `InvalidArgument` for an unknown name or number.
pub(crate) fn number(text: &str) -> Result<i32, RuntimeError> {
    let upper = text.to_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let found = match name {
        _ if text.is_empty() => Some(Signal::SIGTERM as i32),
        "CLD" => Some(Signal::SIGCHLD as i32),
        "IOT" => Some(Signal::SIGABRT as i32),
        "POLL" => Some(Signal::SIGIO as i32),
        _ if name.starts_with("RT") => real_time(name),
        _ => match Signal::from_str(&format!("SIG{name}")) {
            Ok(signal) => Some(signal as i32),
            Err(_) => text.parse().ok(),
        },
    };
    found
        .filter(|number| (1..=RTMAX).contains(number))
        .ok_or_else(|| RuntimeError::InvalidArgument(format!("unknown signal \"{text}\"")))
}

fn real_time(name: &str) -> Option<i32> {
    let offset = |text: &str, sign: char| match text {
        "" => Some(0),
        text => {
            let digits = text.strip_prefix(sign).filter(|d| d.bytes().all(|b| b.is_ascii_digit()))?;
            digits.parse::<i32>().ok().filter(|n| *n <= RTMAX - RTMIN)
        }
    };
    match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(more), _) => Some(RTMIN + offset(more, '+')?),
        (_, Some(less)) => Some(RTMAX - offset(less, '-')?),
        _ => None,
    }
}

/// Returns the name of a signal as Kubernetes spells it, or its number if it has no name.
pub(crate) fn name(number: i32) -> String {
    match (Signal::try_from(number), number) {
        (Ok(signal), _) => signal.as_str().to_owned(),
        (_, RTMIN) => "SIGRTMIN".to_owned(),
        (_, RTMAX) => "SIGRTMAX".to_owned(),
        (_, n) if (RTMIN..=LAST_FROM_MIN).contains(&n) => format!("SIGRTMIN+{}", n - RTMIN),
        (_, n) if (LAST_FROM_MIN..=RTMAX).contains(&n) => format!("SIGRTMAX-{}", RTMAX - n),
        (_, n) => n.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_notation() {
        for (text, expected) in [
            ("", 15),
            ("TERM", 15),
            ("SIGTERM", 15),
            ("sigterm", 15),
            ("15", 15),
            ("3", 3),
            ("SIGCLD", 17),
            ("SIGRTMIN", 34),
            ("SIGRTMIN+3", 37),
            ("rtmin+3", 37),
            ("37", 37),
            ("SIGRTMAX-14", 50),
            ("RTMAX", 64),
        ] {
            assert_eq!(number(text).unwrap(), expected, "{text}");
        }
        for text in [
            "NOPE",
            "0",
            "65",
            "-1",
            "SIGRTMIN+31",
            "SIGRTMIN-1",
            "RTMAX+1",
            "RTMIN+",
            "RT",
            "SIG",
            "RTMIN++1",
        ] {
            assert!(number(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names_round_trip() {
        assert_eq!(
            [name(15), name(37), name(50), name(64)],
            ["SIGTERM", "SIGRTMIN+3", "SIGRTMAX-14", "SIGRTMAX"]
        );
        for signal in 1..=RTMAX {
            assert_eq!(number(&name(signal)).unwrap(), signal);
        }
    }
}
