//! JSON and semantic versions, with the rules of Go's libraries.

use super::{Outcome, defined, string};
use regorus::Value;
use semver::Version;
use serde::de::IgnoredAny;

/// Go escapes the characters that have a meaning in HTML and JavaScript.
pub(super) fn marshal(args: &[Value]) -> Outcome {
    let mut json = defined(serde_json::to_string(&args[0]))?;
    for character in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        json = json.replace(character, &format!("\\u{:04x}", u32::from(character)));
    }
    Ok(json.into())
}

pub(super) fn is_json(args: &[Value]) -> Outcome {
    Ok(string(&args[0]).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()).into())
}

fn version(value: &Value) -> Outcome<Version> {
    let text = string(value)?;
    let mut rest = text.strip_prefix('v').unwrap_or(text);

    // OPA accepts leading zeros, as in `22.04.1`.
    let mut normalized = String::new();
    while !rest.is_empty() {
        let (part, later) = rest.split_at(rest.find(['.', '-', '+']).unwrap_or(rest.len()));
        normalized
            .push_str(&part.parse::<u64>().map_or_else(|_| part.to_owned(), |number| number.to_string()));
        normalized.extend(later.chars().next());
        rest = later.get(1..).unwrap_or_default();
    }
    defined(Version::parse(&normalized))
}

pub(super) fn is_version(args: &[Value]) -> Outcome {
    Ok(version(&args[0]).is_ok().into())
}

pub(super) fn compare_versions(args: &[Value]) -> Outcome {
    Ok((version(&args[0])?.cmp_precedence(&version(&args[1])?) as i64).into())
}
