//! Fields that `?fieldSelector=` may name.

use crate::json::{at, at_dotted};
use serde_json::Value;
use std::borrow::Cow;

/// One `?fieldSelector=` field.
#[derive(Clone, Debug)]
pub struct SelectableField {
    /// As written by clients, such as `spec.nodeName`.
    pub name: Cow<'static, str>,
    /// The first path that leads to a non-empty scalar gives the value. Where there is none, the name is the path.
    paths: &'static [&'static [&'static str]],
    /// The value where no path leads to one; mostly empty.
    default: &'static str,
}

impl SelectableField {
    /// A field read from one path, empty where missing.
    #[must_use]
    pub const fn new(name: &'static str, paths: &'static [&'static [&'static str]]) -> Self {
        Self { name: Cow::Borrowed(name), paths, default: "" }
    }

    /// A field whose name says where it is.
    pub(crate) const fn named(name: String) -> Self {
        Self { name: Cow::Owned(name), paths: &[], default: "" }
    }

    /// The same with a value for objects that lack it.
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
