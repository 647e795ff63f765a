//! Reads a directory of manifests, and falls back to the last valid version of whatever cannot be read.

use super::{MAX_BYTES, Manifest, ManifestError, StaticPod, parse};
use crate::config::NodeConfig;
use crate::fstab;
use crate::pod::model::PodKey;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::ErrorChain;
use orlop_policy_file::directory::{DirectoryId, identify};
use orlop_policy_file::{truncation, writers};
use orlop_record::{Member, Record};
use serde::{Deserialize, Serialize};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The last valid contents of each manifest, in base64. They are kept exactly, because a pod's UID is their hash.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct LastValid {
    manifests: BTreeMap<PathBuf, String>,
    /// The directory in which they were found.
    #[serde(default)]
    directory: Option<DirectoryId>,
    /// Its path without symlinks.
    #[serde(default)]
    resolved: PathBuf,
    /// Those that disappeared with their directory and have not returned. Their absence is not a removal.
    #[serde(default)]
    missing: BTreeSet<PathBuf>,
}

impl Record for LastValid {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

pub(super) struct Directory {
    path: PathBuf,
    /// The file in which `last_valid` survives a restart.
    record: PathBuf,
    last_valid: LastValid,
    is_saved: bool,
    /// The problems that have been logged, by the path of the manifest or the directory.
    pub(super) errors: BTreeMap<PathBuf, String>,
}

impl Directory {
    pub(super) fn open(path: PathBuf, record: PathBuf) -> Self {
        let mut last_valid = LastValid::read_file_or_warn(&record).unwrap_or_default();
        last_valid.manifests.retain(|manifest, _| manifest.starts_with(&path));
        last_valid.missing.retain(|manifest| manifest.starts_with(&path));
        Self { path, record, last_valid, is_saved: true, errors: BTreeMap::new() }
    }

    pub(super) fn is_unreadable(&self) -> bool {
        self.errors.contains_key(&self.path)
    }

    /// Whether a manifest has been removed since the last [`Self::read`].
    pub(super) fn has_removal(&self) -> bool {
        let Ok((paths, _)) = self.list() else { return false };
        self.last_valid
            .manifests
            .keys()
            .any(|known| !paths.contains(known) && !self.last_valid.missing.contains(known))
    }

    /// Returns the pods that should run.
    pub(super) fn read(&mut self, config: &NodeConfig) -> HashMap<PodKey, StaticPod> {
        let mut errors = BTreeMap::new();
        let mut missing = self.last_valid.missing.clone();
        let (mut paths, directory) = self.list().unwrap_or_else(|error| {
            errors.insert(self.path.clone(), format!("cannot read the directory: {error}"));
            missing.extend(self.last_valid.manifests.keys().cloned());
            (Vec::new(), self.last_valid.directory)
        });

        // A directory that was created again may be half filled. A symlink is switched to one that is complete.
        let resolved = self.path.canonicalize().unwrap_or_else(|_| self.last_valid.resolved.clone());
        if directory != self.last_valid.directory && resolved == self.last_valid.resolved {
            missing.extend(self.last_valid.manifests.keys().cloned());
        }
        missing.retain(|path| !paths.contains(path));
        paths.extend(missing.iter().cloned());

        // A copy of a manifest must not take the name of its running pod, unless the original is missing.
        paths.sort();
        paths.sort_by_key(|path| (missing.contains(path), !self.last_valid.manifests.contains_key(path)));

        let mut pods = HashMap::new();
        let mut valid = LastValid { directory, resolved, missing, ..LastValid::default() };
        for path in paths {
            let mut problems = Vec::new();
            if let Some((text, manifest)) = self.load(&path, config, &mut problems) {
                let Manifest { key, pod, problems: found, warnings } = manifest;
                match pods.entry(key) {
                    Entry::Occupied(_) if valid.missing.contains(&path) => {
                        // The file has returned under another name.
                        valid.missing.remove(&path);
                        continue;
                    }
                    Entry::Occupied(other) => {
                        let (namespace, name) = other.key();
                        problems.push(format!("another manifest already has the name {namespace}/{name}"));
                    }
                    Entry::Vacant(entry) => {
                        entry.insert(pod);
                        problems.extend(warnings);
                        problems.extend(Some(found).filter(|found| !found.is_empty()));
                        valid.manifests.insert(path.clone(), STANDARD.encode(text));
                    }
                }
            }
            if valid.missing.contains(&path) {
                problems
                    .push("to stop its pod, create the file again and delete it a minute later".to_owned());
            }
            if !problems.is_empty() {
                errors.insert(path, problems.join("; "));
            }
        }

        if let Err(error) = self.save(valid) {
            errors.insert(self.record.clone(), format!("cannot save the last valid manifests: {error}"));
        }
        self.report(errors);
        pods
    }

