//! The objects that plugins watch. Plugins with the same watch share one copy, and each reads a change log at its own
//! pace.

use crate::framework::{ObjectChange, Watch};
use crate::projection::Projection;
use orlop_apimachinery::Object;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// The minimum number of log entries to keep. Twice the number of objects is kept if that is more.
const MIN_RETAINED: usize = 1024;

/// Namespace and name.
type Key = (Arc<str>, Arc<str>);

/// A watch and its user. Plugins with equal keys share one informer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WatchKey {
    /// The user that reads; empty for the scheduler's own.
    pub user: Arc<str>,
    /// `v1`, `storage.k8s.io/v1`
    pub api_version: String,
    /// The plural resource name.
    pub resource: String,
    /// The namespace, or empty for all.
    pub namespace: String,
    /// The label selector, or empty for all objects.
    pub label_selector: String,
}

impl WatchKey {
    /// Creates the key for a watch of a plugin that runs as `user`.
    #[must_use]
    pub fn new(user: &Arc<str>, watch: &Watch) -> Self {
        Self {
            user: user.clone(),
            api_version: watch.api_version.clone(),
            resource: watch.resource.clone(),
            namespace: watch.namespace.clone(),
            label_selector: watch.label_selector.clone(),
        }
    }
}

#[derive(Debug, Default)]
struct Feed {
    objects: BTreeMap<Key, Arc<Object>>,
    log: VecDeque<Key>,
    /// Position of the first entry of `log`.
    base: u64,
}

impl Feed {
    fn head(&self) -> u64 {
        self.base + self.log.len() as u64
    }
}

/// All watched objects.
#[derive(Debug, Default)]
pub struct WatchedObjects {
    feeds: HashMap<WatchKey, Feed>,
    version: u64,
}

impl WatchedObjects {
    /// Records that an object was added, updated or deleted. Plugins receive it before their next call.
    pub fn change(&mut self, watch: &WatchKey, namespace: &str, name: &str, object: Option<Arc<Object>>) {
        if !self.feeds.contains_key(watch) {
            // Continue the positions, so that an old cursor is not valid in the new log.
            let base = self.version + 1;
            self.feeds.insert(watch.clone(), Feed { base, ..Feed::default() });
        }
        let Some(feed) = self.feeds.get_mut(watch) else { return };
        let key: Key = (namespace.into(), name.into());
        match object {
            Some(object) => _ = feed.objects.insert(key.clone(), object),
            None => _ = feed.objects.remove(&key),
        }
        feed.log.push_back(key);
        let kept = MIN_RETAINED.max(2 * feed.objects.len());
        if feed.log.len() > 2 * kept {
            feed.log.drain(..kept);
            feed.base += kept as u64;
        }
        self.version += 1;
    }

    /// Forgets the objects of a watch.
    pub fn forget(&mut self, watch: &WatchKey) {
        self.feeds.remove(watch);
        self.version += 1;
    }

    /// Drops all other watches. A watch that is added again starts empty.
    pub fn retain(&mut self, watched: &BTreeSet<WatchKey>) {
        self.feeds.retain(|key, _| watched.contains(key));
        self.version += 1;
    }
}

/// The watched objects that one plugin has received.
#[derive(Debug, Default)]
pub(crate) struct SyncState {
    watches: Vec<(WatchKey, Option<Projection>)>,
    /// The position in each log, or `None` if nothing was sent yet.
    cursors: Option<Vec<u64>>,
    version: u64,
    /// A hash of each object as sent, so that changes to undeclared fields are skipped.
    hashes: HashMap<(u32, Key), u64>,
}

/// Changes to send to a plugin.
pub(crate) struct PendingChanges {
    pub(crate) full: bool,
    pub(crate) changes: Vec<ObjectChange>,
}

impl SyncState {
    pub(crate) fn new(user: &Arc<str>, watches: &[Watch]) -> Self {
        let watch = |w: &Watch| {
            let fields = w.fields.iter().map(String::as_str);
            let always = ["metadata.namespace", "metadata.name"];
            let projection = (!w.fields.is_empty()).then(|| Projection::new(fields.chain(always)));
            (WatchKey::new(user, w), projection)
        };
        Self { watches: watches.iter().map(watch).collect(), ..Self::default() }
    }

