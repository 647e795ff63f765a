//! The on-disk store of fetched modules, keyed by digest.
//!
//! A `PluginRevision` holds a module only if it is small enough, and a file or registry may have lost or changed it by
//! the time that it is needed again. Verified modules are therefore kept here, so that neither a restart nor a rollback
//! needs the source.
//!
//! Invariant: stored modules are not trusted. A file that does not match the digest in its name is removed, and any
//! other passes the policy, the signature check and every stage as if it had just been fetched.
//!
//! Files are written under a temporary name, synced and renamed. If the disk fails, nothing is stored and the plugin
//! still runs.

use orlop_plugin::Digest;
use orlop_plugin_set::Facts;
use orlop_plugin_set::chunks::is_hex;
use orlop_plugin_set::object::{Fetched, PluginSpec, read_module};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

/// The size in bytes above which modules without a `PluginRevision` are evicted.
const MAX_SIZE: u64 = 4 << 30;
const SUFFIX: &str = ".wasm";
/// The name prefix of incomplete files.
const TEMPORARY: &str = "tmp-";

/// The module store. Digests have the format of `spec.digest`.
#[derive(Default)]
pub struct ModuleStore {
    /// If `None`, nothing is stored.
    directory: Option<PathBuf>,
    most: u64,
    /// Whether the directory has, or had, any file.
    used: AtomicBool,
    /// Held during disk operations, so async threads must not lock it.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Modules that may not have a `PluginRevision` yet. Sweeps skip them while their facts are alive.
    fresh: Vec<(String, Weak<Facts>)>,
    /// The digests that `PluginRevision`s referred to at the last sweep, or `None` before the first.
    referred: Option<BTreeSet<String>>,
}

/// A stored file.
struct Kept {
    digest: String,
    path: PathBuf,
    bytes: u64,
    used: SystemTime,
}

impl ModuleStore {
    /// Opens a store in `directory`, which is created on demand. Only one process may use it.
    pub(crate) fn open(directory: PathBuf) -> Self {
        let names = fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_torn =
            |path: &PathBuf| name_of(path).starts_with(TEMPORARY) || name_of(path).ends_with(".new");
        for torn in names.filter(is_torn) {
            if let Err(error) = fs::remove_file(&torn) {
                tracing::warn!(path = %torn.display(), %error, "a half-written module could not be removed");
            }
        }
        let store = Self { directory: Some(directory), most: MAX_SIZE, ..Self::default() };
        store.used.store(!store.files().is_empty(), Ordering::Relaxed);
        store
    }

    /// Returns the stored module of a recorded revision whose source is a file or a registry. Cancel-safe.
    pub(crate) async fn recall(self: &Arc<Self>, recorded: &PluginSpec) -> Option<Fetched> {
        if !recorded.source.is_fetched() {
            return None;
        }
        let (store, digest) = (self.clone(), recorded.digest.clone());
        let read = tokio::task::spawn_blocking(move || store.read(&digest)).await;
        // The signature is in the record.
        read.ok().flatten().map(Fetched::owned)
    }

