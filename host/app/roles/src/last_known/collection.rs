//! The objects of each watch, in memory and in one file.
//!
//! A change is saved at once, unless the file has just been written. A file that cannot be updated is removed, because
//! old objects would replace newer rules in the kernel.

use bytes::Bytes;
use orlop_apimachinery::raw::JsonText;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::WatchEvent;
use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const FORMAT: u32 = 1;
/// The pause after writing a file grows with its size, so that a large cluster does not wear out the disk.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const BYTES_PER_SECOND: u64 = 256 << 10;
/// The interval of removing what has not been watched for a whole interval. An informer retries far more often.
const SWEEP_INTERVAL: Duration = Duration::from_mins(5);

/// A file, with the objects as the API returned them.
#[derive(Deserialize)]
struct Record {
    format: u32,
    objects: Vec<JsonText<'static>>,
}

/// Identifies the objects of a watch.
pub(super) struct Selection<'a> {
    gvr: &'a Gvr,
    scope: [&'a str; 3],
}

impl<'a> Selection<'a> {
    pub(super) const fn new(gvr: &'a Gvr, namespace: &'a str, labels: &'a str, fields: &'a str) -> Self {
        Self { gvr, scope: [namespace, labels, fields] }
    }

    pub(super) fn is_secret(&self) -> bool {
        *self.gvr == Gvr::new("", "v1", "secrets")
    }

    fn file_name(&self) -> String {
        let Gvr { group, version, resource } = self.gvr;
        let digest = Sha256::digest(format!("{group}\n{version}\n{}", self.scope.join("\n")));
        format!("{resource}-{:.32}.json", hex::encode(digest))
    }
}

type Objects = BTreeMap<(Box<str>, Box<str>), Arc<Object>>;

struct State {
    /// `None` until a master has listed the objects.
    objects: Option<Objects>,
    is_dirty: bool,
    has_failed: bool,
    next_write: Instant,
    /// Whether a watch was requested since the last sweep.
    is_requested: bool,
}

/// The objects of one [`Selection`]. Each open watch holds a reference.
pub(super) struct Collection {
    path: PathBuf,
    state: Mutex<State>,
    changed: Arc<Notify>,
}

/// Returns whether the event changed anything.
fn apply(objects: &mut Objects, event: &WatchEvent) -> bool {
    let (WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object)) = event
    else {
        return false;
    };
    let key = (object.namespace().into(), object.name().into());

    // Two informers may watch the same objects, and one may be behind.
    if objects.get(&key).is_some_and(|known| known.meta().resource_version > object.meta().resource_version) {
        return false;
    }
    match event {
        WatchEvent::Deleted(_) => objects.remove(&key),
        _ => objects.insert(key, object.clone()),
    };
    true
}

impl Collection {
    /// Replaces the objects by the result of these events.
    pub(super) fn replace(&self, events: &[WatchEvent]) {
        let mut objects = Objects::new();
        for event in events {
            apply(&mut objects, event);
        }

        let mut state = self.state.lock();
        state.objects = Some(objects);
        self.mark_dirty(&mut state);
    }

    pub(super) fn apply(&self, event: &WatchEvent) {
        let mut state = self.state.lock();
        if state.objects.as_mut().is_some_and(|objects| apply(objects, event)) {
            self.mark_dirty(&mut state);
        }
    }

    fn mark_dirty(&self, state: &mut State) {
        if !std::mem::replace(&mut state.is_dirty, true) {
            self.changed.notify_one();
        }
    }

    /// Returns the last known objects, from this process or an earlier one.
    pub(super) async fn objects(&self) -> Option<Vec<Arc<Object>>> {
        if let Some(objects) = &self.state.lock().objects {
            return Some(objects.values().cloned().collect());
        }

        let path = self.path.clone();
        match tokio::task::spawn_blocking(move || read(&path)).await.ok()? {
            Ok(objects) => Some(objects),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(path = %self.path.display(), %error, "ignoring a file that cannot be used");
                None
            }
        }
    }

    /// Blocks.
    fn save(&self) {
        let objects: Vec<_> = {
            let mut state = self.state.lock();
            state.is_dirty = false;
            state.objects.iter().flat_map(Objects::values).cloned().collect()
        };
        let written = write(&self.path, &objects);
        if written.is_err() {
            let _ = fs::remove_file(&self.path);
        }

        let bytes: usize = objects.iter().map(|object| object.bytes().len()).sum();
        let mut state = self.state.lock();
        state.next_write =
            Instant::now() + MIN_PAUSE.max(Duration::from_secs(bytes as u64 / BYTES_PER_SECOND));
        state.is_dirty |= written.is_err();

        let had_failed = std::mem::replace(&mut state.has_failed, written.is_err());
        if let (Err(error), false) = (written, had_failed) {
            tracing::warn!(path = %self.path.display(), %error, "cannot save objects for a restart without a master; retrying");
        }
    }

    /// Returns when the changes are to be saved, if there are any.
    fn due(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.is_dirty.then_some(state.next_write)
    }
}

