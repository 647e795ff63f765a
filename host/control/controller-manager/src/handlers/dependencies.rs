//! Finds the keys whose gets and lists a change affects.
//!
//! A read is filed under a property that all its results have. A change looks up only the properties of its object, so
//! its cost does not depend on the number of other reads.

use crate::filter::{Filter, Property};
use crate::keys::Key;
use crate::read_view::index_values;
use orlop_apimachinery::{Object, Selector};
use orlop_client::Delta;
use orlop_queries::IndexKey;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Hash)]
struct Bucket {
    namespace: String,
    property: Property,
}

/// The reads in a bucket that have the same selector.
struct Readers {
    selector: Selector,
    keys: HashMap<u64, Key>,
}

#[derive(Default)]
struct State {
    /// By the selector's text.
    buckets: HashMap<Bucket, HashMap<String, Readers>>,
    serial: u64,
}

/// The reads of one resource.
#[derive(Clone, Default)]
pub(super) struct Dependents(Arc<Mutex<State>>);

/// One read of one key. It is tracked until this is dropped.
pub(super) struct Dependency {
    dependents: Dependents,
    bucket: Bucket,
    selector: String,
    id: u64,
}

impl Dependents {
    /// Must be called before the read, so that no change is missed in between.
    pub(super) fn add(&self, key: &Key, filter: &Filter) -> Dependency {
        let mut state = self.0.lock();
        state.serial += 1;
        let id = state.serial;

        let in_namespace = |property| Bucket { namespace: filter.namespace.to_owned(), property };
        let mut bucket = in_namespace(filter.property.clone());
        if filter.property == Property::Any {
            // Avoid a label that the selectors of all keys have.
            let labels = filter
                .selector
                .required_labels()
                .map(|(key, value)| in_namespace(Property::Label(key.into(), value.into())));
            bucket = labels.min_by_key(|it| state.buckets.get(it).map_or(0, HashMap::len)).unwrap_or(bucket);
        }

        let selector = filter.selector_text.to_owned();
        let readers = state.buckets.entry(bucket.clone()).or_default().entry(selector.clone());
        let readers =
            readers.or_insert_with(|| Readers { selector: filter.selector.clone(), keys: HashMap::new() });
        readers.keys.insert(id, key.clone());
        Dependency { dependents: self.clone(), bucket, selector, id }
    }

    /// Returns the keys whose results gain or lose the object, and if `is_modified`, those whose results keep it.
    pub(super) fn affected(
        &self,
        delta: &Delta,
        indexes: &[String],
        is_modified: impl FnOnce() -> bool,
    ) -> HashSet<Key> {
        let state = self.0.lock();
        if state.buckets.is_empty() {
            return HashSet::new();
        }

        let [before, after] = [&delta.old, &delta.new]
            .map(|object| object.as_ref().map(|object| state.matching(object, indexes)).unwrap_or_default());
        let is_kept = |address| before.contains_key(address) && after.contains_key(address);
        let is_modified = before.keys().any(is_kept) && is_modified();

        let affected = before.iter().chain(&after).filter(|(address, _)| is_modified || !is_kept(address));
        affected.flat_map(|(_, readers)| readers.keys.values().cloned()).collect()
    }
}

impl State {
    /// Returns the readers of an object, by their address.
    fn matching(&self, object: &Object, indexes: &[String]) -> HashMap<*const Readers, &Readers> {
        let labels = &object.meta().labels;
        let mut properties = vec![Property::Any, Property::Name(object.name().to_owned())];
        properties.extend(labels.iter().map(|(key, value)| Property::Label(key.clone(), value.clone())));
        for path in indexes {
            let values = index_values(object, path).into_iter();
            properties.extend(values.map(|value| Property::Indexed(IndexKey { path: path.clone(), value })));
        }

        let mut found = HashMap::new();
        for property in properties {
            let mut bucket = Bucket { namespace: String::new(), property };
            let everywhere = self.buckets.get(&bucket);
            bucket.namespace.push_str(object.namespace());

            let readers = everywhere.into_iter().chain(self.buckets.get(&bucket)).flat_map(HashMap::values);
            found.extend(
                readers.filter(|it| it.selector.matches(labels)).map(|it| (std::ptr::from_ref(it), it)),
            );
        }
        found
    }
}

impl Drop for Dependency {
    fn drop(&mut self) {
        let mut state = self.dependents.0.lock();
        let Some(bucket) = state.buckets.get_mut(&self.bucket) else { return };
        let Some(readers) = bucket.get_mut(&self.selector) else { return };

        readers.keys.remove(&self.id);
        if readers.keys.is_empty() {
            bucket.remove(&self.selector);
        }
        if bucket.is_empty() {
            state.buckets.remove(&self.bucket);
        }
    }
}
