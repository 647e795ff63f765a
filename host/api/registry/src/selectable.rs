//! Fields that `?fieldSelector=` may name.

use crate::json::{at, at_dotted};
use serde_json::Value;
use std::borrow::Cow;

/// One `?fieldSelector=` field.
#[derive(Clone, Debug)]
pub struct SelectableField {
    /// As written by clients, such as `spec.nodeName`.
    pub name: Cow<'static, str>,
    /// The first path with a non-empty scalar provides the value. If the list is empty, the name is the path.
    paths: &'static [&'static [&'static str]],
    /// The value if no path has one, usually empty.
    default: &'static str,
}

impl SelectableField {
    /// Creates a field that is read from `paths` and is empty if missing.
    #[must_use]
    pub const fn new(name: &'static str, paths: &'static [&'static [&'static str]]) -> Self {
        Self { name: Cow::Borrowed(name), paths, default: "" }
    }

    /// Creates a field whose name is its path.
    pub(crate) const fn named(name: String) -> Self {
        Self { name: Cow::Owned(name), paths: &[], default: "" }
    }

    /// Sets the value for objects that lack the field.
    #[must_use]
    pub const fn or(mut self, default: &'static str) -> Self {
        self.default = default;
        self
    }

    /// The value of the field in an object, as field selectors compare it.
    #[must_use]
    pub fn value(&self, object: &Value) -> String {
        let own = self.paths.is_empty().then(|| at_dotted(object, &self.name)).flatten();
        let found = own.into_iter().chain(self.paths.iter().filter_map(|path| at(object, path)));
        let texts = found.filter_map(|value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Bool(b) => Some(b.to_string()),
            Value::Number(n) => Some(n.to_string()),
            _ => None,
        });
        texts.into_iter().find(|text| !text.is_empty()).unwrap_or_else(|| self.default.to_owned())
    }
}