fn write(path: &Path, objects: &[Arc<Object>]) -> io::Result<()> {
    path.parent().map_or(Ok(()), |directory| orlop_durable::create_dir_all(directory, 0o755))?;
    let mut out = io::BufWriter::new(orlop_durable::StagedFile::create(path, orlop_durable::PRIVATE)?);

    write!(out, r#"{{"format":{FORMAT},"objects":["#)?;
    for (index, object) in objects.iter().enumerate() {
        out.write_all(if index == 0 { b"\n" } else { b",\n" })?;
        out.write_all(&object.bytes())?;
    }
    out.write_all(b"]}\n")?;
    out.into_inner().map_err(io::IntoInnerError::into_error)?.commit()
}

/// Fails if any object is damaged, because a partial list of policies would allow too much.
fn read(path: &Path) -> io::Result<Vec<Arc<Object>>> {
    let record: Record = serde_json::from_slice(&fs::read(path)?)?;
    if record.format != FORMAT {
        return Err(io::Error::other(format!("unsupported format {}", record.format)));
    }

    let parse = |text: JsonText<'static>| Object::from_json(Bytes::from(text.0.into_owned()));
    record.objects.into_iter().map(|text| parse(text).map(Arc::new).map_err(io::Error::other)).collect()
}

/// All collections of a node.
pub(super) struct Collections {
    directory: PathBuf,
    /// `None` if there is no directory in memory.
    secrets: Option<PathBuf>,
    by_path: Mutex<HashMap<PathBuf, Arc<Collection>>>,
    changed: Arc<Notify>,
}

impl Collections {
    pub(super) fn new(directory: PathBuf, secrets: Option<PathBuf>) -> Self {
        Self { directory, secrets, by_path: Mutex::default(), changed: Arc::default() }
    }

    fn path(&self, selection: &Selection<'_>) -> Option<PathBuf> {
        let directory = if selection.is_secret() { self.secrets.as_ref()? } else { &self.directory };
        Some(directory.join(selection.file_name()))
    }

    pub(super) fn get(&self, selection: &Selection<'_>) -> Option<Arc<Collection>> {
        self.by_path.lock().get(&self.path(selection)?).cloned()
    }

    /// Returns `None` if there is no place for these objects.
    pub(super) fn get_or_create(&self, selection: &Selection<'_>) -> Option<Arc<Collection>> {
        let mut by_path = self.by_path.lock();
        let collection = by_path.entry(self.path(selection)?).or_insert_with_key(|path| {
            let state = State {
                objects: None,
                is_dirty: false,
                has_failed: false,
                next_write: Instant::now(),
                is_requested: true,
            };
            Arc::new(Collection {
                path: path.clone(),
                state: Mutex::new(state),
                changed: self.changed.clone(),
            })
        });
        collection.state.lock().is_requested = true;
        Some(collection.clone())
    }

    /// Saves changes until `cancel`, and all remaining ones then.
    pub(super) async fn keep(self: Arc<Self>, cancel: CancellationToken) {
        let mut next_sweep = Instant::now() + SWEEP_INTERVAL;
        loop {
            let next_write = self.by_path.lock().values().filter_map(|collection| collection.due()).min();
            tokio::select! {
                () = cancel.cancelled() => {}
                () = self.changed.notified() => {}
                () = tokio::time::sleep_until(next_write.map_or(next_sweep, |at| at.min(next_sweep))) => {}
            }

            let is_last = cancel.is_cancelled();
            let sweeps = Instant::now() >= next_sweep;
            if sweeps {
                next_sweep = Instant::now() + SWEEP_INTERVAL;
            }

            let this = self.clone();
            let work = tokio::task::spawn_blocking(move || {
                this.save(is_last);
                if sweeps {
                    this.sweep();
                }
            });
            if work.await.is_err() || is_last {
                return;
            }
        }
    }

    /// Saves the collections that are due, or all changed ones. Blocks.
    fn save(&self, all: bool) {
        let collections: Vec<_> = self.by_path.lock().values().cloned().collect();
        for collection in collections {
            if collection.due().is_some_and(|at| all || at <= Instant::now()) {
                collection.save();
            }
        }
    }

    /// Forgets the collections that nothing has watched since the last call, and removes unknown files. Blocks.
    pub(super) fn sweep(&self) {
        let mut by_path = self.by_path.lock();
        by_path.retain(|_, collection| {
            let is_watched = Arc::strong_count(collection) > 1;
            std::mem::replace(&mut collection.state.lock().is_requested, is_watched) || is_watched
        });

        let directories = std::iter::once(&self.directory).chain(&self.secrets);
        for file in directories.flat_map(fs::read_dir).flatten().flatten() {
            if !by_path.contains_key(&file.path()) {
                let _ = fs::remove_file(file.path());
            }
        }
    }
}
