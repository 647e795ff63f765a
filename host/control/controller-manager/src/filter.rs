//! Selects the objects of a get or a list, from a cache or from the API server.

use crate::cache::{IndexKind, Shared};
use orlop_apimachinery::{Object, Selector};
use orlop_client::ListOptions;
use orlop_queries::IndexKey;
use std::sync::Arc;

/// Something that all results of a read have.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Property {
    Name(String),
    Indexed(IndexKey),
    Label(Box<str>, Box<str>),
    Any,
}

/// The objects that a get or a list returns.
#[derive(Clone)]
pub(crate) struct Filter {
    /// Empty for all namespaces.
    pub(crate) namespace: String,
    pub(crate) property: Property,
    pub(crate) selector: Selector,
    pub(crate) selector_text: String,
}

impl Filter {
    pub(crate) fn in_namespace(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            property: Property::Any,
            selector: Selector::everything(),
            selector_text: String::new(),
        }
    }

    pub(crate) fn named(namespace: &str, name: &str) -> Self {
        Self { property: Property::Name(name.to_owned()), ..Self::in_namespace(namespace) }
    }

    /// The API server has no indexes, so its list can have more objects than [`Self::select`] returns.
    pub(crate) fn list_options(&self) -> ListOptions {
        let field_selector = match &self.property {
            Property::Name(name) => {
                format!("metadata.name={}", name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\="))
            }
            _ => String::new(),
        };
        ListOptions {
            namespace: self.namespace.clone(),
            label_selector: self.selector_text.clone(),
            field_selector,
            resource_version: None,
        }
    }

    /// Returns the cached objects, sorted by namespace and name.
    pub(crate) fn select(&self, shared: &Shared) -> Vec<Arc<Object>> {
        let mut found = match &self.property {
            Property::Name(name) => shared.cache.get(&self.namespace, name).into_iter().collect(),
            Property::Indexed(index) => {
                shared.by_index_in(&IndexKind::Scalars(index.path.clone()), &index.value, &self.namespace)
            }
            Property::Label(..) | Property::Any => self.candidates(shared),
        };
        found.retain(|object| self.selector.matches(&object.meta().labels));
        found.sort_by(|a, b| (a.namespace(), a.name()).cmp(&(b.namespace(), b.name())));
        found.shrink_to_fit();
        found
    }

    fn candidates(&self, shared: &Shared) -> Vec<Arc<Object>> {
        let labels: Vec<String> =
            self.selector.required_labels().map(|(key, value)| format!("{key}={value}")).collect();
        if !labels.is_empty() {
            shared.ensure_index(&IndexKind::Labels);
        }

        match labels.iter().min_by_key(|label| shared.count(&IndexKind::Labels, label)) {
            Some(rarest) => shared.by_index_in(&IndexKind::Labels, rarest, &self.namespace),
            None if self.namespace.is_empty() => shared.cache.list(),
            None => {
                shared.ensure_index(&IndexKind::Namespace);
                shared.by_index(&IndexKind::Namespace, &self.namespace)
            }
        }
    }
}
