//! The objects that plugins watch. Plugins with the same watch share one copy, and each reads a change log at its own
//! pace.

mod placements;

pub(crate) use placements::PlacementChange;

use crate::framework::{ObjectChange, Watch};
use crate::isolation::{Input, Isolation, Kind, Owner, Screened, Subject};
use crate::projection::Projection;
use orlop_apimachinery::json::{items, text};
use orlop_apimachinery::{Object, raw};
use placements::Placements;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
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

    /// Returns who is charged for an object. The operator's objects have no owner and are never isolated, because they
    /// may hold the plugin's policy.
    fn owner(&self, object: &Object) -> Option<Owner> {
        if self.resource == "resourceslices" {
            return Some(Owner::Node(raw::string(&object.written("spec.nodeName")?)?.into()));
        }
        self.is_tenant(object.namespace()).then(|| Owner::Namespace(object.namespace().into()))
    }

    pub(crate) fn is_of_pods(&self) -> bool {
        self.api_version == "v1" && self.resource == "pods"
    }

    /// Whether its objects in this namespace are not the operator's.
    pub(crate) fn is_tenant(&self, namespace: &str) -> bool {
        self.namespace.is_empty() && !matches!(namespace, "" | "kube-system")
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
    /// For each watch of pods.
    placements: BTreeMap<WatchKey, Placements>,
    version: u64,
}

impl WatchedObjects {
    /// Records that an object was added, updated or deleted. Plugins receive it before their next call.
    pub fn change(&mut self, watch: &WatchKey, namespace: &str, name: &str, object: Option<Arc<Object>>) {
        let key: Key = (namespace.into(), name.into());
        let object = match self.placements.get_mut(watch) {
            Some(placements) => placements.deliver(&key, object),
            None => object,
        };
        self.show(watch, key, object);
    }

    /// Whether a plugin watches pods.
    pub(crate) fn has_pod_watch(&self) -> bool {
        !self.placements.is_empty()
    }

    /// Shows a change of a pod's placement in all watches of pods.
    pub(crate) fn place(&mut self, pod: &Arc<Object>, change: PlacementChange<'_>) {
        if !self.has_pod_watch() {
            return;
        }

        let key: Key = (pod.namespace().into(), pod.name().into());
        let mut changed = Vec::new();
        for (watch, placements) in self.placements.iter_mut().filter(|(_, it)| it.concerns(&key, change)) {
            let shown = self.feeds.get(watch).and_then(|feed| feed.objects.get(&key));
            let object = placements.place(&key, pod, change, shown);
            if shown.map(Arc::as_ptr) != object.as_ref().map(Arc::as_ptr) {
                changed.push((watch.clone(), object));
            }
        }

        for (watch, object) in changed {
            self.show(&watch, key.clone(), object);
        }
    }

    /// Records whether the API server lets a watch's user read its objects. Only then does it show placements.
    pub(crate) fn set_permitted(&mut self, watch: &WatchKey, is_permitted: bool) {
        let Some(placements) = self.placements_of(watch) else { return };
        for (key, object) in placements.set_permitted(is_permitted) {
            self.show(watch, key, object);
        }
    }

    fn placements_of(&mut self, watch: &WatchKey) -> Option<&mut Placements> {
        let new = Placements::of(watch)?;
        Some(self.placements.entry(watch.clone()).or_insert(new))
    }

    fn show(&mut self, watch: &WatchKey, key: Key, object: Option<Arc<Object>>) {
        if !self.feeds.contains_key(watch) {
            // Continue the positions, so that an old cursor is not valid in the new log.
            let base = self.version + 1;
            self.feeds.insert(watch.clone(), Feed { base, ..Feed::default() });
        }
        let Some(feed) = self.feeds.get_mut(watch) else { return };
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
        if let Some(placements) = self.placements.get_mut(watch) {
            placements.restart();
        }
        self.feeds.remove(watch);
        self.version += 1;
    }

