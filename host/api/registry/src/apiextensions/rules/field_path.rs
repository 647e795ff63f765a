//! Parses a rule's `fieldPath`, such as `.spec.foo['a-b']`, which is relative to the rule's position.

use orlop_apimachinery::field::Path;
use serde_json::Value;

/// The reason a `fieldPath` is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FieldPathError {
    #[error("does not refer to a valid field")]
    UnknownField,
    #[error("expected ]")]
    UnclosedBracket,
    #[error("expected [ or .")]
    ExpectedSelector,
    #[error("invalid escape char")]
    InvalidEscape,
    #[error("unexpected end of JSON path")]
    UnexpectedEnd,
}

/// Returns the path in the form that validation errors use.
///
/// # Errors
/// Fails if the path is malformed or names a field that the schema does not have.
pub(super) fn normalized(schema: &Value, path: &str) -> Result<String, FieldPathError> {
    let (mut here, mut out, mut rest) = (schema, Path::root(), path);
    while !rest.is_empty() {
        let (name, tail) = if let Some(quoted) = rest.strip_prefix("['") {
            let (name, tail) = unquote(quoted)?;
            (name, tail.strip_prefix(']').ok_or(FieldPathError::UnclosedBracket)?)
        } else if let Some(plain) = rest.strip_prefix('.') {
            let (name, tail) = plain.split_at(plain.find(['.', '[', ']']).unwrap_or(plain.len()));
            (name.to_owned(), tail)
        } else {
            return Err(FieldPathError::ExpectedSelector);
        };
        rest = tail;
        if let Some(properties) = here.get("properties").and_then(Value::as_object) {
            here = properties.get(&name).ok_or(FieldPathError::UnknownField)?;
            out = out.child(&name);
        } else {
            here = here
                .get("additionalProperties")
                .filter(|a| a.is_object())
                .ok_or(FieldPathError::UnknownField)?;
            out = out.key(&name);
        }
    }
    Ok(out.as_str().to_owned())
}

/// Returns the unescaped text up to the closing quote, and the remaining input.
fn unquote(text: &str) -> Result<(String, &str), FieldPathError> {
    let mut out = String::new();
    let mut characters = text.char_indices();
    while let Some((at, c)) = characters.next() {
        match c {
            '\'' => return Ok((out, text.get(at + 1..).unwrap_or_default())),
            '\\' => match characters.next() {
                Some((_, 'n')) => out.push('\n'),
                Some((_, 't')) => out.push('\t'),
                Some((_, 'r')) => out.push('\r'),
                Some((_, other @ ('\'' | '\\'))) => out.push(other),
                _ => return Err(FieldPathError::InvalidEscape),
            },
            other => out.push(other),
        }
    }
    Err(FieldPathError::UnexpectedEnd)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn paths_lead_through_fields_and_maps() {
        let inner = json!({"properties": {"c.d": {}, "map": {"additionalProperties": {"type": "string"}}}});
        let schema = json!({"properties": {"a": inner}});
        assert_eq!(normalized(&schema, ".a['c.d']"), Ok("a.c.d".to_owned()));
        assert_eq!(normalized(&schema, ".a.map['x']"), Ok("a.map[x]".to_owned()));
        assert_eq!(normalized(&schema, ""), Ok(String::new()));
        for bad in [".b", "a", ".a.c", ".a['c.d'", ".a.map.x.y"] {
            assert!(normalized(&schema, bad).is_err(), "{bad}");
        }
    }
}
