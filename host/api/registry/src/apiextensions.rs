//! `apiextensions.k8s.io/v1`: definitions of custom types, and the rows that they bring.

pub mod custom;
mod customresourcedefinitions;
mod rules;

pub use custom::{Conversion, Custom, basis, defined, has_condition};

use crate::row::{Resource, Subresource};

/// Group of definitions.
pub const GROUP: &str = "apiextensions.k8s.io";
/// Resource of definitions.
pub const RESOURCE: &str = "customresourcedefinitions";
/// Keeps a definition until its instances are gone.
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
