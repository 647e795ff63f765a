//! The Container Device Interface (CDI): finds devices by name in the vendors' specification files.
//!
//! The files are read for each container that has CDI devices, because a DRA driver writes one just before the
//! container is created. All calls block.

mod edits;
mod spec;
#[cfg(test)]
mod tests;

pub use spec::{Spec, SpecError};

use orlop_apimachinery::ErrorChain;
use serde_json::Value;
use spec::Edits;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

/// The standard directories. A device in a later one overrides that in an earlier one.
pub const SPEC_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// The prefix of annotations whose values are comma-separated device names.
pub const ANNOTATION_PREFIX: &str = "cdi.k8s.io/";
/// How many invalid files an error lists.
const MAX_REPORTED_FILES: usize = 3;

/// Why a container cannot get its CDI devices.
#[derive(Debug, thiserror::Error)]
pub enum CdiError {
    /// No valid file defines the device.
    #[error("unresolvable CDI devices {name}: no specification in {directories:?} defines it{skipped}")]
    Unresolvable {
        /// The qualified name.
        name: String,
        /// Where it was looked for.
        directories: Vec<PathBuf>,
        /// The files that could not be used, and why.
        skipped: String,
    },
    /// Two files of one directory define the device.
    #[error("the CDI device {name} is defined in both {files:?}: remove one of them")]
    Conflict {
        /// The qualified name.
        name: String,
        /// The two files.
        files: [PathBuf; 2],
    },
    /// A device node is missing, or has another type.
    #[error("failed to stat CDI host device {path:?}")]
    HostDevice {
        /// Its path on the host.
        path: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
    /// The device needs an edit that runc would ignore or reject.
    #[error("the embedded runtime does not support {0} in a CDI specification: use containerd or CRI-O")]
    Unsupported(&'static str),
}

struct SpecFile {
    /// The index of its directory.
    priority: usize,
    path: PathBuf,
    spec: Spec,
}

/// The specifications of a host at one moment.
pub(crate) struct Registry {
    directories: Vec<PathBuf>,
    /// In order of increasing priority.
    files: Vec<SpecFile>,
    invalid: Vec<(PathBuf, SpecError)>,
}

impl Registry {
    /// Reads the directories. An invalid file affects only its own devices.
    pub(crate) fn load(directories: &[PathBuf]) -> Self {
        let (mut files, mut invalid) = (Vec::new(), Vec::new());
        for (priority, directory) in directories.iter().enumerate() {
            let paths: BTreeSet<PathBuf> = fs::read_dir(directory)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
                .filter(|path| path.extension().is_some_and(|e| e == "json" || e == "yaml") && path.is_file())
                .collect();
            for path in paths {
                match Spec::read(&path) {
                    Ok(spec) => files.push(SpecFile { priority, path, spec }),
                    Err(error) => invalid.push((path, error)),
                }
            }
        }
        Self { directories: directories.to_vec(), files, invalid }
    }

    pub(crate) fn has_kind(&self, kind: &str) -> bool {
        self.files.iter().any(|file| file.spec.kind == kind)
    }

    /// Applies the edits of the named devices to an OCI specification. The common edits of a file are applied once.
    pub(crate) fn inject(&self, names: &[String], oci: &mut Value) -> Result<(), CdiError> {
        let (mut devices, mut files) = (BTreeSet::new(), BTreeSet::new());
        for name in names.iter().filter(|name| devices.insert(*name)) {
            let (file, own) = self.find(name)?;
            if let Some(common) = file.spec.container_edits.as_ref().filter(|_| files.insert(&file.path)) {
                edits::apply(common, oci)?;
            }
            edits::apply(own, oci)?;
        }
        Ok(())
    }

    fn find(&self, name: &str) -> Result<(&SpecFile, &Edits), CdiError> {
        let mut found = self.files.iter().rev().filter_map(|file| Some((file, file.spec.device(name)?)));
        match (found.next(), found.next()) {
            (Some((a, _)), Some((b, _))) if a.priority == b.priority => {
                Err(CdiError::Conflict { name: name.to_owned(), files: [b.path.clone(), a.path.clone()] })
            }
            (Some(device), _) => Ok(device),
            (None, _) => Err(CdiError::Unresolvable {
                name: name.to_owned(),
                directories: self.directories.clone(),
                skipped: self
                    .invalid
                    .iter()
                    .take(MAX_REPORTED_FILES)
                    .map(|(path, error)| format!("; {} was skipped: {}", path.display(), ErrorChain(error)))
                    .collect(),
            }),
        }
    }
}
