//! Maps object changes to keys.
//!
//! Invariant: a change enqueues the keys that the object matched both before and after it, so controllers also learn of
//! objects that were deleted or no longer match.

use crate::cache::{Caches, IndexKind, Shared};
use crate::collectable::collectable;
use crate::declaration::{Declaration, KeyRule, Link, OnlyIf, Then, Watch};
use crate::names;
use crate::paths::{self, Paths};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Delta, WorkQueue};
use std::cell::OnceCell;
use std::sync::Arc;

/// The unit of a controller's work: an object of its primary resource, an object of `resource` for a controller over
/// all resources, or just a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    /// Boxed, because few keys have one, and a queue can hold several copies of a key for each node.
    pub(crate) resource: Option<Box<Gvr>>,
    pub(crate) namespace: Box<str>,
    pub(crate) name: Box<str>,
}

impl Key {
    fn new(namespace: &str, name: &str) -> Self {
        Self { resource: None, namespace: namespace.into(), name: name.into() }
    }

    pub(crate) fn named(name: &str) -> Self {
        Self::new("", name)
    }

    /// Returns `namespace/name`, or only the name.
    pub(crate) fn path(&self) -> String {
        Self::new(&self.namespace, &self.name).to_string()
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(resource) = &self.resource {
            write!(f, "{resource} ")?;
        }
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.name)
    }
}

/// One change, as seen by the rules of one watch.
struct Change<'c> {
    delta: &'c Delta,
    /// The parsed [`Watch::changed`].
    changed: Option<&'c Paths>,
    counts: OnceCell<bool>,
}

impl Change<'_> {
    /// Whether any declared field changed. This reads both versions, and most changes produce no key anyway, so it is
    /// evaluated last and only once.
    fn counts(&self) -> bool {
        *self.counts.get_or_init(|| match (self.changed, &self.delta.old, &self.delta.new) {
            (Some(paths), Some(old), Some(new)) if old.uid() == new.uid() => paths.differ(old, new),
            _ => true,
        })
    }
}

/// Maps the changes of one watched resource to keys.
pub(crate) struct Mapper {
    watched: Gvr,
    rules: Vec<KeyRule>,
    changed: Option<Paths>,
    namespace: String,
    primary: Option<Arc<Shared>>,
    /// The caches of the intermediate objects of two-step rules.
    between: Vec<Arc<Shared>>,
    caches: Arc<Caches>,
    queue: WorkQueue<Key>,
}

impl Mapper {
    /// Prepares a watch: starts the informers and indexes that its rules look things up in.
    pub(crate) fn new(
        declaration: &Declaration,
        watch: &Watch,
        watched: Gvr,
        caches: &Arc<Caches>,
        queue: &WorkQueue<Key>,
    ) -> Self {
        let primary = declaration.primary.as_ref().map(|p| caches.resource(&p.gvr()));
        let mut between = Vec::new();
        for rule in &watch.keys {
            between.extend(rule.link().map(|link| caches.resource(&link.gvr())));
            match (rule, &primary) {
                (KeyRule::Selectors { .. }, Some(primary)) => primary.ensure_index(&IndexKind::Namespace),
                (KeyRule::References { path, namespaced, then, .. }, Some(primary)) => {
                    let naming =
                        then.as_ref().map_or_else(|| primary.clone(), |link| caches.resource(&link.gvr()));
                    naming.ensure_index(&IndexKind::field(path, *namespaced));
                }
                (KeyRule::Primaries { path, .. }, Some(primary)) if !path.is_empty() => {
                    primary.ensure_index(&IndexKind::field(path, false));
                }
                (KeyRule::Controller { then: Some(then), .. }, _) => {
                    let shared = caches.resource(&Gvr::from_api_version(&then.api_version, &then.resource));
                    shared.track_deleted();
                    between.push(shared);
                }
                (KeyRule::Ownership {}, _) => caches.resource(&watched).ensure_index(&IndexKind::Owners),
                _ => {}
            }
        }
        let changed = (!watch.changed.is_empty()).then(|| Paths::new(&watch.changed));
        Self {
            watched,
            rules: watch.keys.clone(),
            changed,
            namespace: watch.namespace.clone(),
            primary,
            between,
            caches: caches.clone(),
            queue: queue.clone(),
        }
    }

