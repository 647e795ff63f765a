//! The objects of each watch, in memory and in a [`Log`].
//!
//! The log has one of two names. `*.jsonl` may be replayed, so it has each change before its informer gets it. `*.older`
//! may lack changes. A log that misses a change is renamed first, because old objects would replace newer rules in the
//! kernel. If the disk refuses that too, a marker in memory lasts as long as those rules.

use super::backlog::{Backlog, Receipt, Update};
use super::log::{self, Change, Guarantee, Key, Log, key};
use crate::api::{ListOptions, WatchEvent};
use orlop_apimachinery::{Gvr, Object};
use orlop_types::resources::SECRETS;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The interval of sealing and compacting the logs.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before a log that has failed is written again.
const RETRY_PAUSE: Duration = Duration::from_mins(1);
/// The interval of removing what has not been watched for a whole interval. An informer retries far more often.
const SWEEP_INTERVAL: Duration = Duration::from_mins(5);

/// The extension of a log that may be replayed.
const CURRENT: &str = "jsonl";
/// The extension of a log that may lack changes.
const OLDER: &str = "older";
/// The extension of the marker of a log that is outdated, but could not be removed.
const OUTDATED: &str = "outdated";

/// Identifies the objects of a watch.
pub(super) struct Selection<'a> {
    gvr: &'a Gvr,
    scope: [&'a str; 3],
}

impl<'a> Selection<'a> {
    pub(super) const fn new(gvr: &'a Gvr, namespace: &'a str, labels: &'a str, fields: &'a str) -> Self {
        Self { gvr, scope: [namespace, labels, fields] }
    }

    pub(super) fn of_list(gvr: &'a Gvr, options: &'a ListOptions) -> Self {
        Self::new(gvr, &options.namespace, &options.label_selector, &options.field_selector)
    }

    pub(super) fn is_secret(&self) -> bool {
        *self.gvr == SECRETS
    }

    fn file_name(&self) -> String {
        let Gvr { group, version, resource } = self.gvr;
        let digest = Sha256::digest(format!("{group}\n{version}\n{}", self.scope.join("\n")));
        format!("{resource}-{:.32}.{CURRENT}", hex::encode(digest))
    }
}

/// The newest version of an object. Two informers may watch the same objects, and one may be behind.
struct Version {
    revision: u64,
    /// `None` if it is deleted.
    object: Option<Arc<Object>>,
}

type Objects = BTreeMap<Key, Version>;

#[derive(Default)]
struct State {
    /// `None` until a master has listed the objects.
    objects: Option<Objects>,
    /// `Some` while the file has exactly these objects.
    log: Option<Log>,
    failed_at: Option<Instant>,
    /// Imported objects that could not be written.
    imported: Option<Vec<Arc<Object>>>,
}

/// The objects of one [`Selection`]. Each open watch holds a reference. Its methods block.
pub(super) struct Collection {
    path: PathBuf,
    /// `None` for Secrets, which are removed once they are not current.
    older_path: Option<PathBuf>,
    /// `None` if there is no directory in memory.
    outdated_marker: Option<PathBuf>,
    boot: Arc<str>,
    state: Mutex<State>,
    /// `Some` while a thread writes updates.
    backlog: Mutex<Option<Backlog>>,
    /// Whether a watch was requested since the last sweep.
    is_requested: AtomicBool,
    /// Whether a replaying client has watched these objects, so that the log must be current.
    pub(super) is_replayed: AtomicBool,
    /// The number of open watches that record here.
    pub(super) recorders: AtomicUsize,
}

/// Returns the change, unless the event is already known.
fn apply(objects: &mut Objects, event: &WatchEvent) -> Option<Change> {
    let (WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object)) = event
    else {
        return None;
    };
    let key = key(object);
    let revision = object.meta().resource_version;
    let is_deleted = matches!(event, WatchEvent::Deleted(_));

    // A deletion may have the revision of the object's last version.
    if objects
        .get(&key)
        .is_some_and(|known| (known.revision, known.object.is_none()) >= (revision, is_deleted))
    {
        return None;
    }
    objects.insert(key.clone(), Version { revision, object: (!is_deleted).then(|| object.clone()) });
    Some(if is_deleted { Change::Delete(key) } else { Change::Put(object.clone()) })
}

fn existing(objects: &Objects) -> impl Iterator<Item = &Arc<Object>> {
    objects.values().filter_map(|version| version.object.as_ref())
}

