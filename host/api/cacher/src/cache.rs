//! The watch cache: one copy of every object, fed by one watch on the store.
//!
//! Each storage prefix has a cacher, which holds an ordered map of entries, a ring of recent changes, and the watchers.
//! The pump applies the store's batches in revision order. It holds a cacher's lock while it updates the map, the ring
//! and the watchers together, so a watch that is registered under the lock neither misses nor repeats an event.
//!
//! Invariants: [`WatchCache::revision`] is published after every cacher has applied it. A watcher that cannot keep up
//! is closed, never waited for.

mod cacher;
mod drafts;
mod entry;
mod field_values;
mod label_summary;
mod objects;
mod packer;
mod queue;
mod recall;
mod rollback;
mod unreadable;
mod watcher;

use crate::resources::Resources;
use crate::selectors::FieldFilter;
use crate::status;
use crate::storage;
use bytes::Bytes;
pub use cacher::Cacher;
use drafts::Drafts;
pub use drafts::{Announced, Draft, Labels};
use orlop_apimachinery::{Selector, Status};
use orlop_registry::apiextensions::{GROUP, RESOURCE};
use orlop_registry::{Resource, Row, built_in, find};
use orlop_store::{Event, EventKind, Range, RangeResult, Store, StoreError};
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use unreadable::{Unreadable, UnreadableByKey};

pub use entry::Entry;
pub use field_values::FieldValues;
pub use unreadable::UnreadableObjects;
pub use watcher::{Delivery, EventType, Filter, Scope, Subscription};

/// How long a reader waits for the cache to reach a revision.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// All cachers.
pub struct WatchCache {
    cachers: Vec<Arc<Cacher>>,
    by_prefix: HashMap<&'static str, usize>,
    /// The cachers of CRDs, by prefix.
    custom: RwLock<BTreeMap<String, Custom>>,
    /// The served resources.
    pub resources: Resources,
    definitions: Option<Arc<Cacher>>,
    revision: watch::Sender<u64>,
    drafts: Drafts,
    store: Arc<dyn Store>,
    is_policy: fn(&Resource) -> bool,
    unreadable_policy: RwLock<Option<Status>>,
    /// Set when a CRD becomes readable again, because its objects were not cached in the meantime.
    is_incomplete: AtomicBool,
    /// See [`Self::take_lost_revision`].
    lost_revision: AtomicU64,
}

/// An entry and its key.
type Keyed = (Box<str>, Arc<Entry>);

/// The cacher of a CRD.
struct Custom {
    definition: String,
    cacher: Arc<Cacher>,
}

fn all_objects() -> Range {
    let start = Bytes::from_static(storage::ROOT.as_bytes());
    Range { end: storage::prefix_end(&start), start, ..Range::default() }
}

impl WatchCache {
    /// One empty cacher per storage prefix of the table.
    ///
    /// `is_policy` selects the types whose objects can restrict requests. Admission is suspended while such an object is unreadable.
    pub fn new(store: Arc<dyn Store>, is_policy: fn(&Resource) -> bool) -> Self {
        let mut cachers = Vec::new();
        let mut by_prefix = HashMap::new();
        for row in built_in() {
            let Some(prefix) = row.storage() else { continue };
            by_prefix.entry(prefix).or_insert_with(|| {
                cachers.push(Arc::new(Cacher::new(row)));
                cachers.len() - 1
            });
        }
        let (revision, _) = watch::channel(0);
        let mut cache = Self {
            cachers,
            by_prefix,
            custom: RwLock::default(),
            resources: Resources::default(),
            definitions: None,
            revision,
            drafts: Drafts::default(),
            store,
            is_policy,
            unreadable_policy: RwLock::default(),
            is_incomplete: AtomicBool::new(false),
            lost_revision: AtomicU64::new(0),
        };

        cache.definitions = find(GROUP, "v1", RESOURCE).and_then(|row| cache.cacher(row));
        cache
    }

    /// Returns the cacher of a stored resource.
    pub fn cacher(&self, row: &Resource) -> Option<Arc<Cacher>> {
        self.by_storage(row.storage()?)
    }

