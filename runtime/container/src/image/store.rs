//! The node's image store: an index, small blobs (manifests and configurations) and unpacked layers.
//!
//! Layout: `index.json`, `blobs/sha256/<hex>`, `layers/<24 hex of the diff id>/`, `tmp/`.
//!
//! Invariants:
//! - Anything under its final name is complete: it is written under `tmp/`, synced and renamed.
//! - The index refers only to content that exists.
//! - A layer is removed only if neither the index nor a [`Lease`] refers to it.
//!
//! Compressed layers are not kept after unpacking. All calls block.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use orlop_record::{Member, Record};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::manifest::{ImageConfig, Manifest, RunConfig};
use super::parents;
use super::reference::{ImageName, is_digest};
use super::space::{Reserve, SpaceLimit};
use super::unpack::unpack_within;
use crate::cri::Image;
use crate::error::RuntimeError;
use crate::tree;

/// An image's entry in the index.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ImageRecord {
    /// Digest of the configuration.
    pub id: String,
    /// Normalised `name:tag`.
    pub repo_tags: Vec<String>,
    /// Normalised `name@digest`.
    pub repo_digests: Vec<String>,
    /// Diff ids, the lowest first, and last the ID of the layer with inherited directories, if it needs one.
    pub layers: Vec<String>,
    /// How to run it.
    pub config: RunConfig,
    /// Compressed bytes.
    pub size: u64,
    /// Whether the image was ever imported from an archive, in which case no registry may have it. `None` for images
    /// stored by the first release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<bool>,
    /// The tags of an imported image that only a pull has given it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pulled_tags: Vec<String>,
    /// See [`Image::foreign_platform`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_platform: Option<String>,
}

impl ImageRecord {
    /// Returns the value for `imageID`: the reference by digest if known, otherwise the ID.
    pub fn image_ref(&self) -> String {
        self.repo_digests.first().cloned().unwrap_or_else(|| self.id.clone())
    }

    /// Whether the image has this tag from an archive.
    pub fn is_imported_as(&self, tag: &str) -> bool {
        let is_in = |tags: &[String]| tags.iter().any(|it| it == tag);
        self.imported != Some(false) && is_in(&self.repo_tags) && !is_in(&self.pulled_tags)
    }

    /// Adds the tags of a pull or an import, and records where they come from.
    fn add_tags(&mut self, tags: Vec<String>, is_import: bool) {
        let mut imported: Vec<String> =
            self.repo_tags.iter().filter(|tag| self.is_imported_as(tag)).cloned().collect();
        if is_import {
            imported.extend_from_slice(&tags);
        }

        self.imported = Some(is_import || self.imported == Some(true));
        merge(&mut self.repo_tags, tags);
        if self.imported == Some(true) {
            self.pulled_tags = self.repo_tags.iter().filter(|tag| !imported.contains(tag)).cloned().collect();
        }
    }

