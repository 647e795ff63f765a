//! The objects and indexes of a table. No I/O.

use super::ReadError;
use super::claims::Claims;
use super::shared_lists::SharedLists;
use crate::shares;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object, Selector, raw};
use orlop_client::{ApiResource, Confinement};
use orlop_controller_manager::read_view::{ReadFields, index_values, json_array};
use orlop_queries::{IndexKey, List, Read};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// Identifies an object. Cheap to clone, because an object can have many index values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(super) namespace: Arc<str>,
    pub(super) name: Arc<str>,
}

/// The conditions of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Filter {
    /// Empty means all.
    pub(crate) namespace: String,
    pub(crate) labels: Selector,
    pub(crate) index: Option<IndexKey>,
}

pub(super) struct Entry {
    pub(super) object: Arc<Object>,
    /// What the plugin receives, if that differs from the object.
    view: Option<Bytes>,
}

pub(crate) struct Contents {
    gvr: Gvr,
    resource: Option<ApiResource>,
    confinement: Confinement,
    fields: Option<ReadFields>,
    objects: BTreeMap<Key, Entry>,
    /// For each path, the pairs of a value and an object that has it.
    indexes: HashMap<String, BTreeSet<(String, Key)>>,
    changes: u64,
    /// See [`Self::take_changed_namespaces`].
    changed_namespaces: Option<BTreeSet<String>>,
    pub(super) claims: Claims,
    pub(super) shared: SharedLists,
}

impl Key {
    pub(crate) fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    pub(crate) fn from_object(object: &Object) -> Self {
        Self::new(object.namespace(), object.name())
    }

    fn is_in(&self, namespace: &str) -> bool {
        namespace.is_empty() || *self.namespace == *namespace
    }
}

impl Filter {
    pub(crate) fn matches(&self, object: &Object) -> bool {
        (self.namespace.is_empty() || self.namespace == object.namespace())
            && self.labels.matches(&object.meta().labels)
            && self
                .index
                .as_ref()
                .is_none_or(|index| index_values(object, &index.path).contains(&index.value))
    }
}

impl Entry {
    fn json(&self) -> Bytes {
        self.view.clone().unwrap_or_else(|| self.object.bytes())
    }

    /// What it adds to a shared list.
    pub(super) fn cost(&self, filter: &Filter) -> usize {
        if filter.matches(&self.object) { shares::query_cost(&self.json()) } else { 0 }
    }
}

impl Contents {
    pub(super) fn new(read: &Read, confinement: Confinement) -> Self {
        Self {
            gvr: Gvr::from_api_version(&read.api_version, &read.resource),
            resource: None,
            confinement,
            fields: ReadFields::from_read(read),
            objects: BTreeMap::new(),
            indexes: read.indexes.iter().map(|path| (path.clone(), BTreeSet::new())).collect(),
            changes: 0,
            changed_namespaces: None,
            claims: Claims::default(),
            shared: SharedLists::new(read.shared),
        }
    }

    pub(super) const fn gvr(&self) -> &Gvr {
        &self.gvr
    }

    /// `None` before discovery.
    pub(crate) fn is_namespaced(&self) -> Option<bool> {
        self.resource.as_ref().map(|resource| resource.namespaced)
    }

    pub(super) fn set_resource(&mut self, resource: ApiResource) {
        self.resource = Some(resource);
    }

    /// Stores or removes an object.
    pub(super) fn set(&mut self, key: Key, object: Option<Arc<Object>>) {
        let old = self.objects.remove(&key);
        let new = object.map(|object| self.entry(object));

        for (path, index) in &mut self.indexes {
            for value in old.iter().flat_map(|old| index_values(&old.object, path)) {
                index.remove(&(value, key.clone()));
            }
            for value in new.iter().flat_map(|new| index_values(&new.object, path)) {
                index.insert((value, key.clone()));
            }
        }

        self.shared.observe(&key, old.as_ref(), new.as_ref());
        self.changes += 1;
        if let Some(changed) = &mut self.changed_namespaces {
            changed.insert(key.namespace.to_string());
        }

        if let Some(new) = new {
            self.claims.release(&key, &new.object);
            self.objects.insert(key, new);
        }
    }

