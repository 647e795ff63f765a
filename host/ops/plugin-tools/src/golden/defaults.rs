//! Gives the objects of a golden test the form in which a cluster passes them to a plugin, with the API server's own
//! decoding and defaulting. Admission plugins and validation do not run, so an object may be incomplete.

use orlop_admission::schema;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::schema::DecodeError;
use orlop_registry::Context;
use serde_json::Value;

/// Normalizes an object of a built-in resource and applies its defaults. Other objects are left unchanged.
///
/// # Errors
/// If a field has the wrong type or format.
pub(super) fn apply(api_version: &str, resource: &str, object: &mut Value) -> Result<(), DecodeError> {
    let (group, version) = split_api_version(api_version);
    let Some(row) = orlop_registry::find(group, version, resource) else { return Ok(()) };
    schema::normalize(&row.gvk().into(), object)?;
    schema::canonicalize(row, object);
    Ok(())
}

/// Completes the spec of a pod as its creation does, which merges `matchLabelKeys` into the selectors.
pub(super) fn complete_pod(pod: &mut Value) {
    let Some(row) = orlop_registry::find("", "v1", "pods").filter(|_| pod.is_object()) else { return };
    let mut created = pod.clone();
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &UserInfo::default(), random: 0 };
    row.strategy.prepare_for_create(&cx, &mut created);
    orlop_registry::copy_field(pod, &created, "spec");
}
