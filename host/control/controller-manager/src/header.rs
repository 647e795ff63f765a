//! Reads what the host needs of an object of any kind that is held as JSON, such as a child that a handler has returned.
//!
//! Such an object is not validated yet, and a mistake in one field must not hide the others: the failure of a child is
//! reported under its kind and name. So each field is read on its own, and says if it has the wrong type.

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::collections::BTreeMap;

/// A field that may have the wrong type.
#[derive(Default)]
pub(crate) enum Field<T> {
    /// Or `null`.
    #[default]
    Absent,
    Valid(T),
    Invalid,
}

type Text<'v> = Field<&'v str>;
type Strings<'v> = Field<BTreeMap<&'v str, Text<'v>>>;

/// The type and the metadata of an object.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", bound = "'de: 'v")]
pub(crate) struct Header<'v> {
    pub(crate) api_version: Text<'v>,
    pub(crate) kind: Text<'v>,
    #[serde(skip)]
    pub(crate) metadata: Metadata<'v>,
    /// Of a Secret.
    pub(crate) string_data: Strings<'v>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", bound = "'de: 'v")]
pub(crate) struct Metadata<'v> {
    pub(crate) name: Text<'v>,
    pub(crate) namespace: Text<'v>,
    pub(crate) uid: Text<'v>,
    pub(crate) annotations: Strings<'v>,
    owner_references: Field<Vec<Field<Reference<'v>>>>,
}

/// An owner reference, or another reference to an object.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", bound = "'de: 'v")]
pub(crate) struct Reference<'v> {
    pub(crate) api_version: Text<'v>,
    pub(crate) kind: Text<'v>,
    pub(crate) namespace: Text<'v>,
    pub(crate) name: Text<'v>,
    pub(crate) uid: Text<'v>,
    pub(crate) block_owner_deletion: Field<bool>,
}

/// Only for a parsed `Value`. A parser of text could not go on after an error.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(match Option::deserialize(from) {
            Ok(None) => Self::Absent,
            Ok(Some(value)) => Self::Valid(value),
            Err(_) => Self::Invalid,
        })
    }
}

impl<T> Field<T> {
    pub(crate) const fn valid(&self) -> Option<&T> {
        match self {
            Self::Valid(value) => Some(value),
            Self::Absent | Self::Invalid => None,
        }
    }

    pub(crate) const fn is_invalid(&self) -> bool {
        matches!(self, Self::Invalid)
    }
}

impl<'v> Text<'v> {
    pub(crate) fn get(&self) -> Option<&'v str> {
        self.valid().copied()
    }

    /// Empty unless it is valid.
    pub(crate) fn text(&self) -> &'v str {
        self.get().unwrap_or_default()
    }
}

impl Strings<'_> {
    pub(crate) fn has_only_strings(&self) -> bool {
        !self.is_invalid() && self.valid().is_none_or(|map| map.values().all(|it| it.get().is_some()))
    }
}

impl<'v> Header<'v> {
    pub(crate) fn of(object: &'v Value) -> Self {
        Self { metadata: Metadata::of(object), ..fields_of(object) }
    }

    pub(crate) fn is(&self, api_version: &str, kind: &str) -> bool {
        self.api_version.get() == Some(api_version) && self.kind.get() == Some(kind)
    }
}

impl<'v> Metadata<'v> {
    pub(crate) fn of(object: &'v Value) -> Self {
        fields_of(&object["metadata"])
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&'v str> {
        self.annotations.valid()?.get(key)?.get()
    }

    pub(crate) fn owner_references(&self) -> impl Iterator<Item = &Reference<'v>> {
        self.owner_references.valid().into_iter().flatten().filter_map(Field::valid)
    }
}

impl<'v> Reference<'v> {
    pub(crate) fn of(reference: &'v Value) -> Self {
        fields_of(reference)
    }
}

/// Reads a struct of [`Field`]s. Anything but an object has no fields, although serde would take them from a list.
pub(crate) fn fields_of<'v, T: Default + Deserialize<'v>>(value: &'v Value) -> T {
    match Field::deserialize(value) {
        Ok(Field::Valid(fields)) if value.is_object() => fields,
        _ => T::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_field_of_the_wrong_type_does_not_hide_the_others() {
        let metadata = json!({ "name": "web", "namespace": 7, "annotations": { "a": "b", "c": null } });
        let object = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata });
        let header = Header::of(&object);

        assert!(header.is("v1", "Secret") && header.string_data.has_only_strings());
        assert!(header.metadata.namespace.is_invalid() && !header.metadata.annotations.has_only_strings());
        assert_eq!((header.metadata.name.text(), header.metadata.annotation("a")), ("web", Some("b")));
        assert_eq!(Metadata::of(&json!({ "metadata": ["web"] })).name.get(), None);
    }
}
