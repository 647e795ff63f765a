//! Escapes field names that are not valid CEL identifiers: `a.b` becomes `a__dot__b`.

const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];
const ESCAPES: [(&str, &str); 4] =
    [("__", "__underscores__"), (".", "__dot__"), ("-", "__dash__"), ("/", "__slash__")];

/// Whether a word cannot name a variable.
pub(crate) fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name)
}

/// Returns the identifier for a field name, or `None` if the name cannot be escaped.
#[must_use]
pub fn escape(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    if is_reserved(name) {
        return Some(format!("__{name}__"));
    }
    let mut out = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(c) = rest.chars().next() {
        if let Some((plain, escaped)) = ESCAPES.iter().find(|(plain, _)| rest.starts_with(plain)) {
            out.push_str(escaped);
            rest = rest.get(plain.len()..).unwrap_or_default();
        } else if c.is_ascii_alphanumeric() || c == '_' {
            out.push(c);
            rest = rest.get(1..).unwrap_or_default();
        } else {
            return None;
        }
    }
    Some(out)
}

/// Returns the field name for an identifier, or `None` if it contains an unknown escape.
#[must_use]
pub fn unescape(identifier: &str) -> Option<String> {
    let inner = identifier.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    if let Some(word) = inner.filter(|word| is_reserved(word)) {
        return Some(word.to_owned());
    }
    let mut out = String::with_capacity(identifier.len());
    let mut rest = identifier;
    while let Some(begin) = rest.find("__") {
        let (plain, tail) = rest.split_at(begin);
        out.push_str(plain);
        let word = tail.get(2..).unwrap_or_default();
        // A double underscore is literal unless a word and another double underscore follow it.
        match word.find("__").filter(|end| *end > 0 && !word.get(..*end).unwrap_or_default().contains('_')) {
            None => {
                out.push_str("__");
                rest = word;
            }
            Some(end) => {
                let (name, tail) = word.split_at(end);
                let whole = format!("__{name}__");
                out.push_str(ESCAPES.iter().find(|(_, escaped)| *escaped == whole)?.0);
                rest = tail.get(2..).unwrap_or_default();
            }
        }
    }
    out.push_str(rest);
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_round_trips() {
        for (name, identifier) in [
            ("namespace", "__namespace__"),
            ("x-prop", "x__dash__prop"),
            ("a.b/c", "a__dot__b__slash__c"),
            ("redact__d", "redact__underscores__d"),
            ("string", "string"),
            ("_a_", "_a_"),
        ] {
            assert_eq!(escape(name).as_deref(), Some(identifier));
            assert_eq!(unescape(identifier).as_deref(), Some(name));
        }
        for name in ["", "1a", "a b", "ä", "$ref"] {
            assert_eq!(escape(name), None, "{name}");
        }
        assert_eq!(unescape("a__plus__b"), None);
    }
}