impl Collection {
    /// Writes `update` on another thread, after all earlier ones. Does not block.
    pub(super) fn enqueue(self: &Arc<Self>, update: Update) -> Receipt {
        let mut backlog = self.backlog.lock();
        if backlog.is_none() {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.write_backlog());
        }
        backlog.get_or_insert_with(Backlog::new).push(update)
    }

    fn write_backlog(&self) {
        while let Some(batch) = self.take_backlog() {
            batch.write(|update| match update {
                Update::Replace { events, keep_after } => self.replace(&events, keep_after),
                Update::Apply(events) => self.apply(&events),
            });
        }
    }

    fn take_backlog(&self) -> Option<Backlog> {
        let mut backlog = self.backlog.lock();
        let batch = backlog.take().filter(|batch| !batch.is_empty())?;
        *backlog = Some(Backlog::new());
        Some(batch)
    }

    /// Replaces the objects by the result of these events, except for those that have changed after `keep_after`.
    fn replace(&self, events: &[WatchEvent], keep_after: Option<u64>) {
        let mut state = self.state.lock();
        let objects = state.objects.get_or_insert_default();
        objects.retain(|_, known| keep_after.is_some_and(|revision| known.revision > revision));
        for event in events {
            apply(objects, event);
        }
        self.write_snapshot(&mut state);
    }

    fn apply(&self, events: &[WatchEvent]) {
        let mut state = self.state.lock();
        let Some(objects) = &mut state.objects else { return };
        let changes: Vec<_> = events.iter().filter_map(|event| apply(objects, event)).collect();

        if !changes.is_empty()
            && let Some(Err(error)) = state.log.as_mut().map(|log| log.append(&changes))
        {
            self.fail(&mut state, &error);
        }
    }

    /// Returns the objects that an informer has last received, in this process or an earlier one.
    pub(super) fn current(&self) -> Option<Vec<Arc<Object>>> {
        let state = self.state.lock();
        if let Some(objects) = &state.objects {
            return Some(existing(objects).cloned().collect());
        }

        if self.outdated_marker.as_ref().is_some_and(|marker| marker.exists()) {
            return None;
        }
        if_usable(&self.path, log::read_current(&self.path, &self.boot))
    }

    /// Like [`Self::current`], but accepts older objects.
    pub(super) fn last_known(&self) -> Option<Vec<Arc<Object>>> {
        let state = self.state.lock();
        if let Some(objects) = &state.objects {
            return Some(existing(objects).cloned().collect());
        }

        // Both files exist only after an import, which is then the newer one.
        let mut paths = self.older_path.iter().chain([&self.path]);
        state.imported.clone().or_else(|| paths.find_map(|path| if_usable(path, log::read_last_known(path))))
    }

    pub(super) fn import(&self, objects: Vec<Arc<Object>>) -> io::Result<()> {
        let Some(path) = &self.older_path else { return Ok(()) };
        let mut state = self.state.lock();

        // A master has sent newer objects.
        if state.objects.is_some() {
            return if state.log.is_some() { Ok(()) } else { self.try_write_snapshot(&mut state) };
        }

        let created = Log::create(path, &self.boot, Guarantee::LastKnown, objects.iter());
        state.imported = created.is_err().then_some(objects);
        created.map(drop)
    }

    /// Forgets the objects unless a watch keeps them current.
    pub(super) fn abandon(&self) {
        let mut state = self.state.lock();
        if self.recorders.load(Ordering::SeqCst) == 0 {
            *state = State::default();
            self.retire_log();
        }
    }

    fn write_snapshot(&self, state: &mut State) {
        if let Err(error) = self.try_write_snapshot(state) {
            self.fail(state, &error);
        }
    }

    fn try_write_snapshot(&self, state: &mut State) -> io::Result<()> {
        let Some(objects) = &state.objects else { return Ok(()) };
        let log = match &self.older_path {
            Some(path) if !self.is_replayed.load(Ordering::SeqCst) => self.create_older_log(path, objects)?,
            _ => self.create_current_log(objects)?,
        };

        state.log = Some(log);
        state.failed_at = None;
        state.imported = None;
        Ok(())
    }

    fn create_current_log(&self, objects: &Objects) -> io::Result<Log> {
        let log = Log::create(&self.path, &self.boot, Guarantee::Current, existing(objects))?;

        // If these files stay, a restart only waits for a master or gets older objects.
        for path in self.outdated_marker.iter().chain(&self.older_path) {
            let _ = fs::remove_file(path);
        }
        Ok(log)
    }

    fn create_older_log(&self, path: &Path, objects: &Objects) -> io::Result<Log> {
        self.retire_log();
        if path.exists() {
            Log::create(path, &self.boot, Guarantee::LastKnown, existing(objects))
        } else {
            Log::create_unsynced(path, &self.boot, existing(objects))
        }
    }

    fn fail(&self, state: &mut State, error: &io::Error) {
        state.log = None;
        if state.failed_at.replace(Instant::now()).is_none() {
            tracing::warn!(path = %self.path.display(), %error, "cannot save objects for a restart without a master; retrying");
        }
        self.retire_log();
    }

    /// Ensures that the log is not replayed.
    fn retire_log(&self) {
        if self
            .older_path
            .as_ref()
            .is_some_and(|older| self.path.is_file() && orlop_durable::rename(&self.path, older).is_ok())
        {
            return;
        }
        let Err(error) = log::remove(&self.path) else { return };

        let is_marked = self.outdated_marker.as_ref().is_some_and(|marker| fs::write(marker, "").is_ok());
        if !is_marked {
            tracing::error!(path = %self.path.display(), %error, "cannot remove outdated objects; delete the file before this node restarts");
        }
    }

    /// Makes the log durable, or replaces one that is long or has failed.
    fn maintain(&self) {
        self.seal_or_compact();

        // Events must not wait for this sync, so it runs without the lock.
        let is_unsynced = self.state.lock().log.as_mut().is_some_and(Log::take_unsynced);
        if is_unsynced && let Some(Err(error)) = self.older_path.as_deref().map(log::sync) {
            self.fail(&mut self.state.lock(), &error);
        }
    }

    fn seal_or_compact(&self) {
        let state = &mut *self.state.lock();
        let needs_snapshot = state.log.as_ref().is_some_and(Log::needs_compaction)
            || state.failed_at.is_some_and(|at| at.elapsed() >= RETRY_PAUSE);

        if needs_snapshot && let Some(objects) = &mut state.objects {
            objects.retain(|_, version| version.object.is_some());
            self.write_snapshot(state);
        } else if let Some(Err(error)) = state.log.as_mut().map(Log::seal) {
            self.fail(state, &error);
        }
    }
}

