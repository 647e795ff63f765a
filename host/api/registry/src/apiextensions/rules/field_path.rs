//! `fieldPath` of a rule: `.spec.foo['a-b']`, a field below the place of the rule.

use orlop_apimachinery::field::Path;
use serde_json::Value;

const NO_FIELD: &str = "does not refer to a valid field";

/// The path as faults write it.
///
/// # Errors
/// Where it leads to nothing that the schema has.
pub(super) fn normalized(schema: &Value, path: &str) -> Result<String, &'static str> {
    let (mut here, mut out, mut rest) = (schema, Path::root(), path);
    while !rest.is_empty() {
        let (name, tail) = if let Some(quoted) = rest.strip_prefix("['") {
            let (name, tail) = unquote(quoted)?;
            (name, tail.strip_prefix(']').ok_or("expected ]")?)
        } else if let Some(plain) = rest.strip_prefix('.') {
            let (name, tail) = plain.split_at(plain.find(['.', '[', ']']).unwrap_or(plain.len()));
            (name.to_owned(), tail)
        } else {
            return Err("expected [ or .");
        };
        rest = tail;
        if let Some(properties) = here.get("properties").and_then(Value::as_object) {
            here = properties.get(&name).ok_or(NO_FIELD)?;
            out = out.child(&name);
        } else {
            here = here.get("additionalProperties").filter(|a| a.is_object()).ok_or(NO_FIELD)?;
            out = out.key(&name);
        }
    }
    Ok(out.as_str().to_owned())
}

/// The text before a closing quote, and what follows that.
fn unquote(text: &str) -> Result<(String, &str), &'static str> {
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
                _ => return Err("invalid escape char"),
            },
            other => out.push(other),
        }
    }
    Err("unexpected end of JSON path")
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
