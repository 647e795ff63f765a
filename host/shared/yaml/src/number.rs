//! Converts numbers between YAML, Go and JSON.

use serde_json::{Number, Value};

/// Below this value, Go encodes a float without a fraction as a JSON integer.
const MAX_INTEGER_FLOAT: f64 = 1e21;

/// Converts a float to the JSON value that Go would write, so `3.0` becomes 3. Returns `None` for infinity and NaN.
pub(crate) fn json(float: f64) -> Option<Value> {
    if float.fract() == 0.0 && float.abs() < MAX_INTEGER_FLOAT {
        // A float without a fraction is written like an integer.
        let text = format!("{float:.0}");
        if let Ok(whole) = text.parse::<i64>() {
            return Some(whole.into());
        }
        if let Ok(whole) = text.parse::<u64>() {
            return Some(whole.into());
        }
    }
    Number::from_f64(float).map(Value::Number)
}

/// Formats a number like Go's `%g` with the shortest exact digits. `scientific` is the number in Rust's `{:e}` format.
pub(crate) fn general(scientific: &str) -> String {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if !(-4..6).contains(&exponent) {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{mantissa}e{sign}{:02}", exponent.unsigned_abs());
    }
    let (sign, mantissa) = mantissa.strip_prefix('-').map_or(("", mantissa), |rest| ("-", rest));
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    let Ok(whole) = usize::try_from(exponent + 1) else {
        return format!("{sign}0.{}{digits}", "0".repeat(exponent.unsigned_abs() as usize - 1));
    };
    if whole == 0 {
        return format!("{sign}0.{digits}");
    }
    match digits.split_at_checked(whole) {
        Some((whole, "")) => format!("{sign}{whole}"),
        Some((whole, fraction)) => format!("{sign}{whole}.{fraction}"),
        None => format!("{sign}{digits}{}", "0".repeat(whole - digits.len())),
    }
}