    /// Converts the record to CRI's type. For `used_at`, see [`Image::used_at`].
    fn to_cri(&self, used_at: i64) -> Image {
        let user = self.config.user.split(':').next().unwrap_or_default();
        let uid = user.parse::<i64>().ok();
        let username = if uid.is_some() { String::new() } else { user.to_owned() };
        Image {
            id: self.id.clone(),
            repo_tags: self.repo_tags.clone(),
            repo_digests: self.repo_digests.clone(),
            size: self.size,
            // An image without a user runs as root, and the `runAsNonRoot` check must see that.
            uid: if user.is_empty() { Some(0) } else { uid },
            username,
            // An imported image might be impossible to pull again.
            pinned: self.imported != Some(false),
            is_imported: self.imported != Some(false),
            foreign_platform: self.foreign_platform.clone(),
            used_at,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct IndexFile {
    images: Vec<Arc<ImageRecord>>,
}

impl Record for IndexFile {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

#[derive(Default)]
struct State {
    images: BTreeMap<String, Arc<ImageRecord>>,
    /// Reference counts of the layers that containers and running imports use.
    leases: HashMap<String, usize>,
}

/// The images and layers on this node.
pub struct ImageStore {
    root: PathBuf,
    state: Arc<Mutex<State>>,
    /// Held while the index is written, so that the last writer is the newest.
    writer: Mutex<()>,
    serial: AtomicU64,
    reserve: Reserve,
}

/// Prevents layers from being removed until it is dropped.
pub struct Lease {
    layers: Vec<String>,
    state: Arc<Mutex<State>>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        for layer in &self.layers {
            if let Some(count) = state.leases.get_mut(layer) {
                *count -= 1;
                if *count == 0 {
                    state.leases.remove(layer);
                }
            }
        }
    }
}

/// What a new image consists of, once its layers are unpacked.
pub struct NewImage<'a> {
    /// The configuration's bytes.
    pub config: &'a [u8],
    /// The manifest's bytes, when there is one.
    pub manifest: Option<&'a [u8]>,
    /// The tags (`name:tag`) to assign. Each is removed from the image that has it now.
    pub tags: Vec<String>,
    /// The digests (`name@digest`) to assign.
    pub digests: Vec<String>,
    /// Compressed bytes.
    pub size: u64,
    /// Whether the image comes from an archive.
    pub imported: bool,
}

fn short(diff_id: &str) -> &str {
    // 96 bits: short enough for long lists of lower directories in one page of mount options.
    diff_id.strip_prefix("sha256:").and_then(|hex| hex.get(..24)).unwrap_or(diff_id)
}

/// `sha256:…` of some bytes.
pub fn digest_of(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

impl ImageStore {
    /// Opens the store and discards incomplete files left by a crash. If the index is corrupt, the store starts empty.
    ///
    /// # Errors
    /// `Io` if the directory is unusable, or `NewerFormat`.
    pub fn open(root: &Path) -> Result<Self, RuntimeError> {
        let fail = |what: &Path| {
            let what = what.display().to_string();
            move |e: std::io::Error| RuntimeError::io(format!("open {what}"), e)
        };
        let tmp = root.join("tmp");
        tree::remove(&tmp).map_err(fail(&tmp))?;
        for directory in ["tmp", "blobs/sha256", "layers/empty"] {
            let directory = root.join(directory);
            orlop_durable::create_dir_all(&directory, 0o755).map_err(fail(&directory))?;
        }
        let index = IndexFile::read_file_if_readable(&root.join("index.json"))?;
        let store = Self {
            root: root.to_owned(),
            state: Arc::default(),
            writer: Mutex::new(()),
            serial: AtomicU64::new(0),
            reserve: Reserve::default(),
        };
        for image in index.into_iter().flat_map(|index| index.images) {
            if image.layers.iter().all(|layer| store.has_layer(layer)) {
                store.state.lock().images.insert(image.id.clone(), image);
            } else {
                tracing::warn!(image = %image.id, "an image is missing a layer; it must be pulled or imported again");
            }
        }
        Ok(store)
    }

    /// Sets what an image must leave free on the store's disk.
    #[must_use]
    pub fn with_reserve(self, reserve: Reserve) -> Self {
        Self { reserve, ..self }
    }

    /// Returns the limit for a pull or an import that begins now.
    pub fn space_limit(&self) -> SpaceLimit {
        self.reserve.limit(&self.root)
    }

    /// Returns the parent directory of the unpacked layers.
    pub fn layers_dir(&self) -> PathBuf {
        self.root.join("layers")
    }

    /// Returns the store's root directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory names (under [`Self::layers_dir`]) for these diff IDs, in overlayfs order: highest first.
    pub fn lower_dirs(layers: &[String]) -> Vec<String> {
        if layers.is_empty() {
            return vec!["empty".to_owned()];
        }
        // The kernel rejects duplicate directories, and the lower duplicate would add nothing anyway.
        let mut seen = HashSet::new();
        layers.iter().rev().map(|l| short(l)).filter(|l| seen.insert(*l)).map(str::to_owned).collect()
    }

    /// All images.
    pub fn list(&self) -> Vec<Arc<ImageRecord>> {
        self.state.lock().images.values().cloned().collect()
    }

    /// Converts an image to CRI's type.
    pub fn to_cri(&self, image: &ImageRecord) -> Image {
        let changed = fs::metadata(self.blob_path(&image.id)).and_then(|m| m.modified()).ok();
        let used_at = changed.and_then(|at| jiff::Timestamp::try_from(at).ok());
        image.to_cri(used_at.map_or(0, |at| i64::try_from(at.as_nanosecond()).unwrap_or(0)))
    }

    /// Records that an image was just pulled, imported or used. The time is stored as the mtime of its configuration
    /// blob, which avoids rewriting the index.
    pub fn touch(&self, id: &str) {
        let touched =
            File::open(self.blob_path(id)).and_then(|f| f.set_modified(std::time::SystemTime::now()));
        match touched {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::debug!(image = id, %error, "failed to record the use of an image");
            }
            _ => {}
        }
    }

    /// Finds an image by id, name or name with digest.
    ///
    /// # Errors
    /// `InvalidImageName`.
    pub fn find(&self, name: &str) -> Result<Option<Arc<ImageRecord>>, RuntimeError> {
        let state = self.state.lock();
        if let Some(image) = state.images.get(name) {
            return Ok(Some(image.clone()));
        }
        if is_digest(name) {
            return Ok(None);
        }
        if name.len() >= 12 && name.bytes().all(|b| b.is_ascii_hexdigit()) {
            let id = format!("sha256:{name}");
            if let Some((_, image)) =
                state.images.range(id.clone()..).next().filter(|(k, _)| k.starts_with(&id))
            {
                return Ok(Some(image.clone()));
            }
        }
        let parsed = ImageName::parse(name)?;
        let found = match &parsed.digest {
            Some(digest) => {
                let wanted = parsed.with_digest(digest);
                state.images.values().find(|i| i.repo_digests.contains(&wanted))
            }
            None => {
                let wanted = parsed.tagged().unwrap_or_default();
                state.images.values().find(|i| i.repo_tags.contains(&wanted))
            }
        };
        Ok(found.cloned())
    }

    /// Takes a lease on these layers, whether or not they exist yet.
    pub fn lease(&self, layers: &[String]) -> Lease {
        let mut state = self.state.lock();
        for layer in layers {
            *state.leases.entry(layer.clone()).or_default() += 1;
        }
        Lease { layers: layers.to_vec(), state: self.state.clone() }
    }

    /// The image and a lease on its layers, in one step.
    ///
    /// # Errors
    /// `NotFound`, `InvalidImageName`.
    pub fn acquire(&self, name: &str) -> Result<(Arc<ImageRecord>, Lease), RuntimeError> {
        loop {
            let image = self
                .find(name)?
                .ok_or_else(|| RuntimeError::NotFound { kind: "image", id: name.to_owned() })?;
            let lease = self.lease(&image.layers);
            // If the image was removed between the two steps, look it up again.
            if self.state.lock().images.contains_key(&image.id) {
                self.touch(&image.id);
                return Ok((image, lease));
            }
        }
    }

    /// Whether a layer is there. The ID comes from an image, so it is checked before it becomes a path.
    pub fn has_layer(&self, diff_id: &str) -> bool {
        is_digest(diff_id) && self.root.join("layers").join(short(diff_id)).is_dir()
    }

    /// A fresh path under `tmp/`.
    pub fn temporary(&self) -> PathBuf {
        self.root.join("tmp").join(self.serial.fetch_add(1, Ordering::Relaxed).to_string())
    }

    /// Unpacks a layer (plain, gzip or zstd), verifies it against its diff ID and installs it. The caller must hold a
    /// lease on it.
    ///
    /// # Errors
    /// `InvalidImage`, `NoSpace`, `Io`. Nothing is left behind.
    pub fn add_layer(&self, diff_id: &str, layer: impl Read, limit: &SpaceLimit) -> Result<(), RuntimeError> {
        if !is_digest(diff_id) {
            return Err(RuntimeError::InvalidImage(format!("\"{diff_id}\" is not a sha256 digest")));
        }
        if self.has_layer(diff_id) {
            return Ok(());
        }
        let partial = self.temporary();
        let result = self.unpack_to(diff_id, layer, &partial, limit);
        if result.is_err() {
            let _ = tree::remove(&partial);
        }
        result
    }

    fn unpack_to(
        &self,
        diff_id: &str,
        layer: impl Read,
        partial: &Path,
        limit: &SpaceLimit,
    ) -> Result<(), RuntimeError> {
        let fail = |e: std::io::Error| RuntimeError::io(format!("unpack layer {diff_id}"), e);
        fs::create_dir(partial).map_err(fail)?;
        let got = unpack_within(layer, partial, limit)?;
        if got != diff_id {
            return Err(RuntimeError::InvalidImage(format!(
                "layer {diff_id} does not match its digest: got {got}"
            )));
        }
        self.install_layer(diff_id, partial)
    }

    /// Returns `layers` followed by the layer that [`parents`] describes, if they need one. The caller holds `writer`.
    fn with_parents_layer(&self, mut layers: Vec<String>) -> Result<Vec<String>, RuntimeError> {
        let id = digest_of(format!("parents of {}", layers.join(" ")).as_bytes());
        if !self.has_layer(&id) {
            let paths: Vec<_> =
                layers.iter().rev().map(|layer| self.layers_dir().join(short(layer))).collect();
            let partial = self.temporary();
            let created = parents::create_layer(&paths, &partial, &self.space_limit())
                .and_then(|is_needed| is_needed.then(|| self.install_layer(&id, &partial)).transpose());
            let _ = tree::remove(&partial);
            if created?.is_none() {
                return Ok(layers);
            }
        }
        layers.push(id);
        Ok(layers)
    }

    /// Syncs a complete layer and gives it its final name.
    fn install_layer(&self, diff_id: &str, partial: &Path) -> Result<(), RuntimeError> {
        let fail = |e: std::io::Error| RuntimeError::io(format!("store layer {diff_id}"), e);
        let directory = File::open(partial).map_err(fail)?;
        nix::unistd::syncfs(&directory).map_err(|e| fail(e.into()))?;
        match orlop_durable::rename(partial, self.root.join("layers").join(short(diff_id))) {
            // A concurrent import installed the same layer first.
            Err(e) if matches!(e.raw_os_error(), Some(libc::ENOTEMPTY | libc::EEXIST)) => {
                orlop_durable::sync_parent(self.root.join("layers/empty")).map_err(fail)?;
                tree::remove(partial).map_err(fail)
            }
            other => other.map_err(fail),
        }
    }

    fn add_blob(&self, bytes: &[u8]) -> Result<String, RuntimeError> {
        let digest = digest_of(bytes);
        if self.blob(&digest).is_none() {
            replace(&self.blob_path(&digest), bytes)?;
        }
        Ok(digest)
    }

    fn blob_path(&self, digest: &str) -> PathBuf {
        self.root.join("blobs/sha256").join(digest.strip_prefix("sha256:").unwrap_or(digest))
    }

    /// Adds an image to the index and moves its tags to it. All its layers must exist and be leased by the caller.
    ///
    /// # Errors
    /// `InvalidImage` if the configuration is invalid or a layer is missing, or `Io`.
    pub fn commit(&self, new: NewImage<'_>) -> Result<Arc<ImageRecord>, RuntimeError> {
        let config: ImageConfig = serde_json::from_slice(new.config)
            .map_err(|e| RuntimeError::InvalidImage(format!("cannot read the image's configuration: {e}")))?;
        if let Some(missing) = config.rootfs.diff_ids.iter().find(|l| !self.has_layer(l)) {
            return Err(RuntimeError::InvalidImage(format!("layer {missing} is missing")));
        }
        // Taken first, or `collect` could remove the blobs before the index names them.
        let _writer = self.writer.lock();
        let id = self.add_blob(new.config)?;
        self.touch(&id);
        if let Some(manifest) = new.manifest {
            self.add_blob(manifest)?;
        }
        let mut images = self.state.lock().images.clone();
        for image in images.values_mut() {
            if image.id != id && image.repo_tags.iter().any(|t| new.tags.contains(t)) {
                Arc::make_mut(image).repo_tags.retain(|t| !new.tags.contains(t));
            }
        }
        let mut record = match images.get(&id) {
            Some(known) => (**known).clone(),
            None => ImageRecord {
                id: id.clone(),
                repo_tags: Vec::new(),
                repo_digests: Vec::new(),
                foreign_platform: config.foreign_platform(),
                layers: self.with_parents_layer(config.rootfs.diff_ids)?,
                config: config.config,
                size: new.size,
                imported: None,
                pulled_tags: Vec::new(),
            },
        };
        record.add_tags(new.tags, new.imported);
        merge(&mut record.repo_digests, new.digests);
        let record = Arc::new(record);
        images.insert(id, record.clone());
        self.save(images)?;
        Ok(record)
    }

    fn save(&self, images: BTreeMap<String, Arc<ImageRecord>>) -> Result<(), RuntimeError> {
        let index = IndexFile { images: images.values().cloned().collect() };
        index.write_file(&self.root.join("index.json"))?;
        self.state.lock().images = images;
        Ok(())
    }

    /// Removes an image with all its names. Idempotent. Layers in use stay until [`Self::collect`].
    ///
    /// # Errors
    /// `InvalidImageName`, `Io`.
    pub fn remove(&self, name: &str) -> Result<(), RuntimeError> {
        {
            let _writer = self.writer.lock();
            let Some(image) = self.find(name)? else { return Ok(()) };
            let mut images = self.state.lock().images.clone();
            images.remove(&image.id);
            self.save(images)?;
        }
        self.collect()
    }

    /// Removes unreferenced layers and blobs.
    ///
    /// # Errors
    /// `Io`.
    pub fn collect(&self) -> Result<(), RuntimeError> {
        let fail = |e: std::io::Error| RuntimeError::io("collect unused image layers", e);
        // The lock keeps new images out. Layers that an import has leased count as referenced.
        let _writer = self.writer.lock();
        let mut doomed = Vec::new();
        {
            let state = self.state.lock();
            let wanted: std::collections::HashSet<&str> = state
                .images
                .values()
                .flat_map(|i| i.layers.iter())
                .chain(state.leases.keys())
                .map(|l| short(l))
                .collect();
            for entry in fs::read_dir(self.root.join("layers")).map_err(fail)? {
                let entry = entry.map_err(fail)?;
                let name = entry.file_name();
                if name.to_str().is_some_and(|n| n != "empty" && !wanted.contains(n)) {
                    // Rename it while holding the lock, so that nothing can start to use it.
                    let to = self.temporary();
                    fs::rename(entry.path(), &to).map_err(fail)?;
                    doomed.push(to);
                }
            }
            let known: std::collections::HashSet<String> = state
                .images
                .values()
                .flat_map(|i| {
                    let digests =
                        i.repo_digests.iter().filter_map(|d| d.split_once('@').map(|(_, d)| d.to_owned()));
                    digests.chain([i.id.clone()])
                })
                .collect();
            if !doomed.is_empty() {
                for entry in fs::read_dir(self.root.join("blobs/sha256")).map_err(fail)? {
                    let entry = entry.map_err(fail)?;
                    if !known.contains(&format!("sha256:{}", entry.file_name().display())) {
                        doomed.push(entry.path());
                    }
                }
            }
        }
        if !doomed.is_empty() {
            // Persist the renames before deleting files, so that a partly removed layer never looks complete.
            orlop_durable::sync_parent(self.root.join("layers/empty")).map_err(fail)?;
        }
        doomed.iter().try_for_each(|path| tree::remove(path)).map_err(fail)
    }

    /// The bytes of a manifest or configuration, checked against their digest.
    pub fn blob(&self, digest: &str) -> Option<Vec<u8>> {
        let bytes = fs::read(self.blob_path(digest)).ok()?;
        (digest_of(&bytes) == digest).then_some(bytes)
    }

    /// Parses an index or manifest.
    ///
    /// # Errors
    /// `InvalidImage`.
    pub fn parse_manifest(bytes: &[u8]) -> Result<Manifest, RuntimeError> {
        let manifest: Manifest = serde_json::from_slice(bytes)
            .map_err(|e| RuntimeError::InvalidImage(format!("cannot read the image's manifest: {e}")))?;
        if manifest.schema_version == Some(1) && manifest.config.is_none() && manifest.manifests.is_empty() {
            let message =
                "Docker's manifest schema 1 is not supported; push the image again with a current tool";
            return Err(RuntimeError::InvalidImage(message.to_owned()));
        }
        Ok(manifest)
    }
}

fn merge(into: &mut Vec<String>, new: Vec<String>) {
    for name in new {
        if !into.contains(&name) {
            into.push(name);
        }
    }
}

fn replace(path: &Path, bytes: &[u8]) -> Result<(), RuntimeError> {
    orlop_durable::write(path, bytes, orlop_durable::PUBLIC)
        .map_err(|e| RuntimeError::io(format!("write {}", path.display()), e))
}

#[cfg(test)]
mod tests;