    fn read(&self, digest: &str) -> Option<Vec<u8>> {
        let path = self.path(digest)?;
        let _working = self.state.lock();
        match load(&path, digest) {
            Ok(module) => Some(module),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                tracing::warn!(path = %path.display(), %error, "a stored module is damaged; removing it and fetching it again");
                remove(&path);
                None
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "a stored module cannot be read; fetching it again");
                None
            }
        }
    }

    /// Stores a fetched and verified module. Blocks.
    pub(crate) fn keep(&self, facts: &Arc<Facts>, module: &[u8]) {
        let digest = facts.digest.to_string();
        let (Some(directory), Some(path)) = (&self.directory, self.path(&digest)) else { return };
        if !facts.spec.source.is_fetched() {
            return;
        }
        let mut state = self.state.lock();
        state.fresh.push((digest.clone(), Arc::downgrade(facts)));
        self.used.store(true, Ordering::Relaxed);
        if load(&path, &digest).is_ok() {
            return;
        }
        self.evict(&state, module.len() as u64);
        if let Err(error) = write(directory, &path, module) {
            tracing::warn!(path = %path.display(), %error, "failed to store a module on disk; its source will be needed after a restart");
        }
    }

    /// Removes unreferenced modules, oldest first, until `bytes` more fit.
    fn evict(&self, state: &State, bytes: u64) {
        let mut files = self.files();
        let mut all = files.iter().fold(bytes, |sum, kept| sum.saturating_add(kept.bytes));
        files.sort_by_key(|kept| kept.used);
        for kept in files.iter().filter(|kept| state.is_idle(&kept.digest)) {
            if all <= self.most {
                return;
            }
            if remove(&kept.path) {
                all -= kept.bytes;
            }
        }
        if all > self.most {
            tracing::warn!(
                bytes = all,
                most = self.most,
                "the modules of plugin revisions use a lot of disk space; lower revisionHistoryLimit to free some"
            );
        }
    }

    /// Whether a sweep may find anything.
    pub(crate) fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the digests of all stored modules.
    pub(crate) async fn digests(self: &Arc<Self>) -> Vec<String> {
        let store = self.clone();
        let list = move || {
            let _working = store.state.lock();
            store.files().into_iter().map(|kept| kept.digest).collect()
        };
        tokio::task::spawn_blocking(list).await.unwrap_or_default()
    }

    /// Removes the modules that no `PluginRevision` refers to, except those that may still get one.
    pub(crate) async fn sweep(self: &Arc<Self>, referred: BTreeSet<String>) {
        let store = self.clone();
        let sweep = move || {
            let mut state = store.state.lock();
            state.fresh.retain(|(_, facts)| facts.strong_count() > 0);
            state.referred = Some(referred);
            for kept in store.files().iter().filter(|kept| state.is_idle(&kept.digest)) {
                tracing::debug!(digest = kept.digest, "removing a module that no plugin revision refers to");
                remove(&kept.path);
            }
            store.used.store(!store.files().is_empty(), Ordering::Relaxed);
        };
        if let Err(error) = tokio::task::spawn_blocking(sweep).await {
            tracing::error!(%error, "the sweep of modules on disk was aborted");
        }
    }

    /// Returns the path for a digest, or `None` if it is invalid. No other text can become part of a path.
    fn path(&self, digest: &str) -> Option<PathBuf> {
        let hex = digest.strip_prefix("sha256:").filter(|hex| is_hex(hex))?;
        Some(self.directory.as_ref()?.join(format!("{hex}{SUFFIX}")))
    }

    fn files(&self) -> Vec<Kept> {
        let entries = self.directory.iter().flat_map(fs::read_dir).flatten().flatten();
        let kept = entries.filter_map(|entry| {
            let path = entry.path();
            let hex = name_of(&path).strip_suffix(SUFFIX).filter(|hex| is_hex(hex))?;
            let digest = format!("sha256:{hex}");
            let meta = entry.metadata().ok()?;
            let used = meta.modified().unwrap_or(SystemTime::UNIX_EPOCH);
            Some(Kept { digest, bytes: meta.len(), used, path })
        });
        kept.collect()
    }
}

impl State {
    /// Whether the module is known to be unreferenced.
    fn is_idle(&self, digest: &str) -> bool {
        self.referred.as_ref().is_some_and(|referred| !referred.contains(digest))
            && !self.fresh.iter().any(|(fresh, _)| fresh == digest)
    }
}

/// Returns a module of a store that another process may be using, and changes nothing in it.
pub(crate) fn peek(directory: &Path, digest: &str) -> Option<Vec<u8>> {
    let store = ModuleStore { directory: Some(directory.to_owned()), ..ModuleStore::default() };
    let module = File::open(store.path(digest)?).and_then(read_module).ok()?;
    (Digest::of(&module).to_string() == digest).then_some(module)
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Reads a file and marks it as recently used.
///
/// # Errors
/// `InvalidData` if its content does not match the digest.
fn load(path: &Path, digest: &str) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let module = read_module(&file)?;
    let found = Digest::of(&module).to_string();
    if found != digest {
        return Err(io::Error::new(ErrorKind::InvalidData, format!("it has the digest {found}")));
    }
    // Best effort: the time only determines the eviction order.
    let _ = file.set_modified(SystemTime::now());
    Ok(module)
}

fn write(directory: &Path, path: &Path, module: &[u8]) -> io::Result<()> {
    prepare(directory)?;
    orlop_durable::write(path, module, orlop_durable::PRIVATE)
}

/// Creates the directory so that other users cannot read it.
fn prepare(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let meta = fs::symlink_metadata(directory)?;
    if !meta.is_dir() || meta.uid() != nix::unistd::geteuid().as_raw() {
        let message = "the module directory must be a directory owned by the current user";
        return Err(io::Error::new(ErrorKind::PermissionDenied, message));
    }
    if meta.mode() & 0o777 != 0o700 {
        fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// Removes a file and returns whether it is gone.
fn remove(path: &Path) -> bool {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "a module on disk could not be removed");
            false
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests;
