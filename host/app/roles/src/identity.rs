//! Who and where a node was at its last start. After a change of its host, it continues as that node or stops.

use crate::directories::Layout;
use anyhow::{Result, bail};
use orlop_doctor::Code;
use orlop_node::NodeConfig;
use orlop_record::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The contents of `identity.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity {
    pub(super) name: String,
    data_dir: PathBuf,
    /// The birth time of the data directory, which tells it from a copy at the same path.
    created: Option<SystemTime>,
    /// Where a copy of this directory has taken over.
    moved_to: Option<PathBuf>,
    /// The directory from which the node moves at this start.
    #[serde(skip)]
    leaves: Option<PathBuf>,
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

        let known = certified_name(layout)
            .filter(|_| !layout.has_master_keys() || last.is_none() && layout.node().exists());
        let known = known.or_else(|| last.as_ref().map(|last| last.name.clone()));

        // Earlier releases let the flag rename a master.
        let is_bound = (last.is_some() || !layout.has_master_keys()) && !may_rename(layout);
        identity.name = match (flag, known) {
            (Some(flag), Some(known)) if flag != known && is_bound => {
                bail!(Code::FlagsConflict.error(format!(
                    "--node-name {flag}: this is the node {known}, and its volumes are bound to that name; remove \
                     the flag. To rename it, back up its volumes, delete the Node, run `orlop stop`, and then \
                     `orlop reset` on a master or `orlop rejoin` on a worker"
                )))
            }
            (Some(flag), _) => flag.to_owned(),
            (None, Some(known)) => known,
            (None, None) => nix::unistd::gethostname()?.to_string_lossy().to_lowercase(),
        };

        identity.created = layout.data().metadata().and_then(|directory| directory.created()).ok();
        identity.moved_to = None;
        if let Some(last) = last {
            last.ensure_is_latest_copy(layout, identity.created)?;
            if last.data_dir != layout.data() {
                ensure_was_reset(&last.data_dir, layout)?;
                identity.leaves = Some(last.data_dir.clone());
                identity.moved_from.insert(last.data_dir);
            }
        }

        identity.moved_from.remove(layout.data());
        layout.data().clone_into(&mut identity.data_dir);
        Ok(identity)
    }

    /// Fails if newer data may be in another copy of the directory.
    fn ensure_is_latest_copy(&self, layout: &Layout, created: Option<SystemTime>) -> Result<()> {
        let data = layout.data().display();

        if let Some(copy) = self.moved_to.as_ref().filter(|copy| *copy != layout.data()) {
            bail!(Code::FlagsConflict.error(format!(
                "this node has moved from {data} to {}, which has newer data; correct --data-dir. To return to the older \
                 data, delete {}",
                copy.display(),
                layout.identity().display()
            )));
        }

        let is_replaced = self.created.zip(created).is_some_and(|(before, now)| before != now);
        if is_replaced && self.data_dir == layout.data() && layout.run().exists() {
            bail!(Code::FlagsConflict.error(format!(
                "{data} was replaced by a copy, and containers may still be writing to the original. Put that back, run \
                 `orlop stop`, and copy it again. If it is lost, run that command on the copy"
            )));
        }
        Ok(())
    }

    /// Tells the node agent which volumes have moved with the data directory, and warns of those that have not.
    pub(super) fn locate_volumes(&mut self, config: &mut NodeConfig) {
        let current = config.local_path_dir.canonicalize().unwrap_or_else(|_| config.local_path_dir.clone());
        if config.local_path_dir == self.data_dir.join("volumes") {
            config.moved_volume_dirs = self.moved_from.iter().map(|data| data.join("volumes")).collect();
        }

        for former in std::mem::take(&mut self.volume_dirs).into_iter().filter(|it| *it != current) {
            let has_moved = config.moved_volume_dirs.contains(&former);
            let count = volumes(&former).filter(|name| !(has_moved && current.join(name).exists())).count();

            if count > 0 {
                config.warn_of_volumes_in(&former);
            }

            // Once all are copied, a volume that is missing here has been deleted.
            if count > 0 || !has_moved {
                self.volume_dirs.insert(former);
            }
        }
        config.earlier_volume_dirs = self.volume_dirs.iter().cloned().collect();
        self.volume_dirs.insert(current);
    }

    /// Only logs a failure, so that a node with a full disk starts.
    pub(super) fn store_or_warn(&self, layout: &Layout) {
        if let Err(error) = self.write_file(&layout.identity()) {
            tracing::warn!(error = %orlop_apimachinery::ErrorChain(&error), "cannot record the node's identity");
        }

        // The original must not start again. It may be read-only by now, or a link to this directory.
        if let Some(former) = self.leaves.as_deref().map(|data| Layout::former(data).identity())
            && let Ok(Some(left)) = Self::read_file_if_intact(&former)
            && left.data_dir != self.data_dir
        {
            let _ = Self { moved_to: Some(self.data_dir.clone()), ..left }.write_file(&former);
        }
    }
}

/// Records the identity of a node that last ran a release without one, so that its data directory can be moved.
pub fn record_if_missing(layout: &Layout) {
    if !layout.identity().exists()
        && layout.node().exists()
        && let Some(name) = certified_name(layout)
    {
        let data_dir = layout.data().to_owned();
        let volume_dirs = BTreeSet::from([data_dir.join("volumes")]);
        Identity { name, data_dir, volume_dirs, ..Identity::default() }.store_or_warn(layout);
    }
}

/// Returns the names of the volumes in a directory.
fn volumes(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|entry| PathBuf::from(entry.file_name()));
    names.filter(|name| name.to_string_lossy().starts_with("pvc-") && name.extension().is_none())
}

/// Returns the name in the node's client certificate. The masters accept no other from a worker.
fn certified_name(layout: &Layout) -> Option<String> {
    if layout.rejoin().exists() {
        return None;
    }

    let certificate = std::fs::read_to_string(layout.pki().join("node-client.crt")).ok()?;
    Some(orlop_pki::describe(&certificate)?.subject.strip_prefix("system:node:")?.to_owned())
}

/// Whether the node is rejoining, or has no pods or certificate that are tied to its name.
fn may_rename(layout: &Layout) -> bool {
    let is_certified = !layout.has_master_keys() && certified_name(layout).is_some();
    !layout.node().exists() && (layout.rejoin().exists() || !is_certified)
}

/// Fails if containers may still use the files in `former`, or if the copy has records that lead there.
fn ensure_was_reset(former: &Path, layout: &Layout) -> Result<()> {
    let from = former.display();
    let to = layout.data().display();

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
