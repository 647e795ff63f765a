//! The resource, object and subresource that a request addresses.

use orlop_apimachinery::Status;
use orlop_registry::{Resource, Row, Strategy, Subresource, SubresourceKind};
use serde_json::Value;

/// The target of a request.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    pub row: &'a Row,
    pub namespace: &'a str,
    pub name: &'a str,
    pub subresource: Option<&'a Subresource>,
}

impl<'a> Target<'a> {
    /// `namespace/name`, or `name` of a cluster-scoped object.
    pub fn key(&self) -> String {
        cache_key(self.row, self.namespace, self.name)
    }

    pub fn subresource_name(&self) -> &'static str {
        self.subresource.map_or("", |s| s.name)
    }

    /// Returns the strategy whose `*_status_update` methods apply to this target.
    pub(crate) fn part_strategy(&self) -> &'a dyn Strategy {
        match self.kind() {
            Some(SubresourceKind::Part(strategy)) => *strategy,
            _ => &*self.row.strategy,
        }
    }

    /// Returns the kind of the subresource, if there is one.
    pub fn kind(&self) -> Option<&'a SubresourceKind> {
        self.subresource.map(|s| &s.kind)
    }

    pub fn not_found(&self) -> Status {
        Status::not_found(&self.row.gvr, self.name)
    }
}

pub fn cache_key(row: &Resource, namespace: &str, name: &str) -> String {
    if row.namespaced { format!("{namespace}/{name}") } else { name.to_owned() }
}

/// Sets `apiVersion` and `kind`.
pub fn set_type(value: &mut Value, row: &Resource) {
    if let Value::Object(map) = value {
        map.insert("apiVersion".to_owned(), row.gvr.api_version().into());
        map.insert("kind".to_owned(), row.kind.to_string().into());
    }
}
