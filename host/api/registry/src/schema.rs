//! The schemas of the built-in types, from the data files that `host/tools/schemagen` writes.

use orlop_apimachinery::schema::{LoadError, SchemaSet};
use std::sync::LazyLock;

macro_rules! data {
    ($directory:literal: $($name:literal)*) => {
        &[$(include_str!(concat!("../data/", $directory, "/", $name, ".txt"))),*]
    };
}

/// Structure files.
const STRUCTURE: &[&str] = data!("schema":
    "admissionregistration_v1" "apiextensions_v1" "apiregistration_v1" "apps_v1" "authentication_v1"
    "authorization_v1" "autoscaling_v1" "autoscaling_v2" "batch_v1" "certificates_v1" "coordination_v1" "core_v1"
    "discovery_v1" "events_v1" "flowcontrol_v1" "meta_v1" "metrics_v1beta1" "networking_v1" "node_v1" "orlop.dev_v1" "policy_v1" "rbac_v1"
    "resource_v1" "scheduling_v1" "scheduling_v1alpha2" "scheduling_v1beta1" "storage_v1");

/// Descriptions of types and fields, one file per group and version. `host/tools/schemagen` documents the format.
pub const DOCS: &[&str] = data!("docs":
    "admissionregistration_v1" "apiextensions_v1" "apiregistration_v1" "apps_v1" "authentication_v1"
    "authorization_v1" "autoscaling_v1" "autoscaling_v2" "batch_v1" "certificates_v1" "coordination_v1" "core_v1"
    "discovery_v1" "events_v1" "flowcontrol_v1" "meta_v1" "metrics_v1beta1" "networking_v1" "node_v1" "orlop.dev_v1" "policy_v1" "rbac_v1"
    "resource_v1" "scheduling_v1" "scheduling_v1alpha2" "scheduling_v1beta1" "storage_v1");

static LOADED: LazyLock<Result<SchemaSet, LoadError>> = LazyLock::new(|| SchemaSet::load(STRUCTURE));

/// Falls back to an empty set if the data is invalid. [`check`] prevents a server from starting in that case.
static SET: LazyLock<&SchemaSet> = LazyLock::new(|| match &*LOADED {
    Ok(set) => set,
    Err(_) => &EMPTY,
});

static EMPTY: LazyLock<SchemaSet> = LazyLock::new(SchemaSet::default);

/// Checks that the embedded schemas load.
///
/// # Errors
/// Returns the invalid line.
pub fn check() -> Result<(), &'static LoadError> {
    LOADED.as_ref().map(|_| ())
}

/// The schemas of all built-in types.
#[must_use]
pub fn schemas() -> &'static SchemaSet {
    &SET
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_embedded_schemas_load() {
        assert_eq!(check().map_err(ToString::to_string), Ok(()));
        assert!(schemas().by_name("api.core.v1.Pod").is_some());
    }
}