    /// Queues the keys of one change.
    pub(crate) fn change(&self, delta: &Delta) {
        if !self.namespace.is_empty() && delta.latest().is_some_and(|o| o.namespace() != self.namespace) {
            return;
        }
        let change = Change { delta, changed: self.changed.as_ref(), counts: OnceCell::new() };
        for rule in &self.rules {
            self.apply(rule, &change);
        }
    }

    fn apply(&self, rule: &KeyRule, change: &Change<'_>) {
        let delta = change.delta;
        let Some(latest) = delta.latest() else { return };
        let states = || delta.old.iter().chain(&delta.new);
        match rule {
            KeyRule::Own { having } => {
                if (having.is_empty() || states().any(|o| paths::has_any(o, having))) && change.counts() {
                    self.queue.add(Key::new(latest.namespace(), latest.name()));
                }
            }
            KeyRule::Controller { group, kind, then, only_if } => {
                for key in states().filter_map(|o| self.controller(o, group, kind, then.as_ref())) {
                    if change.counts() && only_if.as_ref().is_none_or(|only| self.primary_meets(&key, only)) {
                        self.queue.add(key);
                    }
                }
            }
            KeyRule::Selectors { path, orphans_only } => {
                let Some(primary) = &self.primary else { return };
                let wanted: Vec<_> =
                    states().filter(|o| !orphans_only || o.controller_ref().is_none()).collect();
                let namespace = latest.namespace();
                if wanted.is_empty()
                    || primary.count(&IndexKind::Namespace, namespace) == 0
                    || !change.counts()
                {
                    return;
                }
                for candidate in primary.by_index(&IndexKind::Namespace, namespace) {
                    let selector = primary.selector(&candidate, path);
                    if wanted.iter().any(|o| selector.matches(&o.meta().labels)) {
                        self.queue.add(Key::new(candidate.namespace(), candidate.name()));
                    }
                }
            }
            KeyRule::Namespace { when_deleting, name } => {
                if !name.is_empty() && name != latest.name() {
                    return;
                }
                let namespace =
                    if latest.namespace().is_empty() { latest.name() } else { latest.namespace() };
                let deleting = || {
                    let primary = self.primary.as_ref().and_then(|p| p.cache.get("", namespace));
                    primary.is_some_and(|o| o.is_being_deleted())
                };
                if (!when_deleting || deleting()) && change.counts() {
                    self.queue.add(Key::named(namespace));
                }
            }
            KeyRule::Label { key } => {
                for name in states().filter_map(|o| o.label(key)) {
                    if change.counts() {
                        self.queue.add(Key::new(latest.namespace(), name));
                    }
                }
            }
            KeyRule::SameName { cluster } => {
                if change.counts() {
                    let namespace = if *cluster { "" } else { latest.namespace() };
                    self.queue.add(Key::new(namespace, latest.name()));
                }
            }
            KeyRule::References { path, of, namespaced, then } => {
                let naming = then.as_ref().map_or(self.primary.as_ref(), |link| self.between(link));
                let Some(naming) = naming.filter(|naming| !naming.cache.is_empty() && change.counts()) else {
                    return;
                };
                for object in naming.referencing(path, *namespaced, states().flat_map(|o| names::at(o, of))) {
                    for key in names::at(&object, then.as_ref().map_or("", |link| &link.path)) {
                        self.queue.add(Key::new(&key.namespace, &key.name));
                    }
                }
            }
            KeyRule::Field { path, cluster, then } => {
                let mut named: Vec<_> = states().flat_map(|o| names::at(o, path)).collect();
                if named.is_empty() || !change.counts() {
                    return;
                }
                if let Some(link) = then {
                    let objects = named.iter().filter_map(|name| self.between(link)?.named(name));
                    named = objects.flat_map(|o| names::at(&o, &link.path)).collect();
                }
                for key in named {
                    self.queue.add(Key::new(if *cluster { "" } else { &key.namespace }, &key.name));
                }
            }
            KeyRule::Primaries { path, values, when } => {
                if when.as_ref().is_some_and(|when| !states().any(|o| paths::text(o, &when.path) == when.is))
                {
                    return;
                }
                let Some(primary) = self.primary.as_ref().filter(|_| change.counts()) else { return };
                let objects = if path.is_empty() {
                    primary.cache.list()
                } else {
                    values.iter().flat_map(|v| primary.by_index(&IndexKind::field(path, false), v)).collect()
                };
                for object in objects {
                    self.queue.add(Key::new(object.namespace(), object.name()));
                }
            }
            KeyRule::Fixed { name, path, values } => {
                let holds = |o: &Arc<Object>| values.contains(&paths::text(o, path));
                if change.counts() && (path.is_empty() || states().any(holds)) {
                    self.queue.add(Key::named(name));
                }
            }
            KeyRule::Ownership {} => {
                if change.counts() {
                    self.ownership(delta);
                }
            }
        }
    }