    /// Drops all other watches. A watch that is added again starts empty.
    pub fn retain(&mut self, watched: &BTreeSet<WatchKey>) {
        self.feeds.retain(|key, _| watched.contains(key));
        self.placements.retain(|key, _| watched.contains(key));
        for watch in watched {
            self.placements_of(watch);
        }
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
    seen: HashMap<(u32, Key), Seen>,
    isolated: BTreeSet<(u32, Key)>,
}

/// The declared fields of an object. Changes to its other fields are skipped.
#[derive(Debug)]
struct Seen {
    hash: u64,
    bytes: usize,
    /// Whether the plugin has the object in any form.
    is_sent: bool,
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
        self.seen.clear();
        self.isolated.clear();
    }

    /// Returns the changes that the plugin has not received, and marks them as sent.
    pub(crate) fn news(
        &mut self,
        objects: &WatchedObjects,
        isolation: &mut Isolation,
    ) -> Option<PendingChanges> {
        if self.watches.is_empty() || (self.cursors.is_some() && self.version == objects.version) {
            return None;
        }
        self.version = objects.version;
        let changed = self.changed(objects);
        let full = changed.is_none();
        if full {
            self.clear();
        }
        let mut changes = Vec::new();
        for (at, keys) in changed.unwrap_or_else(|| self.all(objects)) {
            let feed = self.watches.get(at as usize).and_then(|(watch, _)| objects.feeds.get(watch));
            for key in keys {
                let json = match feed.and_then(|feed| feed.objects.get(&key)) {
                    Some(object) => self.update(at, &key, object, isolation),
                    None => self.remove(at, &key),
                };
                let (namespace, name) = key;
                changes.extend(json.map(|json| ObjectChange {
                    watch: at,
                    namespace,
                    name,
                    object: json.into(),
                }));
            }
        }
        let head = |(key, _): &(WatchKey, _)| objects.feeds.get(key).map_or(0, Feed::head);
        self.cursors = Some(self.watches.iter().map(head).collect());
        (full || !changes.is_empty()).then_some(PendingChanges { full, changes })
    }

    /// Returns what to send for an object that exists, if anything. Empty JSON deletes the object.
    fn update(
        &mut self,
        at: u32,
        key: &Key,
        object: &Arc<Object>,
        isolation: &mut Isolation,
    ) -> Option<Vec<u8>> {
        let (watch, projection) = self.watches.get(at as usize)?;
        let whole = object.bytes();
        let mut json = projection.as_ref().map_or_else(|| whole.to_vec(), |fields| fields.narrow(&whole));
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((at, &json));
        let bytes = json.len();
        let key = (at, key.clone());
        if self.seen.get(&key).is_some_and(|seen| seen.hash == hash) {
            return None;
        }

        self.isolated.remove(&key);
        if !isolation.ignores(&json)
            && let Some(owner) = watch.owner(object)
        {
            let input = Input { owner, id: hash, bytes };
            let subject = Subject::Object(object.clone());
            if let Screened::Isolated(reduced) =
                isolation.screen(&input, Kind::of(&watch.api_version, &watch.resource), &json, subject)
            {
                json = reduced.unwrap_or_default();
                self.isolated.insert(key.clone());
            }
        }

        let is_sent = !json.is_empty();
        let before = self.seen.insert(key, Seen { hash, bytes, is_sent });
        (is_sent || before.is_some_and(|seen| seen.is_sent)).then_some(json)
    }

    /// Like [`Self::update`], for a deleted object.
    fn remove(&mut self, at: u32, key: &Key) -> Option<Vec<u8>> {
        let key = (at, key.clone());
        self.isolated.remove(&key);
        self.seen.remove(&key)?.is_sent.then(Vec::new)
    }

    /// Returns the objects that can be isolated, in no order.
    pub(crate) fn inputs(&self, objects: &WatchedObjects) -> impl Iterator<Item = Input> {
        self.seen.iter().filter_map(|((at, key), seen)| {
            let (watch, _) = self.watches.get(*at as usize)?;
            let owner = watch.owner(objects.feeds.get(watch)?.objects.get(key)?)?;
            Some(Input { owner, id: seen.hash, bytes: seen.bytes })
        })
    }

