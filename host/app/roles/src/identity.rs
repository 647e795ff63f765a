//! Who and where a node was at its last start. After a change of its host, it continues as that node or stops.

use crate::directories::Layout;
use anyhow::{Result, bail};
use orlop_doctor::Code;
use orlop_node::NodeConfig;
use orlop_record::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The contents of `identity.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity {
    pub(super) name: String,
    data_dir: PathBuf,
    /// The earlier places of the data directory.
    moved_from: BTreeSet<PathBuf>,
    /// Every directory in which the node has created volumes.
    volume_dirs: BTreeSet<PathBuf>,
}

impl Record for Identity {
    const FORMAT: u32 = 1;
}

impl Identity {
    /// Returns the identity for this start, whose `--node-name` is `flag`. Changes nothing on the host.
    pub(super) fn resume(layout: &Layout, flag: Option<&str>) -> Result<Self> {
        let last = Self::read_file_if_intact(&layout.identity())?;
        let mut identity = last.clone().unwrap_or_default();

        let known = certified_name(layout).or_else(|| last.as_ref().map(|last| last.name.clone()));
        identity.name = match (flag, known) {
            (Some(flag), Some(known)) if flag != known && !may_rename(layout) => {
                bail!(Code::FlagsConflict.error(format!(
                    "--node-name {flag}: this is the node {known}, and its volumes are bound to that name; remove \
                     the flag. To rename it, drain and delete the Node, and run `orlop reset` on a master or \
                     `orlop rejoin` on a worker"
                )))
            }
            (Some(flag), _) => flag.to_owned(),
            (None, Some(known)) => known,
            (None, None) => nix::unistd::gethostname()?.to_string_lossy().to_lowercase(),
        };

        if let Some(last) = last.filter(|last| last.data_dir != layout.data()) {
            ensure_was_reset(&last.data_dir, layout)?;
            identity.moved_from.insert(last.data_dir);
        }
        identity.moved_from.remove(layout.data());
        layout.data().clone_into(&mut identity.data_dir);
        Ok(identity)
    }

    /// Tells the node agent which volumes have moved with the data directory, and warns of those that have not.
    pub(super) fn locate_volumes(&mut self, config: &mut NodeConfig) {
        let current = config.local_path_dir.canonicalize().unwrap_or_else(|_| config.local_path_dir.clone());
        if config.local_path_dir == self.data_dir.join("volumes") {
            config.moved_volume_dirs = self.moved_from.iter().map(|data| data.join("volumes")).collect();
        }

        for former in self.volume_dirs.iter().filter(|directory| **directory != current) {
            let has_moved = config.moved_volume_dirs.contains(former);
            let entries = std::fs::read_dir(former).into_iter().flatten().flatten();
            let in_use = entries
                .map(|entry| PathBuf::from(entry.file_name()))
                .filter(|name| name.to_string_lossy().starts_with("pvc-") && name.extension().is_none())
                .filter(|name| !(has_moved && current.join(name).exists()));

            if let count @ 1.. = in_use.count() {
                config.warnings.push(format!(
                    "{} still holds {count} of this node's volumes, which pods use there; do not delete it",
                    former.display()
                ));
            }
        }
        self.volume_dirs.insert(current);
    }

    /// Only logs a failure, so that a node with a full disk starts.
    pub(super) fn store_or_warn(&self, layout: &Layout) {
        if let Err(error) = self.write_file(&layout.identity()) {
            tracing::warn!(error = %orlop_apimachinery::ErrorChain(&error), "cannot record the node's identity");
        }
    }
}

/// Returns the name in a worker's client certificate, which is the only one that the masters accept from it.
fn certified_name(layout: &Layout) -> Option<String> {
    if layout.has_master_keys() || layout.rejoin().exists() {
        return None;
    }

    let certificate = std::fs::read_to_string(layout.pki().join("node-client.crt")).ok()?;
    Some(orlop_pki::describe(&certificate)?.subject.strip_prefix("system:node:")?.to_owned())
}

/// Whether the node has neither pods nor a certificate that are tied to its name.
fn may_rename(layout: &Layout) -> bool {
    !layout.node().exists() && certified_name(layout).is_none()
}

/// Fails if containers may still use the files in `former`, or if the copy has records that lead there.
fn ensure_was_reset(former: &Path, layout: &Layout) -> Result<()> {
    let (from, to) = (former.display(), layout.data().display());

    if Layout::former(former).run().exists() {
        bail!(Code::FlagsConflict.error(format!(
            "{to} was copied or moved from {from}, whose containers may still be writing there. With the directory at \
             {from}, run `orlop reset --keep-images --data-dir {from}`; then copy or move it again"
        )));
    }
    if layout.node().exists() {
        bail!(Code::FlagsConflict.error(format!(
            "{to} was copied or moved from {from}, and its containers refer to that path. Run `orlop reset \
             --keep-images --data-dir {to}`, which keeps objects and volumes"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
