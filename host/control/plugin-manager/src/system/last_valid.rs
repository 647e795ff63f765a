//! Saves the plugin policy that is in effect, because after a restart the file and the object may not fit each other.

use super::selection::Versions;
use orlop_policy_file::PolicyFile;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;

/// The record's name in the directory of the policy files' copies.
const FILE_NAME: &str = "last-plugin-policy.json";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LastValid {
    pub(super) versions: Versions,
    pub(super) refused_file: Option<RefusedFile>,
}

/// A file under which a plugin would not load. That cannot be found out again until the plugin runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct RefusedFile {
    pub(super) text: String,
    pub(super) plugin: String,
    pub(super) message: String,
}

fn path(file: &PolicyFile) -> Option<PathBuf> {
    Some(file.copy()?.with_file_name(FILE_NAME))
}

impl LastValid {
    pub(super) fn read(file: &PolicyFile) -> io::Result<Option<Self>> {
        let Some(path) = path(file).filter(|path| path.exists()) else { return Ok(None) };
        Ok(Some(serde_json::from_slice(&std::fs::read(path)?)?))
    }

    pub(super) fn write(&self, file: &PolicyFile) -> io::Result<()> {
        let Some(path) = path(file) else { return Ok(()) };
        orlop_durable::create_dir_all(path.parent().unwrap_or(&path), 0o700)?;
        orlop_durable::write(&path, serde_json::to_vec(self)?, orlop_durable::PRIVATE)
    }
}
