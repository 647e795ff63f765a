//! Finds the list queries that all tenants depend on, and gives each namespace a [share](crate::shares) of them.
//!
//! A manifest can declare only the whole list, so the others are learned from queries. A selector or an index
//! value may come from a tenant's object, and must not put a limit on others. Such a list therefore counts only if it
//! fits, and if requests in several namespaces have asked for it.

use super::contents::Entry;
use super::{Contents, Filter, Key};
use crate::shares::{self, Growth, SharedList, Usage};
use orlop_apimachinery::{Object, Status};
use orlop_client::admission::AdmissionRequest;
use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Instant;

/// The number of namespaces that must ask for a list with conditions.
const MIN_NAMESPACES: usize = 3;
/// The maximum number of shared lists with conditions. Each change is compared with all of them.
const MAX_LISTS: usize = 16;
/// The number of other lists at which their askers are forgotten.
const MAX_CANDIDATES: usize = 1024;

pub(super) struct SharedLists {
    lists: HashMap<Filter, Usage>,
    /// The namespaces that have asked for a list, by the hash of its filter.
    candidates: HashMap<u64, HashSet<String>>,
}

impl SharedLists {
    pub(super) fn new(has_whole_list: bool) -> Self {
        let whole = has_whole_list.then(|| (Filter::default(), Usage::default()));
        Self { lists: whole.into_iter().collect(), candidates: HashMap::new() }
    }

    pub(super) fn observe(&mut self, key: &Key, old: Option<&Entry>, new: Option<&Entry>) {
        for (filter, usage) in &mut self.lists {
            let cost = |entry: Option<&Entry>| entry.map_or(0, |entry| entry.cost(filter));
            usage.record(&key.namespace, &key.name, cost(old), cost(new));
        }
    }

    fn is_popular(&mut self, filter: &Filter, asker: &str) -> bool {
        if self.lists.len() >= MAX_LISTS {
            return false;
        }
        if self.candidates.len() >= MAX_CANDIDATES {
            self.candidates.clear();
        }

        let askers = self.candidates.entry(self.lists.hasher().hash_one(filter)).or_default();
        askers.insert(asker.to_owned());
        askers.len() >= MIN_NAMESPACES
    }
}

impl Contents {
    /// Records that a request in the namespace `asker` has asked for a list, and whether the plugin can handle it.
    /// Returns whether that made the list shared.
    pub(crate) fn note_list(&mut self, filter: &Filter, asker: &str, fits: impl FnOnce() -> bool) -> bool {
        let spans_namespaces = filter.namespace.is_empty() && self.is_namespaced() == Some(true);
        if !spans_namespaces || self.shared.lists.contains_key(filter) {
            return false;
        }
        if *filter != Filter::default() && !(fits() && self.shared.is_popular(filter, asker)) {
            return false;
        }
        self.share(filter);
        true
    }

    pub(crate) fn shared_filters(&self) -> Vec<Filter> {
        self.shared.lists.keys().cloned().collect()
    }

    /// Gives each namespace a share of this list.
    pub(crate) fn share(&mut self, filter: &Filter) {
        if self.shared.lists.contains_key(filter) {
            return;
        }

        let mut usage = Usage::default();
        for (key, entry) in self.select(filter) {
            usage.record(&key.namespace, &key.name, 0, entry.cost(filter));
        }
        self.shared.lists.insert(filter.clone(), usage);
    }

    pub(crate) fn has_shared_lists(&self) -> bool {
        !self.shared.lists.is_empty() && self.is_namespaced() != Some(false)
    }

    /// Charges a write to the shared lists that will contain its object, or returns its denial.
    pub(crate) fn charge(
        &mut self,
        limits: &SharedList,
        request: &AdmissionRequest,
    ) -> Result<(), Box<Status>> {
        let Some(new) = request.object.as_ref().filter(|_| shares::is_charged(request)) else {
            return Ok(());
        };
        let new = Object::from_value(new).map_err(|error| Status::bad_request(error.to_string()))?;
        let new = self.entry(Arc::new(new));
        let old = request.old_object.clone().map(|old| self.entry(old));

        for (filter, usage) in &mut self.shared.lists {
            let old_cost = old.as_ref().map_or(0, |old| old.cost(filter));
            if let Some(growth) = Growth::from_costs(request, old_cost, new.cost(filter)) {
                usage.charge(limits, &growth, Instant::now())?;
            }
        }
        Ok(())
    }
}
