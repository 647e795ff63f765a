//! The entries of one cacher in key order, with an index by node name.

use super::entry::Entry;
use super::label_summary::LabelSummary;
use super::watcher::{Filter, Scope, namespace_of};
use bytes::Bytes;
use orlop_registry::SelectableField;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

/// Entries with their keys, in key order.
pub(super) type Entries<'a> = Box<dyn Iterator<Item = (&'a str, &'a Arc<Entry>)> + 'a>;

/// The entries of some keys at an earlier revision. `None` means that the key did not exist.
pub(super) type Earlier<'a> = BTreeMap<&'a str, Option<&'a Arc<Entry>>>;

pub(super) struct Objects {
    all: BTreeMap<Arc<str>, (Arc<Entry>, LabelSummary)>,
    /// The number of entries in each namespace.
    counts: HashMap<Box<str>, usize>,
    /// The position of `spec.nodeName` among the selectable fields, if it is one.
    node_field: Option<usize>,
    by_node: HashMap<Box<[u8]>, BTreeSet<Arc<str>>>,
}

/// Node names contain no JSON escapes.
fn node_of(entry: &Entry) -> Option<Bytes> {
    let written = entry.object().written("spec.nodeName")?;
    let name = written.strip_prefix(b"\"")?.strip_suffix(b"\"").filter(|name| !name.is_empty())?;
    Some(written.slice_ref(name))
}

impl Objects {
    /// `built_in` has the selectable fields if this is a built-in type.
    pub(super) fn new(built_in: &[SelectableField]) -> Self {
        let node_field = built_in.iter().position(|field| field.name == "spec.nodeName");
        Self { all: BTreeMap::new(), counts: HashMap::new(), node_field, by_node: HashMap::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn get(&self, key: &str) -> Option<&Arc<Entry>> {
        self.all.get(key).map(|(entry, _)| entry)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Arc<Entry>)> {
        self.all.iter().map(|(key, (entry, _))| (&**key, entry))
    }

    /// Removes and returns all entries.
    pub(super) fn take(&mut self) -> BTreeMap<Arc<str>, Arc<Entry>> {
        self.by_node.clear();
        self.counts.clear();
        std::mem::take(&mut self.all).into_iter().map(|(key, (entry, _))| (key, entry)).collect()
    }

    /// Sets or removes an entry, and returns the previous one.
    pub(super) fn set(&mut self, key: &str, new: Option<&Arc<Entry>>) -> Option<Arc<Entry>> {
        let summarized = new.map(|new| (new.clone(), LabelSummary::of(&new.object().meta().labels)));
        let old = match (summarized, self.all.get_mut(key)) {
            (Some(new), Some(slot)) => Some(std::mem::replace(slot, new)),
            (Some(new), None) => self.all.insert(key.into(), new),
            (None, _) => self.all.remove(key),
        };
        let old = old.map(|(entry, _)| entry);
        if old.is_some() != new.is_some() {
            let namespace = namespace_of(key);
            match (self.counts.get_mut(namespace), new) {
                (Some(count), Some(_)) => *count += 1,
                (None, _) => drop(self.counts.insert(namespace.into(), 1)),
                (Some(1), None) => drop(self.counts.remove(namespace)),
                (Some(count), None) => *count -= 1,
            }
        }
        if self.node_field.is_some() {
            let (from, to) = (old.as_deref().and_then(node_of), new.and_then(|new| node_of(new)));
            self.relocate(key, from.as_deref(), to.as_deref());
        }
        old
    }

    fn relocate(&mut self, key: &str, from: Option<&[u8]>, to: Option<&[u8]>) {
        if from == to {
            return;
        }
        if let Some(from) = from
            && self.by_node.get_mut(from).is_some_and(|keys| keys.remove(key) && keys.is_empty())
        {
            self.by_node.remove(from);
        }
        if let (Some(to), Some((key, _))) = (to, self.all.get_key_value(key)) {
            self.by_node.entry(to.into()).or_default().insert(key.clone());
        }
    }

    /// Counts the entries after `after` in the scope of a filter without selectors, without reading the entries.
    pub(super) fn count(&self, filter: &Filter, after: &str, earlier: &Earlier<'_>) -> usize {
        let now = match (&filter.scope, after) {
            (Scope::All, "") => self.all.len(),
            (Scope::Namespace(namespace), "") => self.counts.get(namespace).copied().unwrap_or(0),
            _ => self.candidates(filter, after).count(),
        };
        now + earlier.values().flatten().count()
            - earlier.keys().filter(|key| self.all.contains_key(**key)).count()
    }

    /// Returns the entries after `after` in the filter's scope. If the filter selects a node, only that node's entries
    /// are returned. Otherwise, most entries that lack a selected label are omitted.
    pub(super) fn candidates(&self, filter: &Filter, after: &str) -> Entries<'_> {
        let (first, end) = match &filter.scope {
            Scope::All => (String::new(), None),
            // `0` is the character after `/`.
            Scope::Namespace(namespace) => (format!("{namespace}/"), Some(format!("{namespace}0"))),
            Scope::Key(key) => (key.to_string(), Some(format!("{key}\0"))),
        };
        if end.as_deref().is_some_and(|end| after >= end) {
            return Box::new(std::iter::empty());
        }
        let from =
            if after < first.as_str() { Bound::Included(first.as_str()) } else { Bound::Excluded(after) };
        let bounds = (from, end.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
        match self.node_field.and_then(|at| filter.fields.exact_declared(at)).filter(|node| !node.is_empty())
        {
            Some(node) => {
                let keys = self.by_node.get(node.as_bytes()).map(|keys| keys.range::<str, _>(bounds));
                Box::new(keys.into_iter().flatten().filter_map(|key| Some((&**key, self.get(key)?))))
            }
            None => {
                let required = LabelSummary::required_by(&filter.labels);
                let in_scope = self.all.range::<str, _>(bounds);
                let labelled = in_scope.filter(move |(_, (_, labels))| labels.may_contain(required));
                Box::new(labelled.map(|(key, (entry, _))| (&**key, entry)))
            }
        }
    }
}

/// Returns the current entries, with the keys in `earlier` reverted to their earlier state.
pub(super) fn rewound<'a>(now: Entries<'a>, earlier: Earlier<'a>) -> Entries<'a> {
    if earlier.is_empty() {
        return now;
    }
    let (mut now, mut earlier) = (now.peekable(), earlier.into_iter().peekable());
    Box::new(std::iter::from_fn(move || {
        while let Some((key, entry)) =
            earlier.next_if(|(key, _)| now.peek().is_none_or(|(next, _)| key <= next))
        {
            now.next_if(|(next, _)| *next == key);
            if let Some(entry) = entry {
                return Some((key, entry));
            }
        }
        now.next()
    }))
}
