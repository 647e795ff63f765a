//! The directories that a job shares with its user, and the one in which it starts.

use crate::{Context, Error};
use sha2::{Digest, Sha256};
use std::path::{Component, Path, PathBuf};

/// On a user's Namespace: the project directories, separated by commas.
pub const PROJECTS_ANNOTATION: &str = "orlop.dev/projects";

/// Returns the name of the PVC of a project directory.
#[must_use]
pub fn project_claim(directory: &Path) -> String {
    let digest = Sha256::digest(directory.as_os_str().as_encoded_bytes());
    format!("orlop-project-{}", hex::encode(&digest[..6]))
}

impl Context {
    /// The home, and then the queue's file systems and the projects.
    pub fn shared_directories(&self) -> impl Iterator<Item = &Path> {
        self.home.as_deref().into_iter().chain(self.file_systems()).chain(self.own_projects())
    }

    /// Only a user's namespace has them. One within the home needs no mount.
    pub(crate) fn file_systems(&self) -> impl Iterator<Item = &Path> {
        let queue = self.mandatory_queue.as_deref();
        let named = queue.and_then(|queue| self.ancestry(queue).find_map(|spec| spec.file_systems.as_ref()));
        let paths = named.into_iter().flatten().map(Path::new);
        paths.filter(|path| self.home.as_ref().is_some_and(|home| !path.starts_with(home)))
    }

    /// The projects that are not within a file system.
    pub(crate) fn own_projects(&self) -> impl Iterator<Item = &Path> {
        let projects = self.projects.iter().map(PathBuf::as_path);
        projects.filter(|project| !self.file_systems().any(|path| project.starts_with(path)))
    }

    /// Returns a path as a process in `base` would find it, if it has no symbolic links.
    pub(crate) fn resolve(&self, base: &Path, path: &str) -> PathBuf {
        let joined = match (Path::new(path).strip_prefix("~"), &self.home) {
            (Ok(relative), Some(home)) => home.join(relative),
            _ => base.join(path),
        };

        let mut resolved = PathBuf::new();
        for component in joined.components() {
            match component {
                Component::ParentDir => drop(resolved.pop()),
                other => resolved.push(other),
            }
        }
        resolved
    }

    pub(crate) fn is_shared(&self, path: &Path) -> bool {
        self.shared_directories().any(|shared| path.starts_with(shared))
    }

    pub(crate) fn not_shared(&self, path: PathBuf, advice: &'static str) -> Error {
        let shared = self.shared_directories().map(|it| it.display().to_string()).collect();
        Error::NotShared { path, shared, advice }
    }

    /// Without a home, a job has only the files of its image, and starts in the image's working directory.
    pub(crate) fn working_directory(&self, chdir: Option<&str>) -> Result<PathBuf, Error> {
        if self.home.is_none() {
            return Ok(chdir.unwrap_or(".").into());
        }

        let directory = self.resolve(&self.directory, chdir.unwrap_or("."));
        if !self.is_shared(&directory) {
            return Err(self.not_shared(directory, "submit it from one of them, or choose one with --chdir"));
        }
        Ok(directory)
    }
}