    fn between(&self, link: &Link) -> Option<&Arc<Shared>> {
        let gvr = link.gvr();
        self.between.iter().find(|shared| shared.gvr == gvr)
    }

    /// Returns the key of an object's controller owner, or with `then` of that owner's controller.
    fn controller(&self, object: &Object, group: &str, kind: &str, then: Option<&Then>) -> Option<Key> {
        let owner = object.controller_ref()?;
        let (owner_group, _) = orlop_apimachinery::gvk::split_api_version(&owner.api_version);
        if *owner.kind != *kind || owner_group != group {
            return None;
        }
        let Some(then) = then else { return Some(Key::new(object.namespace(), &owner.name)) };
        let gvr = Gvr::from_api_version(&then.api_version, &then.resource);
        let between = self.between.iter().find(|s| s.gvr == gvr)?;
        let owner = match between.cache.get(object.namespace(), &owner.name) {
            Some(between) => between.controller_ref().cloned(),
            None => between.controller_of_deleted(&owner.uid),
        };
        let owner = owner.filter(|owner| *owner.kind == *then.kind)?;
        Some(Key::new(object.namespace(), &owner.name))
    }

    fn primary_meets(&self, key: &Key, only: &OnlyIf) -> bool {
        let object = self.primary.as_ref().and_then(|primary| primary.cache.get(&key.namespace, &key.name));
        object.is_some_and(|object| paths::text(&object, &only.path) == only.is)
    }

    /// Like upstream's graph builder, enqueues objects with a missing owner, dependents of deleted objects, objects
    /// being deleted with a garbage collector finalizer, and owners that wait for a dependent.
    fn ownership(&self, delta: &Delta) {
        if let Some(new) = &delta.new {
            let meta = new.meta();
            let collects = |f: &str| f == "foregroundDeletion" || f == "orphan";
            let finalizing = new.is_being_deleted() && meta.finalizers.iter().any(|f| collects(f));
            let absent = || {
                meta.owner_references
                    .iter()
                    .any(|owner| self.caches.cached_owner(owner, new.namespace()).is_none())
            };
            if finalizing || absent() {
                self.queue.add(key_of(&self.watched, new));
            }
            // Its dependents must first be deleted or orphaned.
            let began = !delta.old.as_ref().is_some_and(|o| o.is_being_deleted());
            if finalizing && began {
                self.dependents(new);
            }
        } else if let Some(old) = &delta.old
            && self.dependents(old)
        {
            self.caches.owner_deleted(&self.watched, old.uid());
        }
        for object in delta.old.iter().chain(&delta.new) {
            for owner in &object.meta().owner_references {
                let Some(found) = self.caches.cached_owner(owner, object.namespace()) else { continue };
                if found.is_being_deleted()
                    && found.meta().finalizers.iter().any(|f| **f == *"foregroundDeletion")
                    && let Some((gvr, _)) = self.caches.locate(owner, object.namespace())
                {
                    self.queue.add(key_of(&gvr, &found));
                    // The owner's foreground deletion may have begun after this dependent was reconciled.
                    if let Some(new) = &delta.new {
                        self.queue.add(key_of(&self.watched, new));
                    }
                }
            }
        }
    }

    /// Enqueues the owner's dependents and returns whether there are any.
    fn dependents(&self, owner: &Object) -> bool {
        let mut any = false;
        for resource in collectable(&self.caches.served()) {
            let Some(shared) = self.caches.existing(&resource.gvr) else { continue };
            for dependent in shared.by_index(&IndexKind::Owners, owner.uid()) {
                self.queue.add(key_of(&resource.gvr, &dependent));
                any = true;
            }
        }
        any
    }
}

pub(crate) fn key_of(gvr: &Gvr, object: &Object) -> Key {
    Key {
        resource: Some(Box::new(gvr.clone())),
        namespace: object.namespace().into(),
        name: object.name().into(),
    }
}
