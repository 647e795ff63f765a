//! The assertions of a case.

use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Assertion {
    /// A count, `yes` (the default) or `no`. YAML reads the words as booleans unless they are quoted.
    violations: Value,
    /// Only the violations that match this regular expression are counted.
    message: String,
}

impl Assertion {
    /// Returns why the assertion does not hold for the messages of these violations.
    pub(super) fn failure(&self, messages: &[String]) -> Option<String> {
        let count = match compile(&self.message) {
            Ok(pattern) => messages.iter().filter(|message| pattern.is_match(message)).count(),
            Err(error) => return Some(format!("invalid `message`: {error}")),
        };

        let exact = match (&self.violations, self.violations.as_str()) {
            (Value::Null | Value::Bool(true), _) | (_, Some("yes")) => None,
            (Value::Bool(false), _) | (_, Some("no")) => Some(0),
            (number, _) if number.is_u64() => number.as_u64(),
            (other, _) => return Some(format!("`violations` must be yes, no or a count, not {other}")),
        };
        if exact.map_or(count > 0, |exact| exact == count as u64) {
            return None;
        }

        let wanted = exact.map_or("at least 1".to_owned(), |exact| exact.to_string());
        let filter =
            if self.message.is_empty() { String::new() } else { format!(" matching `{}`", self.message) };
        let listed: String = messages.iter().flat_map(|message| ["\n- ", message]).collect();
        Some(format!("got {count} violations{filter}, but expected {wanted}{listed}"))
    }
}

/// Messages often contain a set, such as `{"team"}`. In Go, a brace that starts no repetition is a literal.
fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(pattern)
        .or_else(|_| Regex::new(&Regex::new(r"\\?\{([^0-9]|$)")?.replace_all(pattern, r"\{$1")))
}
