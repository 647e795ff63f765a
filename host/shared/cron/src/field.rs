//! Parses one field of a schedule into the set of values that it matches.

use crate::ScheduleError;

/// A bit set of the values 0 to 62. The highest bit marks a star, which matters for the two day fields.
pub(crate) type Bits = u64;

pub(crate) const STAR: Bits = 1 << 63;

/// The range of values that a field allows.
pub(crate) struct Bounds {
    pub(crate) min: u32,
    pub(crate) max: u32,
    /// Names of the values, starting with `min`.
    names: &'static [&'static str],
}

pub(crate) const MINUTE: Bounds = Bounds { min: 0, max: 59, names: &[] };
pub(crate) const HOUR: Bounds = Bounds { min: 0, max: 23, names: &[] };
pub(crate) const DAY: Bounds = Bounds { min: 1, max: 31, names: &[] };
pub(crate) const MONTH: Bounds = Bounds {
    min: 1,
    max: 12,
    names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
};
pub(crate) const WEEKDAY: Bounds =
    Bounds { min: 0, max: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] };

/// Returns whether the set contains the value.
pub(crate) fn has(bits: Bits, value: i8) -> bool {
    u32::try_from(value).is_ok_and(|value| bits >> value & 1 == 1)
}

/// Parses a comma-separated list of ranges, ignoring empty items.
pub(crate) fn parse(field: &str, bounds: &Bounds) -> Result<Bits, ScheduleError> {
    field.split(',').filter(|part| !part.is_empty()).try_fold(0, |bits, part| Ok(bits | range(part, bounds)?))
}

/// `N`, `N-M`, `*` or `?`, each with or without `/step`.
fn range(part: &str, bounds: &Bounds) -> Result<Bits, ScheduleError> {
    let slashed: Vec<&str> = part.split('/').collect();
    let hyphened: Vec<&str> = slashed.first().copied().unwrap_or_default().split('-').collect();
    let (mut start, mut end, mut star) = (bounds.min, bounds.max, STAR);
    match hyphened.as_slice() {
        ["*" | "?", ..] => {}
        [only] => {
            start = value(only, bounds)?;
            (end, star) = (start, 0);
        }
        [from, to] => (start, end, star) = (value(from, bounds)?, value(to, bounds)?, 0),
        [from, ..] => {
            value(from, bounds)?;
            return Err(ScheduleError::TooManyHyphens { range: part.to_owned() });
        }
        [] => {}
    }
    let step = match slashed.as_slice() {
        [_] => 1,
        [_, step] => {
            let step = number(step)?;
            if hyphened.len() == 1 {
                end = bounds.max;
            }
            if step > 1 {
                star = 0;
            }
            step
        }
        _ => return Err(ScheduleError::TooManySlashes { range: part.to_owned() }),
    };
    if start < bounds.min {
        return Err(ScheduleError::BelowMinimum { start, min: bounds.min, range: part.to_owned() });
    }
    if end > bounds.max {
        return Err(ScheduleError::AboveMaximum { end, max: bounds.max, range: part.to_owned() });
    }
    if start > end {
        return Err(ScheduleError::Reversed { start, end, range: part.to_owned() });
    }
    if step == 0 {
        return Err(ScheduleError::ZeroStep { range: part.to_owned() });
    }
    let values = (start..=end).step_by(usize::try_from(step).unwrap_or(usize::MAX));
    Ok(values.fold(star, |bits, value| bits | 1 << value))
}

fn value(text: &str, bounds: &Bounds) -> Result<u32, ScheduleError> {
    let named = bounds.names.iter().zip(bounds.min..).find(|(name, _)| name.eq_ignore_ascii_case(text));
    named.map_or_else(|| number(text), |(_, value)| Ok(value))
}

fn number(text: &str) -> Result<u32, ScheduleError> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    let number = text.parse::<i64>().map_err(|error| match error.kind() {
        PosOverflow | NegOverflow => ScheduleError::Overflow { text: text.to_owned() },
        _ => ScheduleError::NotANumber { text: text.to_owned() },
    })?;
    if number < 0 {
        return Err(ScheduleError::Negative { number, text: text.to_owned() });
    }
    Ok(u32::try_from(number).unwrap_or(u32::MAX))
}
