//! `spec.namespaceSelector` and `spec.objectSelector`, with the meaning that they have for Kubernetes' webhooks, and
//! `spec.namespaces`.

use crate::object::{PluginSpec, SpecError};
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{Object, raw};
use orlop_client::Confinement;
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
    pub confinement: Confinement,
    /// Whether the plugin is called only by audits.
    pub is_audit_only: bool,
}

impl Selection {
    pub(crate) fn from_spec(spec: &PluginSpec) -> Result<Self, SpecError> {
        Ok(Self {
            confinement: Confinement::new(spec.namespaces.as_ref()),
            is_audit_only: spec.audit.as_ref().is_some_and(|audit| audit.only),
            ..Self::new(spec.namespace_selector.as_ref(), spec.object_selector.as_ref())?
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
        self.namespace.is_none() && self.object.is_none() && !self.is_audit_only
    }

    /// Whether the labels of namespaces matter.
    #[must_use]
    pub const fn has_namespaces(&self) -> bool {
        self.namespace.is_some()
    }

    /// Whether the new or the old object matches, so that removing a label cannot evade a check.
    #[must_use]
    pub fn takes_object(&self, new: Option<&Value>, old: Option<&Object>) -> bool {
        self.object.as_ref().is_none_or(|selector| selects(selector, new, old))
    }

    /// Whether this Namespace and its contents are selected.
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