    pub(super) fn entry(&self, object: Arc<Object>) -> Entry {
        // The items of a list that came over HTTPS may lack their type.
        let untyped = match &self.fields {
            Some(fields) => Some(fields.pick(&object).into()),
            None => object.part("kind").is_none().then(|| object.bytes()),
        };

        let view = untyped.map(|json| {
            let api_version = Value::from(self.gvr.api_version()).to_string();
            let kind = Value::from(self.resource.as_ref().map(|resource| &*resource.gvk.kind)).to_string();
            let members = [("apiVersion", Some(api_version.as_bytes())), ("kind", Some(kind.as_bytes()))];
            raw::with_members(&json, &members).into()
        });
        Entry { object, view }
    }

    /// Returns the JSON of an object, or `null`.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Result<Bytes, ReadError> {
        let namespace = self.effective_namespace(namespace)?;
        if namespace.is_empty() && self.is_namespaced() == Some(true) {
            return Err(ReadError::MissingNamespace { resource: self.gvr.group_resource() });
        }
        if !self.confinement.shows(&self.gvr, namespace, name) {
            return Err(ReadError::Confined { namespace: name.to_owned() });
        }

        Ok(self.objects.get(&Key::new(namespace, name)).map_or(Bytes::from_static(b"null"), Entry::json))
    }

    /// Validates the conditions of a list.
    pub(crate) fn filter(&self, list: &List) -> Result<Filter, ReadError> {
        if let Some(index) = list.index.as_ref().filter(|index| !self.indexes.contains_key(&index.path)) {
            return Err(ReadError::UndeclaredIndex {
                resource: self.gvr.group_resource(),
                path: index.path.clone(),
            });
        }

        Ok(Filter {
            namespace: self.effective_namespace(&list.namespace)?.to_owned(),
            labels: Selector::parse(&list.label_selector).map_err(ReadError::Selector)?,
            index: list.index.clone(),
        })
    }

    /// Returns the namespace to search, which is empty for a cluster-scoped resource.
    fn effective_namespace<'n>(&self, namespace: &'n str) -> Result<&'n str, ReadError> {
        if namespace.is_empty() || self.is_namespaced() == Some(false) {
            Ok("")
        } else if self.confinement.contains(namespace) {
            Ok(namespace)
        } else {
            Err(ReadError::Confined { namespace: namespace.to_owned() })
        }
    }

    /// Returns a JSON array of the first `max_items` matching objects other than `hidden`.
    pub(crate) fn list(
        &self,
        filter: &Filter,
        hidden: Option<&Key>,
        max_items: usize,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        let entries = self.select(filter).filter(|(key, _)| Some(*key) != hidden).take(max_items);
        json_array(entries.map(|(_, entry)| entry.json()), max_bytes)
            .ok_or_else(|| ReadError::TooLarge { resource: self.gvr.group_resource(), limit: max_bytes })
    }

    /// Returns the matching objects in key order. It visits only those with the filter's namespace and index value.
    pub(super) fn select<'a>(&'a self, filter: &'a Filter) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
        let candidates: Box<dyn Iterator<Item = (&Key, &Entry)>> = match &filter.index {
            None => Box::new(self.range(&filter.namespace)),
            Some(IndexKey { path, value }) => {
                let first = (value.clone(), Key::new(&filter.namespace, ""));
                let pairs = self.indexes.get(path).map(|index| index.range(first..)).into_iter().flatten();
                let found =
                    pairs.take_while(move |(found, key)| found == value && key.is_in(&filter.namespace));
                Box::new(found.filter_map(|(_, key)| self.objects.get_key_value(key)))
            }
        };
        candidates.filter(|(_, entry)| filter.labels.matches(&entry.object.meta().labels))
    }

    fn range<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
        self.objects.range(Key::new(namespace, "")..).take_while(move |(key, _)| key.is_in(namespace))
    }

    pub(super) fn keys<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Key> {
        self.range(namespace).map(|(key, _)| key)
    }

    /// Returns the whole objects of a namespace, or of all.
    pub(crate) fn objects(&self, namespace: &str) -> Vec<Arc<Object>> {
        self.range(namespace).map(|(_, entry)| entry.object.clone()).collect()
    }

    /// A counter that grows with every change.
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the namespaces with changes since the previous call, or all at the first.
    pub(crate) fn take_changed_namespaces(&mut self) -> BTreeSet<String> {
        let changed = self.changed_namespaces.replace(BTreeSet::new());
        changed.unwrap_or_else(|| self.objects.keys().map(|key| key.namespace.to_string()).collect())
    }
}
