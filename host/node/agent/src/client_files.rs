//! Gives containers the node's binary, with its dynamic loader and libraries, so that it runs in any image.
//!
//! Containers never see the host's files. The first pod that asks causes one copy in the node's directory, and each pod
//! gets hard links to that copy in its own. So a pod keeps its version during an upgrade, and the file system frees an
//! old copy together with its last pod.

mod libraries;
#[cfg(test)]
mod tests;

use orlop_container::cri::Mount;
use orlop_container::tree;
use sha2::{Digest, Sha256};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where containers find the files.
const MOUNT_PATH: &str = "/orlop/client";
/// The name of the directory of the node's copy, and of that of a pod's links.
const DIRECTORY: &str = "client";
/// The running binary, even after an upgrade has replaced its file.
pub(crate) const OWN_BINARY: &str = "/proc/self/exe";

/// Why a container does not get the files. It starts without them.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("the container's mount at {path} is in the way")]
    Conflict { path: String },
    #[error("cannot list the libraries of the node's binary")]
    List(#[source] io::Error),
    #[error("the node's binary names no dynamic loader")]
    NoLoader,
    #[error("the host lacks the library {name}")]
    MissingLibrary { name: String },
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot write {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the copying was interrupted")]
    Task(#[source] tokio::task::JoinError),
}

/// Provides the files to pods.
pub(crate) struct ClientFiles {
    /// Pods that start together wait for one copy.
    store: Arc<tokio::sync::Mutex<Store>>,
}

impl ClientFiles {
    /// Performs no I/O.
    pub(crate) fn new(binary: &Path, root_dir: &Path) -> Self {
        let store = Store { binary: binary.to_owned(), directory: root_dir.join(DIRECTORY) };
        Self { store: Arc::new(store.into()) }
    }

    /// Returns the mount for a container that already has the mounts `others`.
    pub(crate) async fn mount(&self, pod_dir: &Path, others: &[Mount]) -> Result<Mount, ClientError> {
        if let Some(other) = others.iter().find(|other| is_in_the_way(other)) {
            return Err(ClientError::Conflict { path: other.container_path.clone() });
        }

        let links = pod_dir.join(DIRECTORY);
        let mount = Mount {
            container_path: MOUNT_PATH.to_owned(),
            host_path: links.clone(),
            readonly: true,
            ..Mount::default()
        };

        let store = self.store.clone().lock_owned().await;
        tokio::task::spawn_blocking(move || store.link(&links)).await.map_err(ClientError::Task)??;
        Ok(mount)
    }
}

/// A mount point cannot be created in a read-only mount, which includes ours.
fn is_in_the_way(other: &Mount) -> bool {
    let path = Path::new("/").join(&other.container_path);
    let is_read_only = other.readonly || other.image.is_some();
    path.starts_with(MOUNT_PATH) || (is_read_only && Path::new(MOUNT_PATH).starts_with(&path))
}

/// A file of the host. It is open, so that an upgrade cannot replace it between its fingerprint and its copy.
struct Source {
    name: String,
    file: File,
    metadata: fs::Metadata,
}

impl Source {
    fn open(name: String, path: PathBuf) -> Result<Self, ClientError> {
        let opened = File::open(&path).and_then(|file| Ok(Self { name, metadata: file.metadata()?, file }));
        opened.map_err(|source| ClientError::Read { path, source })
    }

    fn copy_into(&self, directory: &Path) -> io::Result<()> {
        let mut copy = File::create_new(directory.join(&self.name))?;
        io::copy(&mut &self.file, &mut copy)?;
        copy.set_permissions(Permissions::from_mode(0o555))?;
        copy.sync_all()
    }
}

/// The node's copy, in a subdirectory that is named after the files from which it was made. All methods block.
struct Store {
    binary: PathBuf,
    directory: PathBuf,
}

impl Store {
    /// Creates the directory `links`, unless an earlier container of the pod has it.
    fn link(&self, links: &Path) -> Result<(), ClientError> {
        if links.is_dir() {
            return Ok(());
        }

        let sources = self.sources()?;
        let copy = self.directory.join(fingerprint(&sources));
        if !sources.iter().all(|source| copy.join(&source.name).is_file()) {
            tree::remove(&self.directory)
                .map_err(|source| ClientError::Write { path: self.directory.clone(), source })?;
            publish(&copy, |staged| sources.iter().try_for_each(|source| source.copy_into(staged)))?;
        }

        publish(links, |staged| {
            sources
                .iter()
                .try_for_each(|Source { name, .. }| fs::hard_link(copy.join(name), staged.join(name)))
        })
    }

    fn sources(&self) -> Result<Vec<Source>, ClientError> {
        let mut paths = libraries::of(&self.binary)?;
        paths.insert("orlop".to_owned(), self.binary.clone());
        paths.into_iter().map(|(name, path)| Source::open(name, path)).collect()
    }
}

/// Changes when one of the files is replaced, without reading them.
fn fingerprint(sources: &[Source]) -> String {
    let mut hash = Sha256::new();
    for Source { name, metadata, .. } in sources {
        let identity = (name, metadata.ino(), metadata.size(), metadata.mtime(), metadata.mtime_nsec());
        hash.update(format!("{identity:?}"));
    }
    hex::encode(&hash.finalize()[..8])
}

/// Creates a directory that every user can read. It appears with all that `fill` has put into it, or not at all.
fn publish(directory: &Path, fill: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), ClientError> {
    let staged = directory.with_extension("new");
    let create = || {
        // An earlier process may have been killed here.
        tree::remove(&staged)?;
        fs::create_dir_all(&staged)?;
        fs::set_permissions(&staged, Permissions::from_mode(0o755))?;

        fill(&staged)?;
        orlop_durable::rename(&staged, directory)
    };

    create().map_err(|source| {
        // A partial copy must not keep the disk full. If this fails too, the next attempt removes it.
        let _ = tree::remove(&staged);
        ClientError::Write { path: directory.to_owned(), source }
    })
}