fn if_usable(path: &Path, objects: io::Result<Vec<Arc<Object>>>) -> Option<Vec<Arc<Object>>> {
    match objects {
        Ok(objects) => Some(objects),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "ignoring saved objects; waiting for a master");
            None
        }
    }
}

/// Returns whether this process has staged the file.
fn is_being_written(file: &fs::DirEntry) -> bool {
    file.file_name().to_string_lossy().contains(&format!(".{}-", std::process::id()))
}

/// All collections of a node.
#[derive(Default)]
pub(super) struct Collections {
    /// `None` if nothing is saved.
    directory: Option<PathBuf>,
    /// `None` if there is no directory in memory.
    secrets: Option<PathBuf>,
    /// The kernel's boot ID, or empty if it is unknown.
    boot: Arc<str>,
    by_path: Mutex<HashMap<PathBuf, Arc<Collection>>>,
}

impl Collections {
    pub(super) fn new(directory: PathBuf, secrets: Option<PathBuf>, boot: &str) -> Self {
        Self { directory: Some(directory), secrets, boot: boot.into(), by_path: Mutex::default() }
    }

    fn path(&self, selection: &Selection<'_>) -> Option<PathBuf> {
        let directory = if selection.is_secret() { &self.secrets } else { &self.directory };
        Some(directory.as_ref()?.join(selection.file_name()))
    }

    pub(super) fn get(&self, selection: &Selection<'_>) -> Option<Arc<Collection>> {
        self.by_path.lock().get(&self.path(selection)?).cloned()
    }

    /// Returns `None` if there is no place for these objects.
    pub(super) fn get_or_create(&self, selection: &Selection<'_>) -> Option<Arc<Collection>> {
        let mut by_path = self.by_path.lock();
        let collection = by_path.entry(self.path(selection)?).or_insert_with_key(|path| {
            Arc::new(Collection {
                path: path.clone(),
                older_path: (!selection.is_secret()).then(|| path.with_extension(OLDER)),
                outdated_marker: (self.secrets.as_ref())
                    .map(|memory| memory.join(selection.file_name()).with_extension(OUTDATED)),
                boot: self.boot.clone(),
                state: Mutex::default(),
                backlog: Mutex::default(),
                is_requested: AtomicBool::default(),
                is_replayed: AtomicBool::default(),
                recorders: AtomicUsize::default(),
            })
        });
        collection.is_requested.store(true, Ordering::Relaxed);
        Some(collection.clone())
    }

