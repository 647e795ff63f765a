//! One field of a schedule: which of its values are meant.

/// The values from 0 to 63 as bits. The highest stands for a star, which days treat differently.
pub(crate) type Bits = u64;

pub(crate) const STAR: Bits = 1 << 63;

/// What a field may hold.
pub(crate) struct Bounds {
    pub(crate) least: u32,
    pub(crate) most: u32,
    /// Names of the values from `least` on.
    names: &'static [&'static str],
}

pub(crate) const MINUTE: Bounds = Bounds { least: 0, most: 59, names: &[] };
pub(crate) const HOUR: Bounds = Bounds { least: 0, most: 23, names: &[] };
pub(crate) const DAY: Bounds = Bounds { least: 1, most: 31, names: &[] };
pub(crate) const MONTH: Bounds = Bounds {
    least: 1,
    most: 12,
    names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
};
pub(crate) const WEEKDAY: Bounds =
    Bounds { least: 0, most: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] };

/// Whether a value is meant.
pub(crate) fn has(bits: Bits, value: i8) -> bool {
    u32::try_from(value).is_ok_and(|value| bits >> value & 1 == 1)
}

/// Reads a list of ranges. Empty parts of it say nothing.
pub(crate) fn parse(field: &str, bounds: &Bounds) -> Result<Bits, String> {
    field.split(',').filter(|part| !part.is_empty()).try_fold(0, |bits, part| Ok(bits | range(part, bounds)?))
}

/// `N`, `N-M`, `*` or `?`, each with or without `/step`.
fn range(part: &str, bounds: &Bounds) -> Result<Bits, String> {
    let slashed: Vec<&str> = part.split('/').collect();
    let hyphened: Vec<&str> = slashed.first().copied().unwrap_or_default().split('-').collect();
    let (mut start, mut end, mut star) = (bounds.least, bounds.most, STAR);
    match hyphened.as_slice() {
        ["*" | "?", ..] => {}
        [only] => {
            start = value(only, bounds)?;
            (end, star) = (start, 0);
        }
        [from, to] => (start, end, star) = (value(from, bounds)?, value(to, bounds)?, 0),
        [from, ..] => {
            value(from, bounds)?;
            return Err(format!("too many hyphens: {part}"));
        }
        [] => {}
    }
    let step = match slashed.as_slice() {
        [_] => 1,
        [_, step] => {
            let step = number(step)?;
            if hyphened.len() == 1 {
                end = bounds.most;
            }
            if step > 1 {
                star = 0;
            }
            step
        }
        _ => return Err(format!("too many slashes: {part}")),
    };
    if start < bounds.least {
        let least = bounds.least;
        return Err(format!("beginning of range ({start}) below minimum ({least}): {part}"));
    }
    if end > bounds.most {
        return Err(format!("end of range ({end}) above maximum ({}): {part}", bounds.most));
    }
    if start > end {
        return Err(format!("beginning of range ({start}) beyond end of range ({end}): {part}"));
    }
    if step == 0 {
        return Err(format!("step of range should be a positive number: {part}"));
    }
    let values = (start..=end).step_by(usize::try_from(step).unwrap_or(usize::MAX));
    Ok(values.fold(star, |bits, value| bits | 1 << value))
}

fn value(text: &str, bounds: &Bounds) -> Result<u32, String> {
    let named = bounds.names.iter().zip(bounds.least..).find(|(name, _)| name.eq_ignore_ascii_case(text));
    named.map_or_else(|| number(text), |(_, value)| Ok(value))
}

fn number(text: &str) -> Result<u32, String> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    let number = text.parse::<i64>().map_err(|error| {
        let why = match error.kind() {
            PosOverflow | NegOverflow => "value out of range",
            _ => "invalid syntax",
        };
        format!("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: {why}")
    })?;
    if number < 0 {
        return Err(format!("negative number ({number}) not allowed: {text}"));
    }
    Ok(u32::try_from(number).unwrap_or(u32::MAX))
}