    fn list(&self) -> io::Result<(Vec<PathBuf>, Option<DirectoryId>)> {
        fstab::ensure_mounted(&self.path)?;

        let mut paths: Vec<PathBuf> =
            fs::read_dir(&self.path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
        paths.retain(|path| is_manifest(path));

        let directory = Some(identify(&fs::metadata(&self.path)?));
        if paths.is_empty() && !self.last_valid.manifests.is_empty() && directory != self.last_valid.directory
        {
            return Err(io::Error::other(
                "it was replaced by an empty one, or its disk is not mounted, so its pods keep running",
            ));
        }

        Ok((paths, directory))
    }

    /// Returns the current version of a manifest if it is valid, or else its last valid one.
    fn load(
        &self,
        path: &Path,
        config: &NodeConfig,
        problems: &mut Vec<String>,
    ) -> Option<(Vec<u8>, Manifest)> {
        let last_valid = self.last_valid.manifests.get(path).and_then(|text| STANDARD.decode(text).ok());
        let with_manifest = |text: Vec<u8>| parse(&text, path, config).map(|manifest| (text, manifest));
        match complete_content(path, last_valid.as_deref()).and_then(with_manifest) {
            Ok(current) => return Some(current),
            Err(error) => problems.push(ErrorChain(&error).to_string()),
        }

        let previous = with_manifest(last_valid?).ok()?;
        problems.push("its last valid version keeps running".to_owned());
        Some(previous)
    }

    fn save(&mut self, valid: LastValid) -> io::Result<()> {
        if self.is_saved && valid == self.last_valid {
            return Ok(());
        }

        self.last_valid = valid;
        let result = self.last_valid.write_file_and_directory(&self.record);
        self.is_saved = result.is_ok();
        result
    }

    /// Logs each problem once, not at every rescan.
    fn report(&mut self, errors: BTreeMap<PathBuf, String>) {
        for (path, error) in errors.iter().filter(|(path, error)| self.errors.get(*path) != Some(*error)) {
            tracing::warn!(path = %path.display(), error, "problem in a static pod manifest; correct or remove the file");
        }
        self.errors = errors;
    }
}

/// Checks the file name, because editors leave temporary and backup files behind.
fn is_manifest(path: &Path) -> bool {
    let hidden = path.file_name().is_some_and(|n| n.as_encoded_bytes().starts_with(b"."));
    let known = |end: &OsStr| ["yaml", "yml", "json"].iter().any(|known| end.eq_ignore_ascii_case(known));
    !hidden && path.extension().is_some_and(known) && !path.is_dir()
}

/// The first part of a manifest can be a valid pod without its volumes.
fn complete_content(path: &Path, last_valid: Option<&[u8]>) -> Result<Vec<u8>, ManifestError> {
    let text = content(path)?;
    if last_valid == Some(&text) {
        return Ok(text);
    }

    truncation::check(&text, last_valid)?;
    if path.canonicalize().is_ok_and(|path| writers::open_files().contains(&path)) {
        return Err(ManifestError::BeingWritten);
    }
    Ok(text)
}

fn content(path: &Path) -> Result<Vec<u8>, ManifestError> {
    // Opening a FIFO would block.
    if !fs::metadata(path)?.is_file() {
        return Err(ManifestError::NotAFile);
    }

    let mut text = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut text)?;
    if text.len() as u64 > MAX_BYTES {
        return Err(ManifestError::TooLarge);
    }
    Ok(text)
}
