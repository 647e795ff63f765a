//! Reads the fields whose content the API server does not check.

use orlop_apimachinery::Object;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// A field of a spec that a user can get wrong. The manager reports the mistake in the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Unchecked<T> {
    /// It has the right type.
    Valid(T),
    /// What the user wrote instead.
    Invalid(Value),
}

impl<T> Unchecked<T> {
    /// Returns the value if it has the right type.
    pub const fn valid(&self) -> Option<&T> {
        match self {
            Self::Valid(value) => Some(value),
            Self::Invalid(_) => None,
        }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Unchecked<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(from)?;
        Ok(T::deserialize(&value).map_or(Self::Invalid(value), Self::Valid))
    }
}

/// Reads a section of a status. Masters of two releases share a status, so a section in an unknown format counts as not
/// reported yet, and does not hide the others.
pub(crate) fn section<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    from: D,
) -> Result<Option<T>, D::Error> {
    Ok(T::deserialize(&Value::deserialize(from)?).ok())
}

/// Like [`section`], for a field that has a default.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    from: D,
) -> Result<T, D::Error> {
    section(from).map(Option::unwrap_or_default)
}

/// Like [`section`], for each entry of a list.
pub(crate) fn entries<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<Vec<T>, D::Error> {
    let list = Value::deserialize(from)?;
    Ok(list.as_array().into_iter().flatten().filter_map(|entry| T::deserialize(entry).ok()).collect())
}

/// Reads the status of an object without copying its spec.
pub(crate) fn status_of<T: DeserializeOwned + Default>(object: &Object) -> Result<T, serde_json::Error> {
    let Some(text) = object.part("status") else { return Ok(T::default()) };
    serde_json::from_slice::<Option<T>>(&text).map(Option::unwrap_or_default)
}
