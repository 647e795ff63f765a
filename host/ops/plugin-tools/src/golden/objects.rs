//! Checks the objects of an input, and gives them the form in which a cluster would pass them to the plugin.
//!
//! A name that the plugin or a cluster does not know is rejected, because it would silently test nothing.

use super::{InputError, defaults};
use crate::head::{Head, Metadata};
use crate::resources::{self, Resources};
use crate::workbench::CheckObject;
use orlop_apimachinery::Gvr;
use orlop_plugin::{Manifest, did_you_mean};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// Lists of objects by `apiVersion/resource`.
pub(super) type ByResource = BTreeMap<String, Vec<Value>>;

/// The `objects` of a controller's or an admission plugin's test, which are one list or a list for each resource.
#[derive(Clone, Default)]
pub(super) struct Objects {
    /// Empty after [`Self::group`].
    pub(super) listed: Vec<Value>,
    pub(super) by_resource: ByResource,
}

impl<'de> Deserialize<'de> for Objects {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ObjectsVisitor)
    }
}

struct ObjectsVisitor;

impl<'de> Visitor<'de> for ObjectsVisitor {
    type Value = Objects;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_unit<E>(self) -> Result<Objects, E> {
        Ok(Objects::default())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Objects, A::Error> {
        let listed = Vec::deserialize(SeqAccessDeserializer::new(items))?;
        Ok(Objects { listed, ..Objects::default() })
    }

    fn visit_map<A: MapAccess<'de>>(self, lists: A) -> Result<Objects, A::Error> {
        let by_resource = ByResource::deserialize(MapAccessDeserializer::new(lists))?;
        Ok(Objects { by_resource, ..Objects::default() })
    }
}

impl Objects {
    /// Completes all objects, and moves the listed ones to their resources. `prefix` starts the path of `objects`.
    pub(super) fn group(
        &mut self,
        prefix: &str,
        manifest: &Manifest,
        resources: &Resources,
        check: CheckObject,
    ) -> Result<(), InputError> {
        let Self { listed, by_resource } = std::mem::take(self);
        let mut add = |at: String, key: String, mut object: Value| {
            let resource = key
                .rsplit_once('/')
                .ok_or_else(|| InputError::invalid_resource(format!("the key of {at}")))?;
            if Metadata::of(&object).name.is_empty() {
                return Err(InputError::missing(format!("{at}.metadata.name")));
            }

            complete(&at, resource, &mut object, resources, check)?;
            self.by_resource.entry(key).or_default().push(object);
            Ok(())
        };

        for (i, object) in listed.into_iter().enumerate() {
            let at = format!("{prefix}objects[{i}]");
            let key = resource_key(&at, &object, manifest, resources)?;
            add(at, key, object)?;
        }
        for (key, objects) in by_resource {
            for (i, object) in objects.into_iter().enumerate() {
                add(format!("{prefix}objects.{key}[{i}]"), key.clone(), object)?;
            }
        }
        Ok(())
    }

    /// Returns each object that is grouped, with its resource.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Gvr, &Value)> {
        self.by_resource.iter().flat_map(|(key, objects)| {
            let (api_version, resource) = key.rsplit_once('/').unwrap_or_default();
            objects.iter().map(move |object| (Gvr::from_api_version(api_version, resource), object))
        })
    }
}

/// Returns the `apiVersion/resource` of an object.
fn resource_key(
    at: &str,
    object: &Value,
    manifest: &Manifest,
    resources: &Resources,
) -> Result<String, InputError> {
    let Head { api_version, kind, .. } = Head::of(object);
    require(at, &[("apiVersion", api_version), ("kind", kind)])?;
    if let Some(row) = resources.find_kind(api_version, kind) {
        return Ok(format!("{api_version}/{}", row.gvr.resource));
    }

    // Without the CRD, only the spelling relates a kind to its resource.
    let singular = kind.to_lowercase();
    let stem = singular.trim_end_matches('y');
    let reads = manifest.queries.iter().flat_map(|queries| &queries.reads);
    let similar = reads.filter(|read| read.api_version == api_version && read.resource.starts_with(stem));
    match similar.min_by_key(|read| read.resource.len()) {
        Some(read) => Ok(format!("{api_version}/{}", read.resource)),
        None => Err(InputError::UndeclaredKind {
            at: at.to_owned(),
            kind: format!("{api_version} {kind}"),
            list: "queries.reads",
        }),
    }
}

/// Reports the first of these fields of an object whose value is empty.
pub(super) fn require(at: &str, fields: &[(&str, &str)]) -> Result<(), InputError> {
    match fields.iter().find(|(_, value)| value.is_empty()) {
        Some((field, _)) => Err(InputError::missing(format!("{at}.{field}"))),
        None => Ok(()),
    }
}

/// Checks and defaults the `objects` at the top of an input.
pub(super) fn each_resource(lists: &mut ByResource, check: CheckObject) -> Result<(), InputError> {
    for (key, objects) in lists {
        let at = format!("objects.{key}");
        let resource =
            key.rsplit_once('/').ok_or_else(|| InputError::invalid_resource(format!("the key of {at}")))?;
        each(&at, resource, objects, check)?;
    }
    Ok(())
}

/// Checks and defaults one object, given its `apiVersion` and resource. An empty resource accepts any type.
pub(super) fn one(
    at: &str,
    (api_version, resource): (&str, &str),
    object: &mut Value,
    check: CheckObject,
) -> Result<(), InputError> {
    if resource.is_empty() || object.is_null() {
        return Ok(());
    }
    check(api_version, resource, object).map_err(|error| InputError::schema(at, error))?;
    defaults::apply(api_version, resource, object)
        .map_err(|source| InputError::Decode { at: at.to_owned(), source })
}

/// Like [`one`], and also adds the object's `apiVersion` and `kind`, and applies the schema of the module's CRD.
pub(super) fn complete(
    at: &str,
    (api_version, resource): (&str, &str),
    object: &mut Value,
    resources: &Resources,
    check: CheckObject,
) -> Result<(), InputError> {
    let fields = object.as_object_mut().ok_or_else(|| InputError::mismatch(at, "an object"))?;
    fields.entry("apiVersion").or_insert_with(|| api_version.into());

    if let Some(row) = resources.find(api_version, resource) {
        fields.entry("kind").or_insert_with(|| (*row.kind).into());
        if row.custom.is_some() {
            return resources::decode(row, object)
                .map_err(|source| InputError::Custom { at: at.to_owned(), source });
        }
    }
    one(at, (api_version, resource), object, check)
}

pub(super) fn each(
    at: &str,
    of: (&str, &str),
    objects: &mut [Value],
    check: CheckObject,
) -> Result<(), InputError> {
    objects.iter_mut().enumerate().try_for_each(|(i, object)| one(&format!("{at}[{i}]"), of, object, check))
}

/// Reports an input or a context that the manifest does not declare.
pub(super) fn undeclared(at: &str, name: &str, known: Vec<&str>) -> InputError {
    let declared = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    InputError::Undeclared {
        at: at.to_owned(),
        name: name.to_owned(),
        declared,
        suggestion: did_you_mean(name, known),
    }
}