    /// Maintains the logs until `cancel`, and once more then.
    pub(super) async fn keep(self: Arc<Self>, cancel: CancellationToken) {
        let mut next_sweep = Instant::now() + SWEEP_INTERVAL;
        loop {
            let is_last =
                cancel.run_until_cancelled(tokio::time::sleep(MAINTENANCE_INTERVAL)).await.is_none();
            let sweeps = Instant::now() >= next_sweep;
            if sweeps {
                next_sweep = Instant::now() + SWEEP_INTERVAL;
            }

            let this = self.clone();
            let work = tokio::task::spawn_blocking(move || {
                this.maintain();
                if sweeps {
                    this.sweep();
                }
            });
            if work.await.is_err() || is_last {
                return;
            }
        }
    }

    /// Blocks.
    pub(super) fn maintain(&self) {
        let collections: Vec<_> = self.by_path.lock().values().cloned().collect();
        for collection in collections {
            collection.maintain();
        }
    }

    /// Forgets the collections that nothing has watched since the last call, and removes unknown files. Blocks.
    pub(super) fn sweep(&self) {
        let mut by_path = self.by_path.lock();
        by_path.retain(|_, collection| {
            let is_watched = Arc::strong_count(collection) > 1;
            collection.is_requested.swap(is_watched, Ordering::Relaxed) || is_watched
        });

        let directories = self.directory.iter().chain(&self.secrets);
        for file in directories.flat_map(fs::read_dir).flatten().flatten() {
            let is_marker = file.path().extension().is_some_and(|extension| extension == OUTDATED);
            if !by_path.contains_key(&file.path().with_extension(CURRENT))
                && !is_marker
                && !is_being_written(&file)
            {
                let _ = fs::remove_file(file.path());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::backlog::Wait;
    use super::*;
    use orlop_types::resources::SERVICES;
    use serde_json::json;

    fn object(name: &str, revision: &str) -> Arc<Object> {
        let object = json!({"metadata": {"name": name, "resourceVersion": revision}});
        Arc::new(Object::from_value(&object).unwrap())
    }

    #[tokio::test]
    async fn updates_keep_their_order_behind_a_stalled_disk() {
        let directory = tempfile::tempdir().unwrap();
        let collections = Collections::new(directory.path().to_owned(), None, "boot");
        let collection = collections.get_or_create(&Selection::new(&SERVICES, "", "", "")).unwrap();
        let list = |name, revision| Update::Replace {
            events: vec![WatchEvent::Added(object(name, revision))],
            keep_after: None,
        };

        // A write holds this lock while it waits for the disk.
        let (resume, stall) = std::sync::mpsc::channel::<()>();
        let (report, is_stalled) = std::sync::mpsc::channel();
        let stalled = collection.clone();
        std::thread::spawn(move || {
            let _state = stalled.state.lock();
            report.send(()).unwrap();
            stall.recv().unwrap();
        });
        is_stalled.recv().unwrap();

        // One informer goes on, although the objects of another are replayed.
        collection.is_replayed.store(true, Ordering::SeqCst);
        collection.enqueue(list("old", "1")).wait(Wait::UnlessStalled).await;
        collection.enqueue(list("db", "2")).wait(Wait::UnlessStalled).await;
        let receipt = collection.enqueue(Update::Apply(vec![WatchEvent::Added(object("web", "3"))]));
        assert!(futures::FutureExt::now_or_never(receipt.clone().wait(Wait::UntilWritten)).is_none());

        resume.send(()).unwrap();
        receipt.wait(Wait::UntilWritten).await;
        let objects = collection.current().unwrap();
        assert_eq!(Vec::from_iter(objects.iter().map(|object| object.name())), ["db", "web"]);
    }

    #[test]
    fn an_informer_that_is_behind_undoes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let collections = Collections::new(directory.path().to_owned(), None, "boot");
        let collection = collections.get_or_create(&Selection::new(&SERVICES, "", "", "")).unwrap();
        let old = [WatchEvent::Added(object("allow", "1"))];

        collection.replace(&old, None);
        collection
            .apply(&[WatchEvent::Deleted(object("allow", "2")), WatchEvent::Added(object("deny", "3"))]);
        collection.replace(&old, Some(1));
        collection.apply(&old);
        let objects = collection.current().unwrap();
        assert_eq!(Vec::from_iter(objects.iter().map(|object| object.name())), ["deny"]);
    }
}
