//! Query parameters, validated in the same way as upstream.

use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Status, field};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;
use std::collections::HashMap;

/// The characters that Go escapes in a URL path.
const PATH_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// The query parameters of a URL. If a scalar option is repeated, the first value is used, as in upstream.
#[derive(Clone, Debug, Default)]
pub struct Query {
    values: HashMap<String, Vec<String>>,
}

impl Query {
    pub fn parse(text: &str) -> Self {
        let mut values: HashMap<String, Vec<String>> = HashMap::new();
        for pair in text.split('&').filter(|p| !p.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            values.entry(percent_decode(key, true)).or_default().push(percent_decode(value, true));
        }
        Self { values }
    }

    /// Returns every parameter with its first value.
    pub fn firsts(&self) -> std::collections::BTreeMap<String, String> {
        self.values.iter().filter_map(|(k, v)| Some((k.clone(), v.first()?.clone()))).collect()
    }

    /// Returns the first value, or an empty string if the parameter is missing.
    pub fn get(&self, key: &str) -> &str {
        self.values.get(key).and_then(|v| v.first()).map_or("", String::as_str)
    }

    pub fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    pub fn all(&self, key: &str) -> &[String] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }

    /// Parses a boolean option as upstream does: a parameter without a value is true.
    pub fn flag(&self, key: &str) -> bool {
        match self.values.get(key).and_then(|v| v.first()) {
            None => false,
            Some(v) => !(v == "0" || v.eq_ignore_ascii_case("false")),
        }
    }

    pub fn optional_flag(&self, key: &str) -> Option<bool> {
        self.has(key).then(|| self.flag(key))
    }

    /// Parses an integer option.
    ///
    /// # Errors
    /// 400 if the value is not a number.
    pub fn number(&self, key: &str) -> Result<Option<i64>, Status> {
        let text = self.get(key);
        if text.is_empty() {
            return Ok(None);
        }
        text.parse()
            .map(Some)
            .map_err(|_| Status::bad_request(format!("strconv.ParseInt: parsing {text:?}: invalid syntax")))
    }
}

/// Removes `.`, `..` and empty segments and keeps a trailing slash. The result cannot escape its root.
#[must_use]
pub fn clean_path(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }

    let mut out: String = parts.iter().flat_map(|part| ["/", *part]).collect();
    if path.ends_with('/') {
        out.push('/');
    }
    out
}

/// Decodes `%xx` escapes. If `plus` is set, `+` is decoded as a space.
pub fn percent_decode(text: &str, plus: bool) -> String {
    let text =
        if plus && text.contains('+') { Cow::Owned(text.replace('+', " ")) } else { Cow::Borrowed(text) };
    percent_decode_str(&text).decode_utf8_lossy().into_owned()
}

/// Parses a `resourceVersion`. Returns `None` if it is empty.
///
/// # Errors
/// 400 if it is not a number.
pub fn resource_version(text: &str) -> Result<Option<u64>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| {
        Status::bad_request(format!(
            "resourceVersion: Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
        ))
    })
}

/// How strictly unknown and duplicate fields are treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    Ignore,
    #[default]
    Warn,
    Strict,
}

/// The query options of a write request.
#[derive(Clone, Debug, Default)]
pub struct WriteQuery {
    pub dry_run: bool,
    pub field_manager: String,
    pub field_validation: FieldValidation,
    pub force: Option<bool>,
    /// Not a parameter: the size of the patch, if the request has one.
    pub patch_bytes: usize,
}

impl WriteQuery {
    /// `kind` is `CreateOptions`, `UpdateOptions` or `PatchOptions`.
    ///
    /// # Errors
    /// 422 with upstream's message.
    pub fn from_query(query: &Query, kind: &str) -> Result<Self, Status> {
        let mut errors = Vec::new();
        let dry_run = dry_run(query.all("dryRun"), &mut errors);
        let field_validation = match query.get("fieldValidation") {
            "" | "Warn" => FieldValidation::Warn,
            "Ignore" => FieldValidation::Ignore,
            "Strict" => FieldValidation::Strict,
            other => {
                errors.push(field::not_supported(
                    &field::Path::new("fieldValidation"),
                    other,
                    &["", "Ignore", "Warn", "Strict"],
                ));
                FieldValidation::Warn
            }
        };
        let field_manager = query.get("fieldManager").to_owned();
        if field_manager.len() > 128 {
            errors.push(field::too_long(&field::Path::new("fieldManager"), 128));
        }
        if errors.is_empty() {
            Ok(Self {
                dry_run,
                field_manager,
                field_validation,
                force: query.optional_flag("force"),
                patch_bytes: 0,
            })
        } else {
            Err(Status::invalid("meta.k8s.io", kind, "", errors))
        }
    }
}

/// Returns whether `dryRun=All` is set, and appends an error for any other value.
pub fn dry_run(values: &[String], errors: &mut Vec<Cause>) -> bool {
    for value in values.iter().filter(|v| v.as_str() != "All") {
        errors.push(field::not_supported(&field::Path::new("dryRun"), value.as_str(), &["All"]));
    }
    values.iter().any(|v| v == "All")
}

/// Percent-encodes a path for a request line.
pub fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, PATH_ESCAPES).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_escapes_are_decoded_and_encoded() {
        let query = Query::parse("labelSelector=a%3Db%2Cc+in&watch");
        assert_eq!(query.get("labelSelector"), "a=b,c in");
        assert!(query.flag("watch"));
        assert!(!Query::parse("watch=0").flag("watch"));
        assert_eq!(percent_decode("a+%2B%zz%", false), "a++%zz%");
        assert_eq!(encode_path("/a b/é?:@~"), "/a%20b/%C3%A9%3F:@~");
    }
}
