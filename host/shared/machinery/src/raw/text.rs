//! A JSON value that is kept as text, which takes a fraction of the memory of a tree.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::borrow::Cow;

/// The text of a JSON value. serde reads and writes it through a temporary tree, so hot paths use
/// [`Reader`](super::Reader) instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText<'t>(pub Cow<'t, str>);

impl JsonText<'_> {
    /// Returns the text.
    #[must_use]
    pub fn get(&self) -> &str {
        &self.0
    }
}

impl From<&Value> for JsonText<'_> {
    fn from(value: &Value) -> Self {
        Self(value.to_string().into())
    }
}

impl Serialize for JsonText<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.parse::<Value>().map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for JsonText<'_> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::from(&Value::deserialize(deserializer)?))
    }
}
