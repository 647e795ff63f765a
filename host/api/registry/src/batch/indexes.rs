//! Parses sets of completion indexes, such as `1,3-5,7`.

/// The reason a list of indexes is invalid. The messages are upstream's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum IndexError {
    #[error("cannot convert string to integer for index: {index:?}")]
    NotANumber { index: String },
    #[error("too large index: {index:?}")]
    TooLarge { index: String },
    #[error("non-increasing order, previous: {previous}, current: {current}")]
    NotIncreasing { previous: i64, current: i64 },
    #[error(
        "the fragment {fragment:?} violates the requirement that an index interval can have at most two parts separated by '-'"
    )]
    TooManyParts { fragment: String },
}

/// Counts the indexes, which must be increasing and less than `completions`.
///
/// # Errors
/// [`IndexError`]
pub(super) fn count(text: &str, completions: i64) -> Result<i64, IndexError> {
    let (mut last, mut total) = (None, 0);
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (from, to) = interval(part, completions)?;
        if let Some(last) = last.filter(|last| *last >= from) {
            return Err(IndexError::NotIncreasing { previous: last, current: from });
        }
        total += to - from + 1;
        last = Some(to);
    }
    Ok(total)
}

/// Returns the first index that is in both sets. Invalid parts are skipped.
pub(super) fn overlap(one: &str, other: &str, completions: i64) -> Option<i64> {
    let parse = |text: &str| -> Vec<(i64, i64)> {
        text.split(',').filter_map(|part| interval(part, completions).ok()).collect()
    };
    let (one, other) = (parse(one), parse(other));
    let (mut one, mut other) = (one.iter().peekable(), other.iter().peekable());
    while let (Some((a, b)), Some((x, y))) = (one.peek(), other.peek()) {
        if a <= y && x <= b {
            return Some(*a.max(x));
        }
        if a <= x {
            one.next()
        } else {
            other.next()
        };
    }
    None
}

fn interval(part: &str, completions: i64) -> Result<(i64, i64), IndexError> {
    let index = |text: &str| {
        let number = text.parse::<i64>();
        let number = number.map_err(|_| IndexError::NotANumber { index: text.to_owned() })?;
        if number < completions { Ok(number) } else { Err(IndexError::TooLarge { index: text.to_owned() }) }
    };
    match part.split('-').collect::<Vec<_>>().as_slice() {
        [only] => index(only).map(|only| (only, only)),
        [from, to] => {
            let (from, to) = (index(from)?, index(to)?);
            if from < to {
                Ok((from, to))
            } else {
                Err(IndexError::NotIncreasing { previous: from, current: to })
            }
        }
        _ => Err(IndexError::TooManyParts { fragment: part.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_are_counted_and_must_increase() {
        assert_eq!(count("", 5), Ok(0));
        assert_eq!(count("1,3-5,7", 8), Ok(5));
        for (text, reason) in [
            ("1,1", "non-increasing order, previous: 1, current: 1"),
            ("3-2", "non-increasing order, previous: 3, current: 2"),
            ("1,9", "too large index: \"9\""),
            ("a", "cannot convert string to integer for index: \"a\""),
            (
                "1-2-3",
                "the fragment \"1-2-3\" violates the requirement that an index interval can have at most two parts separated by '-'",
            ),
        ] {
            assert_eq!(count(text, 8).unwrap_err().to_string(), reason);
        }
    }

    #[test]
    fn two_sets_may_overlap() {
        assert_eq!(overlap("0-2,6", "3-5,7", 9), None);
        assert_eq!(overlap("0-2,6", "x,4-7", 9), Some(6));
        assert_eq!(overlap("", "0", 9), None);
    }
}
