//! The requests that an admission plugin checks: its selectors, with the meaning that they have for Kubernetes' webhooks,
//! the patterns for the names of namespaces, and `spec.namespaces`.

use crate::object::{PluginSpec, SpecError};
use crate::settings::{NamespacePatterns, PolicySettings};
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{Object, raw};
use orlop_client::Confinement;
use orlop_client::admission::AdmissionRequest;
use orlop_types::resources::NAMESPACES;
use serde_json::Value;

pub fn selects(selector: &Selector, new: Option<&Value>, old: Option<&Object>) -> bool {
    new.is_some_and(|new| selector.matches_value(&new["metadata"]["labels"]))
        || old.is_some_and(|old| selector.matches(&old.meta().labels))
}

/// The default selects everything.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    namespace: Option<Selector>,
    object: Option<Selector>,
    names: NamespacePatterns,
    pub confinement: Confinement,
    /// Whether the plugin is called only by audits.
    pub is_audit_only: bool,
}

impl Selection {
    pub(crate) fn from_spec(spec: &PluginSpec) -> Result<Self, SpecError> {
        Self::of(spec, &PolicySettings::from_spec(spec))
    }

    /// Returns the effective selection. A staged plugin has [`crate::ActivePlugin::selection`].
    ///
    /// # Errors
    /// Fails if a selector is malformed.
    pub fn of(spec: &PluginSpec, settings: &PolicySettings) -> Result<Self, SpecError> {
        Ok(Self {
            names: settings.namespaces.clone(),
            confinement: Confinement::new(spec.namespaces.as_ref()),
            is_audit_only: spec.audit.as_ref().is_some_and(|audit| audit.only),
            ..Self::new(settings.namespace_selector.as_ref(), settings.object_selector.as_ref())?
        })
    }

    pub fn new(namespace: Option<&Value>, object: Option<&Value>) -> Result<Self, SpecError> {
        let parse = |path, given: Option<&Value>| match given.map(Selector::from_label_selector).transpose() {
            Ok(selector) => Ok(selector.filter(|selector| !selector.is_everything())),
            Err(error) => Err(SpecError::Field { path, message: error.0 }),
        };
        Ok(Self {
            namespace: parse("namespaceSelector", namespace)?,
            object: parse("objectSelector", object)?,
            ..Self::default()
        })
    }

    /// Whether it hides no request of the namespaces to which the plugin is confined.
    pub const fn is_everything(&self) -> bool {
        self.namespace.is_none() && self.object.is_none() && self.names.is_everything() && !self.is_audit_only
    }

    /// Whether the labels of namespaces matter.
    #[must_use]
    pub const fn has_namespaces(&self) -> bool {
        self.namespace.is_some()
    }

    /// Whether a request is selected, apart from the labels of its namespace.
    #[must_use]
    pub fn takes_request(&self, request: &AdmissionRequest) -> bool {
        let AdmissionRequest { gvr, namespace, name, .. } = request;
        let is_namespace = gvr.group.is_empty() && gvr.resource == NAMESPACES.resource;

        self.confinement.receives(gvr, namespace)
            && self.takes_namespace_name(if is_namespace { name } else { namespace })
            && self.takes_object(request.object.as_ref(), request.old_object.as_deref())
    }

    /// Whether the patterns select the Namespace with this name and its contents. They always select the empty name,
    /// which other cluster-scoped objects have as their namespace.
    #[must_use]
    pub fn takes_namespace_name(&self, name: &str) -> bool {
        name.is_empty() || self.names.matches(name)
    }

    /// Whether the new or the old object matches, so that removing a label cannot evade a check.
    #[must_use]
    pub fn takes_object(&self, new: Option<&Value>, old: Option<&Object>) -> bool {
        self.object.as_ref().is_none_or(|selector| selects(selector, new, old))
    }

    /// Whether the labels of this Namespace select it and its contents.
    #[must_use]
    pub fn takes_namespace(&self, namespace: &Value) -> bool {
        self.namespace
            .as_ref()
            .is_none_or(|selector| selector.matches_value(&namespace["metadata"]["labels"]))
    }

    /// The same for a Namespace's JSON. Only its labels are parsed, because release 0.1.0 could store `managedFields`
    /// that are too deep for the parser. Unreadable labels count as a match.
    pub fn takes_stored_namespace(&self, stored: &[u8]) -> bool {
        let labels = raw::at(stored, &["metadata", "labels"]).unwrap_or(b"null");
        let Ok(labels) = serde_json::from_slice::<Value>(labels) else { return true };
        self.namespace.as_ref().is_none_or(|selector| selector.matches_value(&labels))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_deeply_nested_namespace_is_selected_by_its_labels() {
        let selection = Selection::new(Some(&json!({ "matchLabels": { "checked": "yes" } })), None).unwrap();
        let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));

        for (value, expected) in [("yes", true), ("no", false)] {
            let stored =
                format!(r#"{{"metadata":{{"labels":{{"checked":"{value}"}},"managedFields":{deep}}}}}"#);
            assert_eq!(selection.takes_stored_namespace(stored.as_bytes()), expected);
        }
        assert!(!selection.takes_stored_namespace(b"null"));
    }
}