    /// Returns the cacher of a stored resource, or 404 if the resource is not stored.
    pub fn require(&self, row: &Resource) -> Result<Arc<Cacher>, Status> {
        self.cacher(row).ok_or_else(status::no_such_path)
    }

    /// Reads the current object from the store, bypassing the cache.
    pub async fn read_from_store(
        &self,
        row: &Resource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Entry>>, Status> {
        let Some(prefix) = row.storage() else { return Ok(None) };
        let start = storage::key(prefix, if row.namespaced { namespace } else { "" }, name);
        let found = self
            .store
            .range(Range { start, ..Range::default() })
            .await
            .map_err(|e| status::from_store(&e))?;
        match found.kvs.first() {
            None => Ok(None),
            Some(kv) => {
                let entry =
                    Entry::decode(&kv.value, kv.mod_revision).map_err(|e| status::from_storage(&e))?;
                Ok(Some(Arc::new(entry)))
            }
        }
    }

    /// Subscribes to all future changes of one type.
    pub fn changes(&self, row: &Row) -> Option<Subscription> {
        let everything =
            Filter { scope: Scope::All, labels: Selector::everything(), fields: FieldFilter::default() };
        Some(self.cacher(row)?.watch_now(everything).1)
    }

    fn by_storage(&self, prefix: &str) -> Option<Arc<Cacher>> {
        match self.by_prefix.get(prefix) {
            Some(at) => self.cachers.get(*at).cloned(),
            None => self.custom.read().get(prefix).map(|c| c.cacher.clone()),
        }
    }

    /// All cachers.
    pub fn cachers(&self) -> Vec<Arc<Cacher>> {
        let custom = self.custom.read();
        self.cachers.iter().cloned().chain(custom.values().map(|c| c.cacher.clone())).collect()
    }

    /// Serves a CRD's resources from `revision` on. Its objects can only be written later, so a new cacher misses none.
    fn define(&self, name: &str, definition: Option<&Entry>, revision: u64) {
        let definition =
            definition.map(|d| self.resources.read(name, &d.object().to_value())).unwrap_or_default();
        let wanted = definition.storage.as_ref();
        let mut custom = self.custom.write();
        let old = custom
            .iter()
            .find(|(_, c)| c.definition == name)
            .map(|(prefix, c)| (prefix.clone(), c.cacher.clone()));
        let same = match (&old, wanted) {
            (Some((_, cacher)), Some(row)) => cacher.row().is(row),
            (None, None) => true,
            _ => false,
        };
        if !same {
            if let Some((prefix, _)) = &old {
                custom.remove(prefix);
            }
            if let Some((prefix, row)) = wanted.and_then(|row| Some((row.storage()?, row))) {
                let cacher = Arc::new(Cacher::new(row));
                let before = old.as_ref().map(|(_, cacher)| cacher.renewed()).unwrap_or_default();
                let unreadable = old.as_ref().map(|(_, cacher)| cacher.with_unreadable(Clone::clone));
                cacher.reset(before, unreadable.unwrap_or_default(), revision);
                custom.insert(prefix.to_owned(), Custom { definition: name.to_owned(), cacher });
            }
        }
        drop(custom);
        self.resources.publish(name, definition);
        // Watchers must reconnect, so that they use the new definition.
        if let Some((_, cacher)) = old.filter(|_| !same) {
            cacher.close();
        }
    }

    /// The latest revision that has been applied.
    pub fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    /// Waits until `revision` has been applied. Returns `false` after three seconds. Cancel-safe.
    pub async fn wait_for(&self, revision: u64) -> bool {
        if self.revision() >= revision {
            return true;
        }
        let mut seen = self.revision.subscribe();
        self.store.request_progress();
        let wait = seen.wait_for(|r| *r >= revision);
        matches!(tokio::time::timeout(WAIT_TIMEOUT, wait).await, Ok(Ok(_)))
    }

    /// Waits for everything that was acknowledged before the call. Cancel-safe.
    pub async fn wait_current(&self) -> Result<u64, StoreError> {
        let revision = self.store.read_index().await?;
        if self.wait_for(revision).await { Ok(revision) } else { Err(StoreError::Unavailable) }
    }

    /// Loads the current state, and fails if an encryption key is missing. Returns the revision from which to pump.
    pub async fn load(&self) -> Result<u64, StoreError> {
        Ok(self.replace(self.store.range(all_objects()).await?))
    }

    fn replace(&self, all: RangeResult) -> u64 {
        self.is_incomplete.store(false, Ordering::Relaxed);
        self.load_definitions(&all.kvs, all.revision);
        let mut unreadable: HashMap<*const Cacher, UnreadableByKey> = HashMap::new();
        let mut loads: HashMap<*const Cacher, Vec<Keyed>> = HashMap::new();
        // Each value is dropped as its entry is created, to avoid holding all objects twice.
        for kv in all.kvs {
            let Some((cacher, key)) = self.locate(&kv.key) else { continue };
            match Entry::decode(&kv.value, kv.mod_revision) {
                Ok(entry) => {
                    let (loaded, entry) = (loads.entry(Arc::as_ptr(&cacher)).or_default(), Arc::new(entry));
                    let threshold = cacher::compression_threshold(cacher.row());
                    if loaded.len() == threshold {
                        cacher.pack(loaded.iter().map(|(_, entry)| entry));
                    }
                    if loaded.len() >= threshold {
                        cacher.pack([&entry]);
                    }
                    loaded.push((key.into(), entry));
                }
                Err(error) => {
                    tracing::error!(key = %String::from_utf8_lossy(&kv.key), %error, "cannot read a stored object");
                    let found = Unreadable::new(kv.mod_revision, error);
                    self.suspend_admission(&cacher, key, &found);
                    unreadable.entry(Arc::as_ptr(&cacher)).or_default().insert(key.into(), found);
                }
            }
        }
        for cacher in self.cachers() {
            let id = Arc::as_ptr(&cacher);
            let (loaded, unreadable) = (loads.remove(&id), unreadable.remove(&id));
            cacher.reset(loaded.unwrap_or_default(), unreadable.unwrap_or_default(), all.revision);
        }
        self.review_policies();
        self.revision.send_replace(all.revision);
        all.revision
    }

    /// Defines the types of the stored CRDs, and removes all other custom types.
    fn load_definitions(&self, kvs: &[orlop_store::KeyValue], revision: u64) {
        let mut there = BTreeSet::new();
        for kv in kvs {
            let Some((_, key)) = self.locate(&kv.key).filter(|(cacher, _)| self.defines(cacher)) else {
                continue;
            };
            if let Ok(entry) = Entry::decode(&kv.value, kv.mod_revision) {
                self.define(key, Some(&entry), revision);
                there.insert(key.to_owned());
            }
        }
        let known: Vec<String> = self.custom.read().values().map(|c| c.definition.clone()).collect();
        for name in known.iter().filter(|name| !there.contains(*name)) {
            self.define(name, None, revision);
        }
    }

    fn defines(&self, cacher: &Arc<Cacher>) -> bool {
        self.definitions.as_ref().is_some_and(|d| Arc::ptr_eq(d, cacher))
    }

    /// Applies the store's events until `cancel`. Reloads the cache if the watch cannot resume.
    pub async fn pump(self: Arc<Self>, mut from: u64, cancel: CancellationToken) {
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.needs_reload() => {
                    tracing::info!("previously unreadable objects are now readable; reloading the watch cache");
                    self.reload(&mut from).await;
                }
                ended = self.pump_once(&mut from) => {
                    if cancel.is_cancelled() { return; }
                    match ended {
                        Ok(()) => tracing::warn!("the store's watch ended; restarting it"),
                        Err(StoreError::Compacted { .. }) => {
                            tracing::warn!("the store's watch fell behind a compaction; reloading the watch cache");
                            self.reload(&mut from).await;
                        }
                        Err(error) => tracing::warn!(%error, "the store's watch failed; restarting it"),
                    }
                }
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(Duration::from_millis(200)) => {}
            }
        }
    }

    async fn reload(&self, from: &mut u64) {
        match self.store.range_with_unreadable(all_objects()).await {
            Ok(all) => *from = self.replace(all),
            Err(error) => tracing::warn!(%error, "cannot read the store"),
        }
    }

    async fn pump_once(&self, from: &mut u64) -> Result<(), StoreError> {
        let start = Bytes::from_static(storage::ROOT.as_bytes());
        let end = storage::prefix_end(&start);
        let mut batches = self.store.watch(start, end, *from).await?;
        while let Some(batch) = batches.recv().await {
            let batch = batch?;
            self.apply(&batch.events);
            if self.is_incomplete.load(Ordering::Relaxed) {
                self.reload(from).await;
                return Ok(());
            }
            *from = batch.revision.max(*from);
            let revision = *from;
            self.revision.send_if_modified(|r| {
                let newer = revision > *r;
                *r = revision.max(*r);
                newer
            });
        }
        Ok(())
    }

    fn apply(&self, events: &[Event]) {
        let mut at = 0;
        while let Some(event) = events.get(at) {
            let Some((cacher, name)) = self.locate(&event.kv.key) else {
                at += 1;
                continue;
            };
            let is_definition = self.defines(&cacher);
            // Later events in this batch may belong to the type that a CRD defines.
            let mut run = vec![(name, event)];
            at += 1;
            while let Some(event) = events.get(at).filter(|_| !is_definition) {
                match self.locate(&event.kv.key) {
                    Some((same, key)) if Arc::ptr_eq(&same, &cacher) => run.push((key, event)),
                    Some(_) => break,
                    None => {}
                }
                at += 1;
            }
            self.apply_run(&cacher, run, is_definition);
        }
    }

    /// Applies consecutive events of one cacher.
    fn apply_run(&self, cacher: &Cacher, run: Vec<(&str, &Event)>, is_definition: bool) {
        let mut has_unreadable = cacher.with_unreadable(|all| !all.is_empty());
        let mut changes = Vec::with_capacity(run.len());
        for (key, event) in run {
            let revision = event.kv.mod_revision;
            let entry = match self.decode(event) {
                Ok(entry) => entry,
                Err(error) => {
                    tracing::error!(resource = %cacher.row().gvr, key, %error, "cannot read a stored object");
                    let found = Unreadable::new(revision, error);
                    self.suspend_admission(cacher, key, &found);
                    cacher.apply(changes.drain(..));
                    cacher.set_unreadable(key, found);
                    has_unreadable = true;
                    continue;
                }
            };
            if is_definition {
                // Serve the type before any watcher sees the CRD.
                self.define(key, entry.as_deref(), revision);
            }
            changes.push((key, revision, entry));
            if has_unreadable && cacher.with_unreadable(|all| all.contains_key(key)) {
                cacher.apply(changes.drain(..));
                cacher.set_readable(key, revision);
                self.is_incomplete.fetch_or(is_definition, Ordering::Relaxed);
                self.review_policies();
            }
        }
        cacher.apply(changes.into_iter());
    }

    /// Returns the cacher of a store key, and the rest of the key (`namespace/name` or `name`).
    fn locate<'k>(&self, key: &'k [u8]) -> Option<(Arc<Cacher>, &'k str)> {
        let key = std::str::from_utf8(key).ok()?.strip_prefix(storage::ROOT)?;
        // Use the longest prefix, because both `services/specs` and `services/endpoints` exist.
        let mut end = 0;
        let mut found = None;
        for _ in 0..3 {
            let Some(next) = key.get(end..).and_then(|rest| rest.find('/')) else { break };
            end += next;
            if let Some(cacher) = key.get(..end).and_then(|p| self.by_storage(p)) {
                found = Some((cacher, key.get(end + 1..)?));
                break;
            }
            end += 1;
        }
        found
    }

    /// Registers an object that is about to be written, until the returned guard is dropped.
    pub fn announce(&self, key: Bytes, draft: Draft) -> Announced<'_> {
        self.drafts.announce(key, draft)
    }

    /// `None` for a deletion.
    fn decode(&self, event: &Event) -> Result<Option<Arc<Entry>>, storage::StorageError> {
        if event.kind == EventKind::Delete {
            return Ok(None);
        }
        let decode = || Entry::decode(&event.kv.value, event.kv.mod_revision).map(Arc::new);
        self.drafts.entry(&event.kv).map_or_else(decode, Ok).map(Some)
    }
}
