//! A view of the type and the identity of an object of any kind. The object itself stays JSON, with all of its fields.

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// See the module.
///
/// It is read before a user's object is validated, to find the object's schema and to name it in messages. A field of the
/// wrong type therefore counts as absent here, and the validation reports it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Head<'a> {
    #[serde(deserialize_with = "lenient")]
    pub(crate) api_version: &'a str,
    #[serde(deserialize_with = "lenient")]
    pub(crate) kind: &'a str,
    #[serde(deserialize_with = "lenient", borrow)]
    pub(crate) metadata: Metadata<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata<'a> {
    #[serde(deserialize_with = "lenient")]
    pub(crate) name: &'a str,
    #[serde(deserialize_with = "lenient")]
    pub(crate) generate_name: &'a str,
    #[serde(deserialize_with = "lenient")]
    pub(crate) namespace: &'a str,
    #[serde(deserialize_with = "lenient")]
    pub(crate) uid: &'a str,
    #[serde(deserialize_with = "lenient")]
    pub(crate) resource_version: &'a str,
    #[serde(deserialize_with = "lenient", borrow)]
    pub(crate) finalizers: Vec<&'a str>,
    deletion_timestamp: Option<IgnoredAny>,
}

impl<'a> Head<'a> {
    pub(crate) fn of(object: &'a Value) -> Self {
        object.as_object().and_then(|fields| Self::deserialize(fields).ok()).unwrap_or_default()
    }
}

impl<'a> Metadata<'a> {
    pub(crate) fn of(object: &'a Value) -> Self {
        Head::of(object).metadata
    }

    pub(crate) fn namespace_or(&self, default: &'a str) -> &'a str {
        if self.namespace.is_empty() { default } else { self.namespace }
    }

    pub(crate) const fn is_being_deleted(&self) -> bool {
        self.deletion_timestamp.is_some()
    }
}

/// Reads a value of another type as absent. It suits only a parsed [`Value`], because a parser cannot resume after an error.
#[expect(clippy::unnecessary_wraps, reason = "serde requires this signature")]
pub(crate) fn lenient<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(from).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_field_of_the_wrong_type_does_not_hide_the_others() {
        let object = json!({ "apiVersion": 1, "kind": "Pod", "metadata": { "name": "a", "uid": 7 } });
        let Head { api_version, kind, metadata } = Head::of(&object);

        assert_eq!([api_version, kind, metadata.name, metadata.uid], ["", "Pod", "a", ""]);
        assert!(!metadata.is_being_deleted());
    }
}
