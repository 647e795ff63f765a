//! Shows the scheduler's placements in a watch of pods, which lags behind them.
//!
//! A pod has its node from the moment that it is assumed, until the watch delivers its binding or the placement is undone.
//! A trial placement lasts until the opposite one.
//!
//! Invariant: a pod that the watch has not delivered is shown only if the watch would deliver it.

use super::{Key, WatchKey};
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{Object, raw};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;

/// What the scheduler has done with a pod.
#[derive(Clone, Copy)]
pub(crate) enum PlacementChange<'a> {
    /// It has chosen this node.
    Assumed(&'a Arc<str>),
    /// It has received a newer version of a placed pod.
    Updated,
    /// It has taken the node back, or forgotten the pod.
    Released,
    /// It hypothetically adds the pod to this node (1), or removes it (-1).
    Shifted(&'a Arc<str>, i64),
}

/// A pod on which the scheduler is ahead of the watch.
#[derive(Debug)]
struct Entry {
    /// The scheduler's version.
    pod: Arc<Object>,
    /// The watch's object with that name.
    delivered: Option<Arc<Object>>,
    assumed: Option<Arc<str>>,
    /// The trial placements that have not been undone, each with its sign.
    shifts: Vec<(Arc<str>, i64)>,
}

impl Entry {
    /// Whether the watch has the pod's binding, or a later pod with its name.
    fn is_caught_up(&self) -> bool {
        self.delivered.as_ref().is_some_and(|delivered| match delivered.uid() == self.pod.uid() {
            true => has_node(delivered),
            false => delivered.meta().resource_version > self.pod.meta().resource_version,
        })
    }

    fn shift(&mut self, node: &Arc<str>, sign: i64) {
        match self.shifts.iter().rposition(|(other, by)| other == node && *by == -sign) {
            Some(at) => _ = self.shifts.remove(at),
            None => self.shifts.push((node.clone(), sign)),
        }
    }
}

/// The placements that one watch lacks. Its methods return the object that the plugins must now see under a key.
#[derive(Debug)]
pub(super) struct Placements {
    namespace: String,
    selector: Selector,
    /// Whether the API server lets the watch's user read the pods.
    is_permitted: bool,
    entries: HashMap<Key, Entry>,
}

impl Placements {
    /// Returns `None` for a watch of another resource.
    pub(super) fn of(watch: &WatchKey) -> Option<Self> {
        watch.is_of_pods().then(|| Self {
            namespace: watch.namespace.clone(),
            selector: Selector::parse(&watch.label_selector).unwrap_or_else(|_| Selector::nothing()),
            is_permitted: false,
            entries: HashMap::new(),
        })
    }

    /// Whether a change can affect what the plugins see.
    pub(super) fn concerns(&self, key: &Key, change: PlacementChange<'_>) -> bool {
        match change {
            PlacementChange::Assumed(_) | PlacementChange::Shifted(..) => {
                self.namespace.is_empty() || *self.namespace == *key.0
            }
            PlacementChange::Updated | PlacementChange::Released => self.entries.contains_key(key),
        }
    }

    /// Applies a change of the scheduler. `shown` is what the plugins have seen so far.
    pub(super) fn place(
        &mut self,
        key: &Key,
        pod: &Arc<Object>,
        change: PlacementChange<'_>,
        shown: Option<&Arc<Object>>,
    ) -> Option<Arc<Object>> {
        let new = || Entry { pod: pod.clone(), delivered: shown.cloned(), assumed: None, shifts: Vec::new() };
        let entry = self.entries.entry(key.clone()).or_insert_with(new);
        entry.pod = pod.clone();

        match change {
            PlacementChange::Assumed(node) => entry.assumed = Some(node.clone()),
            PlacementChange::Updated => {}
            PlacementChange::Released => entry.assumed = None,
            PlacementChange::Shifted(node, sign) => entry.shift(node, sign),
        }
        self.settle(key)
    }

    /// Applies a change of the watch.
    pub(super) fn deliver(&mut self, key: &Key, object: Option<Arc<Object>>) -> Option<Arc<Object>> {
        let Some(entry) = self.entries.get_mut(key) else { return object };

        // Any other deletion may be that of an earlier pod with this name.
        if object.is_none() && entry.delivered.as_ref().is_some_and(|it| it.uid() == entry.pod.uid()) {
            entry.assumed = None;
        }
        entry.delivered = object;
        self.settle(key)
    }

    /// Forgets what the watch has delivered, and that it was permitted.
    pub(super) fn restart(&mut self) {
        self.is_permitted = false;
        for entry in self.entries.values_mut() {
            entry.delivered = None;
        }
    }

    pub(super) fn set_permitted(&mut self, is_permitted: bool) -> Vec<(Key, Option<Arc<Object>>)> {
        self.is_permitted = is_permitted;
        self.entries.iter().map(|(key, entry)| (key.clone(), self.view(entry))).collect()
    }

    /// Drops the entry if the watch needs it no longer.
    fn settle(&mut self, key: &Key) -> Option<Arc<Object>> {
        let entry = self.entries.get_mut(key)?;
        // The scheduler's own version tells when a pod that the watch does not select is bound.
        let is_unselected = has_node(&entry.pod) && !self.selector.matches(&entry.pod.meta().labels);
        if is_unselected || entry.is_caught_up() {
            entry.assumed = None;
        }

        if entry.assumed.is_none() && entry.shifts.is_empty() {
            return self.entries.remove(key)?.delivered;
        }
        self.view(self.entries.get(key)?)
    }

    fn view(&self, entry: &Entry) -> Option<Arc<Object>> {
        if !self.is_permitted {
            return entry.delivered.clone();
        }

        let is_newer = |it: &&Arc<Object>| {
            it.uid() == entry.pod.uid() && it.meta().resource_version >= entry.pod.meta().resource_version
        };
        let pod = entry.delivered.as_ref().filter(is_newer).unwrap_or(&entry.pod);
        if !self.selector.matches(&pod.meta().labels) {
            return entry.delivered.clone();
        }

        if !entry.shifts.is_empty() {
            let (node, _) = entry.shifts.iter().rfind(|(_, sign)| *sign > 0)?;
            return Some(with_node(pod, node));
        }
        // The API server's node overrides the assumed one.
        let node = entry.assumed.as_ref().filter(|_| !has_node(pod));
        Some(node.map_or_else(|| pod.clone(), |node| with_node(pod, node)))
    }
}

fn has_node(pod: &Object) -> bool {
    pod.written("spec.nodeName").is_some_and(|node| raw::string(&node).is_some_and(|name| !name.is_empty()))
}

fn with_node(pod: &Object, node: &str) -> Arc<Object> {
    let text = pod.bytes();
    let node = Value::from(node).to_string();

    let spec = raw::member(&text, "spec").unwrap_or(b"{}");
    let spec = raw::with_members(spec, &[("nodeName", Some(node.as_bytes()))]);
    let text = raw::with_members(&text, &[("spec", Some(&spec))]);
    Arc::new(Object::from_parts(text.into(), pod.meta().clone()))
}
