//! Query parameters, checked as upstream checks them.

use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Status, field};
use std::collections::HashMap;

/// The parameters of a URL; of repeated ones the first counts, as with upstream's scalar options.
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

    /// The first value; empty where missing.
    /// Every parameter with its first value.
    pub fn firsts(&self) -> std::collections::BTreeMap<String, String> {
        self.values.iter().filter_map(|(k, v)| Some((k.clone(), v.first()?.clone()))).collect()
    }

    pub fn get(&self, key: &str) -> &str {
        self.values.get(key).and_then(|v| v.first()).map_or("", String::as_str)
    }

    pub fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    pub fn all(&self, key: &str) -> &[String] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }

    /// Go's reading of a boolean option: present without value is true.
    pub fn flag(&self, key: &str) -> bool {
        match self.values.get(key).and_then(|v| v.first()) {
            None => false,
            Some(v) => !(v == "0" || v.eq_ignore_ascii_case("false")),
        }
    }

    pub fn optional_flag(&self, key: &str) -> Option<bool> {
        self.has(key).then(|| self.flag(key))
    }

    /// # Errors
    /// 400 where the value is no number.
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

/// Undoes `%xx`, and `+` where `plus`.
pub fn percent_decode(text: &str, plus: bool) -> String {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(&b) = bytes.get(at) {
        let hex = bytes.get(at + 1..at + 3).and_then(|h| std::str::from_utf8(h).ok());
        match (b, hex.and_then(|h| u8::from_str_radix(h, 16).ok())) {
            (b'%', Some(decoded)) => {
                out.push(decoded);
                at += 3;
                continue;
            }
            (b'+', _) if plus => out.push(b' '),
            _ => out.push(b),
        }
        at += 1;
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// `None` for empty.
///
/// # Errors
/// 400 where it is no number.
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

/// Options of a write that come in the URL.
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
    /// 422 with upstream's words.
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

/// `dryRun=All`
pub fn dry_run(values: &[String], errors: &mut Vec<Cause>) -> bool {
    for value in values.iter().filter(|v| v.as_str() != "All") {
        errors.push(field::not_supported(&field::Path::new("dryRun"), value.as_str(), &["All"]));
    }
    values.iter().any(|v| v == "All")
}

/// A decoded path as it stands in a request.
pub fn encode_path(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"/-._~$&+,:;=@".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_undone() {
        let query = Query::parse("labelSelector=a%3Db%2Cc+in&watch");
        assert_eq!(query.get("labelSelector"), "a=b,c in");
        assert!(query.flag("watch"));
        assert!(!Query::parse("watch=0").flag("watch"));
    }
}