    /// Names an isolated object that a pod may depend on: one of its claims, or any other object of its namespace.
    pub(crate) fn isolated_dependency(&self, pod: &Value) -> Option<String> {
        let namespace: Arc<str> = pod["metadata"]["namespace"].as_str()?.into();
        self.watches.iter().zip(0_u32..).find_map(|((watch, _), at)| {
            let key = |name: &str| (at, (namespace.clone(), Arc::<str>::from(name)));
            let claimed = |field: &str| {
                items(&pod["computed"][field]).find_map(|claim| self.isolated.get(&key(text(&claim["name"]))))
            };
            let (_, (_, name)) = match Kind::of(&watch.api_version, &watch.resource) {
                Kind::ResourceClaim => claimed("resourceClaims")?,
                Kind::VolumeClaim => claimed("requestedClaims")?,
                _ => self
                    .isolated
                    .range(key("")..)
                    .next()
                    .filter(|(of, key)| *of == at && key.0 == namespace)?,
            };
            Some(format!("{}/{name}", watch.resource))
        })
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
    use serde_json::json;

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
        assert_eq!(told(plugin.news(&objects, &mut Isolation::default())), Some((true, vec![])));
        assert_eq!(told(plugin.news(&objects, &mut Isolation::default())), None);

        objects.change(&key, "shop", "a", Some(claim("a", "1", "Pending")));
        let a = |size: &str| {
            ("a".to_owned(), json!({"metadata": {"namespace": "shop", "name": "a"}, "spec": {"size": size}}))
        };
        let (_, changes) = told(plugin.news(&objects, &mut Isolation::default())).unwrap();
        assert_eq!(changes, [a("1")]);
        // The status was not declared.
        objects.change(&key, "shop", "a", Some(claim("a", "1", "Bound")));
        assert_eq!(told(plugin.news(&objects, &mut Isolation::default())), None);
        objects.change(&key, "shop", "a", Some(claim("a", "2", "Bound")));
        assert_eq!(told(plugin.news(&objects, &mut Isolation::default())), Some((false, vec![a("2")])));
        objects.change(&key, "shop", "a", None);
        objects.change(&key, "shop", "never", None);
        assert_eq!(
            told(plugin.news(&objects, &mut Isolation::default())),
            Some((false, vec![("a".to_owned(), Value::Null)]))
        );
    }

    #[test]
    fn a_plugin_that_fell_behind_or_started_again_gets_everything() {
        let (key, mut plugin) = watch();
        let mut objects = WatchedObjects::default();
        objects.change(&key, "shop", "a", Some(claim("a", "1", "")));
        assert!(plugin.news(&objects, &mut Isolation::default()).unwrap().full);
        for i in 0..5 * MIN_RETAINED {
            objects.change(&key, "shop", "a", Some(claim("a", &i.to_string(), "")));
        }
        let news = plugin.news(&objects, &mut Isolation::default()).unwrap();
        assert_eq!((news.full, news.changes.len()), (true, 1));
        plugin.clear();
        assert!(plugin.news(&objects, &mut Isolation::default()).unwrap().full);
        // The watch was dropped for a while.
        objects.retain(&BTreeSet::new());
        assert_eq!(told(plugin.news(&objects, &mut Isolation::default())), Some((true, vec![])));
        objects.change(&key, "shop", "b", Some(claim("b", "1", "")));
        let (_, changes) = told(plugin.news(&objects, &mut Isolation::default())).unwrap();
        assert_eq!(changes.len(), 1);
        // The watch began again, and `b` is gone.
        objects.forget(&key);
        objects.change(&key, "shop", "c", Some(claim("c", "1", "")));
        let (full, changes) = told(plugin.news(&objects, &mut Isolation::default())).unwrap();
        assert_eq!((full, changes.len(), changes[0].0.as_str()), (true, 1, "c"));
    }
}
