//! Changes the entries of a project's directory, and keeps each previous one in `.orlop-backup/N`.
//!
//! A link is moved, and never followed. A file is always whole. A directory is whole or absent.

use super::{Files, UpgradeError, inaccessible};
use orlop_durable::PUBLIC;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

const BACKUPS: &str = ".orlop-backup";
const DIRECTORY_MODE: u32 = 0o777;

pub(super) struct Backup {
    project: PathBuf,
    /// Created for the first change.
    directory: Option<PathBuf>,
}

impl Backup {
    pub(super) fn new(project: &Path) -> Self {
        Self { project: project.to_owned(), directory: None }
    }

    pub(super) fn into_directory(self) -> Option<PathBuf> {
        self.directory
    }

    /// Returns the backups of earlier runs, the latest first.
    pub(super) fn earlier(&self) -> impl Iterator<Item = PathBuf> {
        let backups = self.project.join(BACKUPS);
        self.numbers().into_iter().rev().map(move |number| backups.join(number.to_string()))
    }

    /// Moves an entry to the backup, if it exists.
    pub(super) fn remove(&mut self, name: &str) -> Result<(), UpgradeError> {
        let path = self.project.join(name);
        match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found.map_err(inaccessible(&path))?,
        };

        orlop_durable::rename(&path, self.directory()?.join(name)).map_err(inaccessible(&path))
    }

    /// Replaces an entry with files, whose paths start with its name.
    pub(super) fn replace(&mut self, name: &str, files: &Files) -> Result<(), UpgradeError> {
        let staging = self.directory()?.join(".new");
        for (path, bytes) in files {
            let path = staging.join(path);
            orlop_durable::create_dir_all(path.parent().unwrap_or(&staging), DIRECTORY_MODE)
                .and_then(|()| orlop_durable::write(&path, bytes, PUBLIC))
                .map_err(inaccessible(&path))?;
        }

        self.remove(name)?;
        let path = self.project.join(name);
        orlop_durable::rename(staging.join(name), &path).map_err(inaccessible(&path))?;
        fs::remove_dir(&staging).map_err(inaccessible(&staging))
    }

    /// Replaces a file that must not be absent at any time.
    pub(super) fn rewrite(&mut self, name: &str, text: &str) -> Result<(), UpgradeError> {
        let path = self.project.join(name);
        let previous = fs::read(&path).map_err(inaccessible(&path))?;
        let mode = path.metadata().map_err(inaccessible(&path))?.permissions().mode() & 0o777;

        let copy = self.directory()?.join(name);
        orlop_durable::write(&copy, previous, mode).map_err(inaccessible(&copy))?;
        orlop_durable::write(&path, text, mode).map_err(inaccessible(&path))
    }

    fn numbers(&self) -> Vec<u64> {
        let entries = fs::read_dir(self.project.join(BACKUPS)).into_iter().flatten().flatten();
        let mut numbers =
            Vec::from_iter(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()));
        numbers.sort_unstable();
        numbers
    }

    fn directory(&mut self) -> Result<PathBuf, UpgradeError> {
        if let Some(directory) = &self.directory {
            return Ok(directory.clone());
        }

        let backups = self.project.join(BACKUPS);
        orlop_durable::create_dir_all(&backups, DIRECTORY_MODE)
            .and_then(|()| orlop_durable::write(backups.join(".gitignore"), "*\n", PUBLIC))
            .map_err(inaccessible(&backups))?;

        // This fails if the directory exists, so no two runs share one.
        let number = self.numbers().last().map_or(1, |last| last.saturating_add(1));
        let directory = backups.join(number.to_string());
        fs::create_dir(&directory)
            .and_then(|()| orlop_durable::sync_parent(&directory))
            .map_err(inaccessible(&directory))?;
        Ok(self.directory.insert(directory).clone())
    }
}
