//! Decodes, defaults and validates objects with the API server's code, for built-in resources and a module's CRDs.
//!
//! Admission plugins, quotas and allocation do not run.

use crate::head::Metadata;
use orlop_admission::change::{Change, Part};
use orlop_admission::target::{Target, set_type};
use orlop_admission::{metadata, schema};
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Status, UserInfo, names};
use orlop_plugin::Manifest;
use orlop_registry::{Context, Row, apiextensions};
use serde_json::{Value, json};
use std::sync::Arc;

/// The uid of objects that are validated without being stored.
pub(crate) const UID: &str = "00000000-0000-4000-8000-000000000000";

/// The API server's message about an object that it would reject or prune.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidObject(pub(crate) String);

impl From<Status> for InvalidObject {
    fn from(status: Status) -> Self {
        Self(status.message)
    }
}

/// The resources whose schemas are known without a cluster.
pub(crate) struct Resources(Vec<Row>);

impl Resources {
    pub(crate) fn of(manifest: &Manifest) -> Self {
        Self::with(&manifest.custom_resource_definitions)
    }

    /// Returns the built-in resources, and those of these CRDs.
    pub(crate) fn with(crds: &[Value]) -> Self {
        let mut resources = Self(orlop_registry::built_in().cloned().collect());
        crds.iter().for_each(|crd| resources.add(crd));
        resources
    }

    pub(crate) fn add(&mut self, crd: &Value) {
        let conditions = json!([{ "type": "Established", "status": "True" }]);
        let status = json!({ "acceptedNames": crd["spec"]["names"], "conditions": conditions });
        let defined = apiextensions::defined(&json!({ "spec": crd["spec"], "status": status }));
        self.0.extend(defined.into_iter().map(Arc::new).map(Row::Defined));
    }

    pub(crate) fn find(&self, api_version: &str, resource: &str) -> Option<&Row> {
        self.of_version(api_version).find(|row| row.gvr.resource == resource)
    }

    pub(crate) fn find_kind(&self, api_version: &str, kind: &str) -> Option<&Row> {
        self.of_version(api_version).find(|row| row.kind == kind)
    }

    fn of_version<'a>(&'a self, api_version: &str) -> impl Iterator<Item = &'a Row> {
        let (group, version) = split_api_version(api_version);
        self.0.iter().filter(move |row| row.gvr.group == group && row.gvr.version == version)
    }
}

/// Validates the CRDs of a manifest.
pub(crate) fn check_crds(manifest: &Manifest) -> Result<(), InvalidObject> {
    let Some(row) = orlop_registry::find(apiextensions::GROUP, "v1", apiextensions::RESOURCE) else {
        return Ok(());
    };
    for (i, crd) in manifest.custom_resource_definitions.iter().enumerate() {
        check_create(row, "", crd)
            .map_err(|error| InvalidObject(format!("customResourceDefinitions[{i}]: {error}")))?;
    }
    Ok(())
}

/// Rejects unknown fields and wrong types, and applies the defaults.
pub(crate) fn decode(row: &Row, object: &mut Value) -> Result<(), InvalidObject> {
    metadata::of(object)?;
    let unknown =
        schema::normalize(&(&**row).into(), object).map_err(|error| InvalidObject(error.to_string()))?;
    if !unknown.is_empty() {
        return Err(InvalidObject(unknown.join(", ")));
    }

    set_type(object, row);
    schema::defaults(row, object)?;
    row.strategy.default(object);
    Ok(())
}

/// Validates an object that is created in a namespace.
pub(crate) fn check_create(row: &Row, namespace: &str, object: &Value) -> Result<(), InvalidObject> {
    let mut object = decoded(row, object)?;
    metadata::resolve_namespace(row, &mut object, namespace)?;
    Ok(validate(row, Change::Create, object)?)
}

/// Validates the changes that an admission plugin made to an object.
pub(crate) fn check_mutation(row: &Row, before: &Value, after: &Value) -> Result<(), InvalidObject> {
    check_difference(row, Change::Create, before, after)
}

/// Validates an update of an object or its status.
pub(crate) fn check_update(row: &Row, part: Part, old: &Value, new: &Value) -> Result<(), InvalidObject> {
    check_difference(row, Change::Update(part, &decoded(row, old)?), old, new)
}

/// The objects of a test may be incomplete, so only errors that `before` does not have are reported.
fn check_difference(
    row: &Row,
    change: Change<'_>,
    before: &Value,
    after: &Value,
) -> Result<(), InvalidObject> {
    let errors = |change, object| -> Result<Vec<Cause>, InvalidObject> {
        let rejection = validate(row, change, decoded(row, object)?).err();
        Ok(rejection.and_then(|status| status.details).map(|details| details.causes).unwrap_or_default())
    };
    // An inserted item changes the indexes of later ones.
    let path = |cause: &Cause| cause.field.replace(|c: char| c.is_ascii_digit(), "");

    // An update skips the fields that it does not change, so `before` is also validated as a new object.
    let mut existing = errors(change, before)?;
    if change.old().is_some() {
        existing.extend(errors(Change::Create, before)?);
    }

    let mut added = errors(change, after)?;
    for known in existing {
        let is_same = |cause: &Cause| cause.reason == known.reason && path(cause) == path(&known);
        if let Some(at) =
            added.iter().position(|cause| *cause == known).or_else(|| added.iter().position(is_same))
        {
            added.remove(at);
        }
    }

    if added.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&row.gvr.group, &row.kind, Metadata::of(after).name, added).into())
}

/// Returns a decoded copy, with the metadata that the API server generates.
fn decoded(row: &Row, object: &Value) -> Result<Value, InvalidObject> {
    let mut object = object.clone();
    decode(row, &mut object)?;

    let Metadata { name, generate_name, .. } = Metadata::of(&object);
    if name.is_empty() && !generate_name.is_empty() {
        let name = names::generate_name(generate_name, 0);
        merge_patch(&mut object, &json!({ "metadata": { "name": name } }));
    }
    metadata::of(&mut object)?.entry("uid").or_insert_with(|| UID.into());
    Ok(object)
}

fn validate(row: &Row, change: Change<'_>, mut object: Value) -> Result<(), Status> {
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &UserInfo::default(), random: 0 };
    let subresource = row.subresource("status").filter(|_| matches!(change, Change::Update(Part::Status, _)));
    let target = Target { row, namespace: "", name: "", subresource };

    change.keep(&cx, &target, &mut object);
    change.check_limits(row, &object)?;
    change.finalize(&cx, &target, &mut object)
}
