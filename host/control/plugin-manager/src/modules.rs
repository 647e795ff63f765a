//! The modules that were fetched, on this node's disk, by their digest.
//!
//! A `PluginRevision` holds a module only where it is small enough for an object, and what lies in a file or a registry
//! may be gone or changed when it is wanted again. So what was fetched and verified once is kept here, and neither a
//! restart nor a rollback asks its source.
//!
//! Invariant: this is a store of bytes, never of trust. What is read has the digest that its name says, or is removed;
//! and it passes policy, signature and every stage as if it had been fetched just now.
//!
//! A file is written under another name, synced and renamed. Where the disk refuses, nothing is kept, and the plugin
//! runs all the same.

use super::object::{Fetched, PluginSpec, read_module};
use super::set::Facts;
use orlop_plugin::Digest;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

/// Bytes that are kept beyond what `PluginRevision`s refer to.
const MOST: u64 = 4 << 30;
const SUFFIX: &str = ".wasm";
/// How the names of files begin that are not complete yet.
const TEMPORARY: &str = "tmp-";

/// See the module. Digests are spelled as in `spec.digest`.
#[derive(Default)]
pub(crate) struct ModuleStore {
    /// Without one nothing is kept.
    directory: Option<PathBuf>,
    most: u64,
    /// There is, or was, something in the folder.
    used: AtomicBool,
    /// Whoever works in the folder holds it, for as long as the disk takes: not to be locked by async threads.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Modules of what may have no `PluginRevision` yet. A sweep passes them over for as long as somebody has the facts.
    fresh: Vec<(String, Weak<Facts>)>,
    /// To what `PluginRevision`s referred at the last sweep; before the first one nobody knows.
    referred: Option<BTreeSet<String>>,
}

/// A file of the folder.
struct Kept {
    digest: String,
    path: PathBuf,
    bytes: u64,
    used: SystemTime,
}

impl ModuleStore {
    /// A store in `directory`, which is made when it is needed. Only one process may have it.
    pub(crate) fn open(directory: PathBuf) -> Self {
        let names = fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_torn =
            |path: &PathBuf| name_of(path).starts_with(TEMPORARY) || name_of(path).ends_with(".new");
        for torn in names.filter(is_torn) {
            if let Err(error) = fs::remove_file(&torn) {
                tracing::warn!(path = %torn.display(), %error, "a half-written module could not be removed");
            }
        }
        let store = Self { directory: Some(directory), most: MOST, ..Self::default() };
        store.used.store(!store.files().is_empty(), Ordering::Relaxed);
        store
    }

    /// The module of a recorded revision, where it was fetched and is here. Cancel-safe.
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
                tracing::warn!(path = %path.display(), %error, "a module on disk is damaged and is removed, its source is asked again");
                remove(&path);
                None
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "a module on disk cannot be read, its source is asked again");
                None
            }
        }
    }

    /// Keeps what was fetched and verified. Blocks.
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
        self.make_room(&state, module.len() as u64);
        if let Err(error) = write(directory, &path, module) {
            tracing::warn!(path = %path.display(), %error, "a module could not be kept on disk; after a restart its source is needed");
        }
    }

    /// Removes what nobody refers to, oldest first, until there is room for `bytes` more.
    fn make_room(&self, state: &State, bytes: u64) {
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
                "the modules of all plugin revisions take much room on disk; a smaller revisionHistoryLimit frees some"
            );
        }
    }

    /// Whether a sweep may find anything.
    pub(crate) fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }

    /// The digests of all that is kept.
    pub(crate) async fn digests(self: &Arc<Self>) -> Vec<String> {
        let store = self.clone();
        let list = move || {
            let _working = store.state.lock();
            store.files().into_iter().map(|kept| kept.digest).collect()
        };
        tokio::task::spawn_blocking(list).await.unwrap_or_default()
    }

    /// Removes all to which no `PluginRevision` refers, but for what may get one.
    pub(crate) async fn sweep(self: &Arc<Self>, referred: BTreeSet<String>) {
        let store = self.clone();
        let sweep = move || {
            let mut state = store.state.lock();
            state.fresh.retain(|(_, facts)| facts.strong_count() > 0);
            state.referred = Some(referred);
            for kept in store.files().iter().filter(|kept| state.is_idle(&kept.digest)) {
                tracing::debug!(digest = kept.digest, "no plugin revision refers to a module any more");
                remove(&kept.path);
            }
            store.used.store(!store.files().is_empty(), Ordering::Relaxed);
        };
        if let Err(error) = tokio::task::spawn_blocking(sweep).await {
            tracing::error!(%error, "the sweep of modules on disk was aborted");
        }
    }

    /// `None` for what is no digest: no other text becomes part of a path.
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
    /// Whether it is known that nobody wants it.
    fn is_idle(&self, digest: &str) -> bool {
        self.referred.as_ref().is_some_and(|referred| !referred.contains(digest))
            && !self.fresh.iter().any(|(fresh, _)| fresh == digest)
    }
}

fn is_hex(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Reads a file and notes that it was used.
///
/// # Errors
/// `InvalidData` where it is not what its name says.
fn load(path: &Path, digest: &str) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let module = read_module(&file)?;
    let found = Digest::of(&module).to_string();
    if found != digest {
        return Err(io::Error::new(ErrorKind::InvalidData, format!("it has the digest {found}")));
    }
    // Best effort: it only decides what goes first where there is too much.
    let _ = file.set_modified(SystemTime::now());
    Ok(module)
}

fn write(directory: &Path, path: &Path, module: &[u8]) -> io::Result<()> {
    prepare(directory)?;
    orlop_durable::write(path, module, orlop_durable::PRIVATE)
}

/// Makes the folder, for nobody else to read.
fn prepare(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let meta = fs::symlink_metadata(directory)?;
    if !meta.is_dir() || meta.uid() != nix::unistd::geteuid().as_raw() {
        let message = "the folder of modules must be a folder of our own user";
        return Err(io::Error::new(ErrorKind::PermissionDenied, message));
    }
    if meta.mode() & 0o777 != 0o700 {
        fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// Whether it is gone now.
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
