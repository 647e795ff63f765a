//! Field paths and validation errors, worded as in `k8s.io/apimachinery/pkg/util/validation/field`.

use crate::status::Cause;
use serde_json::Value;
use std::fmt;

/// Path of a field from the root of an object: `spec.containers[0].image`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(String);

impl Path {
    /// Returns the path of a top-level field.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// Returns the empty path.
    #[must_use]
    pub fn root() -> Self {
        Self::default()
    }

    /// Appends a field name.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        // A path is built for every validated field and is rarely used, so avoid the cost of `format!`.
        if self.0.is_empty() { Self(name.to_owned()) } else { Self([&self.0, ".", name].concat()) }
    }

    /// Appends a list index.
    #[must_use]
    pub fn index(&self, at: usize) -> Self {
        self.key(&at.to_string())
    }

    /// Appends a map key.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        Self([&self.0, "[", key, "]"].concat())
    }

    /// Returns the path as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Formats a value as Kubernetes does in validation errors: strings like Go's `%q`, other values as JSON.
#[must_use]
pub fn quoted(value: &Value) -> String {
    match value {
        Value::String(text) => format!("{text:?}"),
        Value::Null => "null".to_owned(),
        other => other.to_string(),
    }
}

/// Maximum length of an error's message or path. A message may quote a value of any size, once for each error.
const MAX_TEXT_BYTES: usize = 4096;

/// Shortens a long text in the middle, because a message ends with its explanation.
#[must_use]
pub fn abbreviated(text: String) -> String {
    if text.len() <= MAX_TEXT_BYTES {
        return text;
    }
    let head = text.get(..text.floor_char_boundary(MAX_TEXT_BYTES / 2)).unwrap_or_default();
    let tail = text.get(text.ceil_char_boundary(text.len() - MAX_TEXT_BYTES / 4)..).unwrap_or_default();
    format!("{head}... ({} bytes omitted) ...{tail}", text.len() - head.len() - tail.len())
}

fn cause(path: &Path, reason: &str, message: String) -> Cause {
    Cause { reason: reason.to_owned(), message: abbreviated(message), field: abbreviated(path.0.clone()) }
}

fn with_detail(head: String, detail: &str) -> String {
    if detail.is_empty() { head } else { format!("{head}: {detail}") }
}

/// `Required value`
#[must_use]
pub fn required(path: &Path, detail: &str) -> Cause {
    cause(path, "FieldValueRequired", with_detail("Required value".to_owned(), detail))
}

/// `Invalid value: "x": detail`
#[must_use]
pub fn invalid(path: &Path, value: impl Into<Value>, detail: &str) -> Cause {
    cause(path, "FieldValueInvalid", with_detail(format!("Invalid value: {}", quoted(&value.into())), detail))
}

/// `Unsupported value: "x": supported values: "a", "b"`
#[must_use]
pub fn not_supported(path: &Path, value: impl Into<Value>, supported: &[&str]) -> Cause {
    let supported: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
    let detail = if supported.is_empty() {
        String::new()
    } else {
        format!("supported values: {}", supported.join(", "))
    };
    let message = with_detail(format!("Unsupported value: {}", quoted(&value.into())), &detail);
    cause(path, "FieldValueNotSupported", message)
}

/// `Duplicate value: "x"`
#[must_use]
pub fn duplicate(path: &Path, value: impl Into<Value>) -> Cause {
    cause(path, "FieldValueDuplicate", format!("Duplicate value: {}", quoted(&value.into())))
}

/// `Forbidden: detail`
#[must_use]
pub fn forbidden(path: &Path, detail: &str) -> Cause {
    cause(path, "FieldValueForbidden", with_detail("Forbidden".to_owned(), detail))
}

/// `Not found: "x"`
#[must_use]
pub fn not_found(path: &Path, value: impl Into<Value>) -> Cause {
    cause(path, "FieldValueNotFound", format!("Not found: {}", quoted(&value.into())))
}

/// `Too long: may not be more than N bytes`
#[must_use]
pub fn too_long(path: &Path, max: usize) -> Cause {
    let detail = if max == 1 {
        "may not be more than 1 byte".to_owned()
    } else {
        format!("may not be more than {max} bytes")
    };
    cause(path, "FieldValueTooLong", format!("Too long: {detail}"))
}

/// `Too many: N: must have at max M items`
#[must_use]
pub fn too_many(path: &Path, actual: usize, max: usize) -> Cause {
    let items = if max == 1 { "item" } else { "items" };
    cause(path, "FieldValueTooMany", format!("Too many: {actual}: must have at most {max} {items}"))
}

/// `Invalid value: "x": detail`, reason FieldValueTypeInvalid.
#[must_use]
pub fn type_invalid(path: &Path, value: impl Into<Value>, detail: &str) -> Cause {
    cause(
        path,
        "FieldValueTypeInvalid",
        with_detail(format!("Invalid value: {}", quoted(&value.into())), detail),
    )
}
