//! Matches selectors against placed pods, and counts the matches on each node.
//!
//! Pods that are equal in the declared fields share a dictionary entry, so a selector is evaluated once per entry.
//! Constraints with the same namespace and selector share a matcher.

use orlop_sdk::apimachinery::raw;
use orlop_sdk::apimachinery::selector::Selector;
use orlop_sdk::scheduler::{DictionaryDelta, Mirror, pod_changes};
use std::collections::{BTreeMap, HashMap, btree_map};

/// Returns the namespace of a placed pod and its labels as JSON, unless it is being deleted.
fn read_entry(json: &[u8]) -> Option<(&str, &[u8])> {
    if raw::at(json, &["computed", "terminating"]) == Some(b"true") {
        return None;
    }
    let metadata = raw::member(json, "metadata").unwrap_or_default();
    let namespace = raw::member(metadata, "namespace").and_then(raw::string).unwrap_or_default();
    Some((namespace, raw::member(metadata, "labels").unwrap_or_default()))
}

#[derive(Debug)]
struct Matcher {
    key: (String, String),
    selector: Selector,
    uses: usize,
    /// The groups with a constraint that uses this matcher.
    groups: Vec<usize>,
    /// The entries that it selects.
    entries: Vec<u32>,
    /// The number of matching pods in each slot.
    pods: Vec<i32>,
}

/// All matchers.
#[derive(Debug, Default)]
pub(crate) struct Matchers {
    /// The labels of each entry as JSON text, which needs less memory than a tree.
    entries: Vec<Box<[u8]>>,
    /// The entries of each namespace in order, without terminating pods. A matcher is evaluated only against these.
    by_namespace: HashMap<String, Vec<u32>>,
    /// The matchers that select each entry.
    selected_by: Vec<Vec<usize>>,
    /// The pod count by entry and slot, so that a new matcher visits only its own pods.
    placed: BTreeMap<(u32, usize), i32>,
    matchers: Vec<Option<Matcher>>,
    by_key: HashMap<(String, String), usize>,
}

impl Matchers {
    /// Forgets the entries and the counts, before a full sync.
    pub(crate) fn clear(&mut self) {
        self.truncate(0);
        self.placed.clear();
        self.matchers.iter_mut().flatten().for_each(|m| m.pods.clear());
    }

    /// Forgets the entries from `first` on.
    fn truncate(&mut self, first: u32) {
        if self.entries.len() <= first as usize {
            return;
        }
        self.entries.truncate(first as usize);
        self.selected_by.truncate(first as usize);
        let of_matchers = self.matchers.iter_mut().flatten().map(|m| &mut m.entries);
        self.by_namespace.values_mut().chain(of_matchers).for_each(|all| all.retain(|entry| *entry < first));
        self.by_namespace.retain(|_, entries| !entries.is_empty());
    }

    /// Decodes new entries.
    pub(crate) fn add_entries(&mut self, additions: Vec<DictionaryDelta>) {
        for additions in additions {
            self.truncate(additions.first);
            for json in &additions.entries {
                let number = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
                let (entry, mut by) = (read_entry(json.as_bytes()), Vec::new());
                if let Some((namespace, labels)) = entry {
                    self.by_namespace.entry(namespace.to_owned()).or_default().push(number);
                    for (at, matcher) in self.matchers.iter_mut().enumerate() {
                        let selects =
                            |m: &&mut Matcher| m.key.0 == namespace && m.selector.matches_json(labels);
                        if let Some(matcher) = matcher.as_mut().filter(selects) {
                            matcher.entries.push(number);
                            by.push(at);
                        }
                    }
                }
                self.selected_by.push(by);
                self.entries.push(entry.unwrap_or_default().1.into());
            }
        }
    }

    /// Grows the tables to hold `slots` slots.
    pub(crate) fn grow(&mut self, slots: usize) {
        self.matchers.iter_mut().flatten().for_each(|m| m.pods.resize(slots, 0));
    }

    /// The matchers that select an entry.
    pub(crate) fn selecting(&self, entry: u32) -> &[usize] {
        self.selected_by.get(entry as usize).map_or(&[], |s| s)
    }