    /// Returns the watches.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &WatchKey> {
        self.watches.iter().map(|(key, _)| key)
    }

    /// Resets the state after the plugin lost its objects.
    pub(crate) fn clear(&mut self) {
        self.cursors = None;
        self.hashes.clear();
    }

    /// Returns the changes that the plugin has not received, and marks them as sent.
    pub(crate) fn news(&mut self, objects: &WatchedObjects) -> Option<PendingChanges> {
        if self.watches.is_empty() || (self.cursors.is_some() && self.version == objects.version) {
            return None;
        }
        self.version = objects.version;
        let changed = self.changed(objects);
        let full = changed.is_none();
        if full {
            self.hashes.clear();
        }
        let mut changes = Vec::new();
        for (at, keys) in changed.unwrap_or_else(|| self.all(objects)) {
            let Some((watch, projection)) = self.watches.get(at as usize) else { continue };
            let feed = objects.feeds.get(watch);
            for key in keys {
                let object = feed.and_then(|f| f.objects.get(&key));
                let json = object.map_or_else(Vec::new, |o| match projection {
                    Some(projection) => projection.text(&if projection.touches("metadata.managedFields") {
                        o.to_value()
                    } else {
                        o.to_unmanaged_value()
                    }),
                    None => o.bytes().to_vec(),
                });
                let mut hasher = DefaultHasher::new();
                json.hash(&mut hasher);
                let hash = hasher.finish();
                let (namespace, name) = key.clone();
                let known = if json.is_empty() {
                    self.hashes.remove(&(at, key)).is_none()
                } else {
                    self.hashes.insert((at, key), hash) == Some(hash)
                };
                if !known {
                    changes.push(ObjectChange { watch: at, namespace, name, object: json.into() });
                }
            }
        }
        let head = |(key, _): &(WatchKey, _)| objects.feeds.get(key).map_or(0, Feed::head);
        self.cursors = Some(self.watches.iter().map(head).collect());
        (full || !changes.is_empty()).then_some(PendingChanges { full, changes })
    }

    /// Returns the changed keys by watch, or `None` if a full resync is needed.
    fn changed(&self, objects: &WatchedObjects) -> Option<Vec<(u32, BTreeSet<Key>)>> {
        let cursors = self.cursors.as_ref()?;
        let mut changed = Vec::new();
        for (((key, _), cursor), at) in self.watches.iter().zip(cursors).zip(0_u32..) {
            let Some(feed) = objects.feeds.get(key) else {
                // The feed was removed after the plugin received objects from it, so those are gone.
                if *cursor != 0 {
                    return None;
                }
                continue;
            };
            let skip = usize::try_from(cursor.checked_sub(feed.base)?).ok()?;
            if skip > feed.log.len() {
                return None;
            }
            changed.push((at, feed.log.range(skip..).cloned().collect()));
        }
        Some(changed)
    }

    fn all(&self, objects: &WatchedObjects) -> Vec<(u32, BTreeSet<Key>)> {
        let keys = |key| objects.feeds.get(key).map(|f| f.objects.keys().cloned().collect());
        let all = self.watches.iter().zip(0_u32..);
        all.map(|((key, _), at)| (at, keys(key).unwrap_or_default())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn claim(name: &str, size: &str, status: &str) -> Arc<Object> {
        let value = json!({
            "metadata": {"namespace": "shop", "name": name, "uid": name, "resourceVersion": "1"},
            "spec": {"size": size}, "status": {"phase": status},
        });
        Arc::new(Object::from_value(&value).unwrap())
    }

    fn watch() -> (WatchKey, SyncState) {
        let watch = Watch {
            api_version: "v1".to_owned(),
            resource: "claims".to_owned(),
            namespace: String::new(),
            label_selector: String::new(),
            fields: vec!["spec.size".to_owned()],
        };
        let user: Arc<str> = "".into();
        (WatchKey::new(&user, &watch), SyncState::new(&user, &[watch]))
    }

    fn told(news: Option<PendingChanges>) -> Option<(bool, Vec<(String, Value)>)> {
        news.map(|news| {
            let change = |c: &ObjectChange| {
                (c.name.to_string(), serde_json::from_slice(&c.object).unwrap_or(Value::Null))
            };
            (news.full, news.changes.iter().map(change).collect())
        })
    }

    #[test]
    fn a_plugin_receives_only_the_declared_fields() {
        let (key, mut plugin) = watch();
        let mut objects = WatchedObjects::default();
        assert_eq!(told(plugin.news(&objects)), Some((true, vec![])));
        assert_eq!(told(plugin.news(&objects)), None);

        objects.change(&key, "shop", "a", Some(claim("a", "1", "Pending")));
        let a = |size: &str| {
            ("a".to_owned(), json!({"metadata": {"namespace": "shop", "name": "a"}, "spec": {"size": size}}))
        };
        let (_, changes) = told(plugin.news(&objects)).unwrap();
        assert_eq!(changes, [a("1")]);
        // The status was not declared.
        objects.change(&key, "shop", "a", Some(claim("a", "1", "Bound")));
        assert_eq!(told(plugin.news(&objects)), None);
        objects.change(&key, "shop", "a", Some(claim("a", "2", "Bound")));
        assert_eq!(told(plugin.news(&objects)), Some((false, vec![a("2")])));
        objects.change(&key, "shop", "a", None);
        objects.change(&key, "shop", "never", None);
        assert_eq!(told(plugin.news(&objects)), Some((false, vec![("a".to_owned(), Value::Null)])));
    }

    #[test]
    fn a_plugin_that_fell_behind_or_started_again_gets_everything() {
        let (key, mut plugin) = watch();
        let mut objects = WatchedObjects::default();
        objects.change(&key, "shop", "a", Some(claim("a", "1", "")));
        assert!(plugin.news(&objects).unwrap().full);
        for i in 0..5 * MIN_RETAINED {
            objects.change(&key, "shop", "a", Some(claim("a", &i.to_string(), "")));
        }
        let news = plugin.news(&objects).unwrap();
        assert_eq!((news.full, news.changes.len()), (true, 1));
        plugin.clear();
        assert!(plugin.news(&objects).unwrap().full);
        // The watch was dropped for a while.
        objects.retain(&BTreeSet::new());
        assert_eq!(told(plugin.news(&objects)), Some((true, vec![])));
        objects.change(&key, "shop", "b", Some(claim("b", "1", "")));
        let (_, changes) = told(plugin.news(&objects)).unwrap();
        assert_eq!(changes.len(), 1);
        // The watch began again, and `b` is gone.
        objects.forget(&key);
        objects.change(&key, "shop", "c", Some(claim("c", "1", "")));
        let (full, changes) = told(plugin.news(&objects)).unwrap();
        assert_eq!((full, changes.len(), changes[0].0.as_str()), (true, 1, "c"));
    }
}
