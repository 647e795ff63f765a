//! `apiextensions.k8s.io/v1`: CustomResourceDefinitions and the resources that they define.

pub mod custom;
mod customresourcedefinitions;
mod rules;

pub use custom::{Conversion, Custom, basis, defined, has_condition};

use crate::row::{Resource, Subresource};

/// The API group of CRDs.
pub const GROUP: &str = "apiextensions.k8s.io";
/// The resource name of CRDs.
pub const RESOURCE: &str = "customresourcedefinitions";
/// The finalizer that keeps a CRD until its custom resources are deleted.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

pub(crate) fn rows() -> Vec<Resource> {
    let strategy = customresourcedefinitions::Definitions;
    let row = Resource::new(GROUP, RESOURCE, "CustomResourceDefinition", strategy)
        .cluster()
        .short(&["crd", "crds"])
        .stored_at("apiextensions.k8s.io/customresourcedefinitions")
        .with([Subresource::status()]);
    vec![Resource { categories: vec!["api-extensions".into()], ..row }]
}
