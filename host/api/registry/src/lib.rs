//! The Kubernetes API types, as data and pure functions. This crate does no I/O and reads no clock.
//!
//! Each API group has its own module. A type consists of a row ([`Resource`]) in its group's table and a [`Strategy`].
//! A strategy gets everything other than the object from a [`Context`]. The API server handles authorization, storage
//! and watches.
#![forbid(unsafe_code)]

mod columns;
pub mod constraints;
mod json;
pub mod limits;
mod row;
mod schema;
mod selectable;
mod strategy;

pub mod admissionregistration;
pub mod apiextensions;
pub mod apiregistration;
mod apps;
mod authentication;
mod authorization;
mod autoscaling;
mod batch;
mod certificates;
mod coordination;
mod core;
mod discovery;
mod events;
pub mod flowcontrol;
mod metrics;
mod networking;
mod node;
mod orlop;
mod policy;
mod rbac;
mod resource;
mod scheduling;
mod storage;
#[cfg(test)]
mod support;

pub use crate::core::resourcequotas as quota;
pub use autoscaling::SCALE;
pub use columns::{AGE_COLUMN, Column, NAME_COLUMN, age_cell, human_duration, name_cell, since};
pub use json::{at, at_dotted, copy_field, keep_all_but_status, keep_only_status, set_condition, set_dotted};
pub use metrics::measured;
pub use row::{
    Allocation, Backing, NodeStream, PluginStream, Resource, Review, Row, ScalePaths, Subresource,
    SubresourceKind,
};
pub use scheduling::system_classes;
pub use schema::{DOCS, check, schemas};
pub use selectable::SelectableField;
pub use strategy::{
    Context, GarbageCollectionPolicy, GenerationRule, Generic, GenericWithSpec, Grace, Guard, NameRule,
    Strategy,
};

use std::sync::LazyLock;

/// Every built-in type, in discovery order.
static BUILT_IN: LazyLock<Vec<Resource>> = LazyLock::new(|| {
    let groups = [
        core::rows(),
        apps::rows(),
        autoscaling::rows(),
        batch::rows(),
        authentication::rows(),
        authorization::rows(),
        apiextensions::rows(),
        admissionregistration::rows(),
        apiregistration::rows(),
        certificates::rows(),
        coordination::rows(),
        discovery::rows(),
        events::rows(),
        flowcontrol::rows(),
        metrics::rows(),
        networking::rows(),
        node::rows(),
        policy::rows(),
        scheduling::rows(),
        rbac::rows(),
        storage::rows(),
        resource::rows(),
        orlop::rows(),
    ];
    groups.into_iter().flatten().collect()
});

static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| BUILT_IN.iter().map(Row::BuiltIn).collect());

/// The rows that every server serves, in discovery order.
pub fn built_in() -> impl Iterator<Item = &'static Row> {
    ROWS.iter()
}

/// The built-in row of a resource.
#[must_use]
pub fn find(group: &str, version: &str, resource: &str) -> Option<&'static Row> {
    built_in().find(|r| r.gvr.resource == resource && r.gvr.group == group && r.gvr.version == version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stored_kind_has_a_schema() {
        let stored = built_in().filter(|row| !matches!(row.backing, Backing::Review(_)));
        let missing = stored.filter(|row| schemas().by_kind(&row.gvk()).is_none());
        assert_eq!(missing.map(|row| row.gvr.to_string()).collect::<Vec<_>>(), Vec::<String>::new());
    }

    #[test]
    fn only_the_first_row_of_a_prefix_is_the_stored_form() {
        for row in built_in().filter(|row| row.storage().is_some()) {
            let first = built_in().find(|other| other.storage() == row.storage());
            assert_eq!(first.is_some_and(|first| first.is(row)), !row.converts, "{row:?}");
        }
    }
}