    /// Records that pods of an entry were added to or removed from a node. Call [`Self::shift`] next for each matcher
    /// that selects them.
    pub(crate) fn place(&mut self, entry: u32, slot: usize, by: i32) {
        match self.placed.entry((entry, slot)) {
            btree_map::Entry::Occupied(count) if count.get() + by == 0 => drop(count.remove()),
            count => *count.or_default() += by,
        }
    }

    /// Adds to a matcher's count for a node.
    pub(crate) fn shift(&mut self, matcher: usize, slot: usize, by: i32) {
        if let Some(Some(matcher)) = self.matchers.get_mut(matcher)
            && let Some(count) = matcher.pods.get_mut(slot)
        {
            *count += by;
        }
    }

    /// Updates a node's counts from the difference between two cells of `node.pods`.
    pub(crate) fn exchange(&mut self, slot: usize, before: &[u64], after: &[u64]) {
        pod_changes(before, after, |entry, by| {
            let by = i32::try_from(by).unwrap_or(0);
            self.place(entry, slot, by);
            for at in 0..self.selecting(entry).len() {
                if let Some(matcher) = self.selecting(entry).get(at).copied() {
                    self.shift(matcher, slot, by);
                }
            }
        });
    }

    /// Returns the matching pods per slot, or an empty slice for a constraint that matches no pod.
    pub(crate) fn pods(&self, matcher: Option<usize>) -> &[i32] {
        matcher.and_then(|at| self.matchers.get(at)?.as_ref()).map_or(&[], |m| &m.pods)
    }

    /// Returns the groups that use the matcher.
    pub(crate) fn groups(&self, matcher: usize) -> &[usize] {
        self.matchers.get(matcher).and_then(Option::as_ref).map_or(&[], |m| &m.groups)
    }

    /// Returns a shared matcher for a group's constraint, or `None` if no pod can count, as with an empty selector.
    pub(crate) fn acquire(
        &mut self,
        mirror: &Mirror,
        namespace: &str,
        selector: &Selector,
        group: usize,
    ) -> Option<usize> {
        if selector.is_nothing() || selector.is_everything() {
            return None;
        }
        let key = (namespace.to_owned(), selector.to_string());
        if let Some(at) = self.by_key.get(&key).copied() {
            let matcher = self.matchers.get_mut(at)?.as_mut()?;
            matcher.uses += 1;
            if !matcher.groups.contains(&group) {
                matcher.groups.push(group);
            }
            return Some(at);
        }
        let at = self.matchers.iter().position(Option::is_none).unwrap_or(self.matchers.len());
        let mut matcher = Matcher {
            key: key.clone(),
            selector: selector.clone(),
            uses: 1,
            groups: vec![group],
            entries: Vec::new(),
            pods: vec![0; mirror.slots()],
        };
        for number in self.by_namespace.get(namespace).into_iter().flatten().copied() {
            if !self.entries.get(number as usize).is_some_and(|labels| selector.matches_json(labels)) {
                continue;
            }
            matcher.entries.push(number);
            self.selected_by.get_mut(number as usize).into_iter().for_each(|by| by.push(at));
            for ((_, slot), pods) in self.placed.range((number, 0)..=(number, usize::MAX)) {
                matcher.pods.get_mut(*slot).into_iter().for_each(|count| *count += pods);
            }
        }
        if at == self.matchers.len() {
            self.matchers.push(None);
        }
        *self.matchers.get_mut(at)? = Some(matcher);
        self.by_key.insert(key, at);
        Some(at)
    }

    /// Releases one of a group's references to a matcher.
    pub(crate) fn release(&mut self, matcher: Option<usize>, group: usize) {
        let Some(at) = matcher else { return };
        let Some(cell) = self.matchers.get_mut(at) else { return };
        let Some(matcher) = cell else { return };
        matcher.uses -= 1;
        matcher.groups.retain(|g| *g != group);
        if matcher.uses == 0 {
            self.by_key.remove(&matcher.key);
            for entry in &matcher.entries {
                self.selected_by.get_mut(*entry as usize).into_iter().for_each(|by| by.retain(|m| *m != at));
            }
            *cell = None;
        }
    }
}
