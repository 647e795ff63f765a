//! A line-by-line diff of two JSON values.

use serde_json::Value;
use similar::TextDiff;
use std::fmt::Write;

/// The number of context lines around a difference.
const CONTEXT_LINES: usize = 3;

/// Returns a diff with `-` before expected lines and `+` before actual lines, or `None` if the values are equal.
#[must_use]
pub fn difference(expected: &Value, found: &Value) -> Option<String> {
    if expected == found {
        return None;
    }

    let [old, new] = [expected, found].map(|value| format!("{value:#}\n"));
    let diff = TextDiff::from_lines(&old, &new);

    let mut shown = String::new();
    for group in diff.grouped_ops(CONTEXT_LINES) {
        if group.first().is_some_and(|op| op.old_range().start > 0) {
            shown.push_str("  ...\n");
        }
        for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
            // Writing to a String cannot fail.
            let _ = write!(shown, "{} {}", change.tag(), change.value());
        }
    }
    Some(shown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn differences_are_shown_with_context() {
        let old = json!({ "a": [1, 2, 3, 4, 5, 6, 7, 8, 9], "b": "x" });
        let new = json!({ "a": [1, 2, 3, 4, 55, 6, 7, 8, 9], "b": "x" });
        assert_eq!(difference(&old, &old), None);
        let shown = difference(&old, &new).unwrap();
        let expected =
            "  ...\n      2,\n      3,\n      4,\n-     5,\n+     55,\n      6,\n      7,\n      8,\n";
        assert_eq!(shown, expected);
    }
}
