//! Finds the directories that the cluster has lost track of, and reports them on the Node.
//!
//! A restore of the cluster loses the volumes that are newer than its backup. Their PVCs are then created again, and the
//! provisioner reads the report so that it gives them no empty directory.

use super::{Expiring, Owner, directories};
use crate::config::NodeConfig;
use crate::objects::FIRST_READ_TIMEOUT;
use crate::volumes::local_path::{after_move, disk};
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{HAS_ORPHANS, LIMIT_ON, ORPHANS, PersistentVolume, RESTORING_ON};
use orlop_client::transfer::{KeptState, KeptVolume};
use orlop_client::{Api, ApiClient, ApiError, ListOptions, Patch};
use orlop_types::core::v1 as core;
use serde_json::json;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Keeps the annotation below the API's size limit.
const MAX_REPORTED: usize = 500;

/// Why the node cannot tell which directories are orphans. Retryable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScanError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("invalid PersistentVolume")]
    Decode(#[from] serde_json::Error),
    #[error("cannot list the directories of the volumes")]
    Io(#[from] io::Error),
}

/// Which directories a search returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those that the cluster has lost track of.
    Lost,
    /// Also those of volumes that were deleted on purpose, with the policy `Retain`.
    Unused,
    /// Also those of another node's volumes. This node may have had that name, or may share a directory with that node.
    All,
}

/// What a PersistentVolume means for a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Unrelated,
    /// It is that volume's directory on this node.
    Current,
    /// It is that volume's directory on a node of another name.
    OfOtherNode,
    /// The volume has left it for another node.
    Left,
}

/// Returns the directories with a record, except those that are erased in time. Blocks.
fn recorded(config: &NodeConfig) -> io::Result<Vec<(PathBuf, Owner)>> {
    // A disk that is not mounted must not pass for one without orphans.
    disk::ensure_mounted(config, &config.local_path_dir)?;

    let mut all = directories(config)?;
    all.retain(|path| Expiring::named(path.clone()).is_none());
    // The original of a data directory that was copied still has all volumes.
    all.retain(|path| after_move(config, path.clone()) == *path);

    Ok(all.into_iter().filter_map(|path| Owner::read(&path).map(|owner| (path, owner))).collect())
}

fn relation(volume: &PersistentVolume, directory: &Path, owner: &Owner, node: &str) -> Relation {
    let Some(its_node) = volume.provisioned_on() else {
        // An operator may have written a PersistentVolume for the directory.
        let is_inside = volume.directory().is_some_and(|path| Path::new(path).starts_with(directory));
        return if is_inside { Relation::Current } else { Relation::Unrelated };
    };

    if !directory.ends_with(volume.name()) {
        Relation::Unrelated
    } else if volume.annotation(RESTORING_ON) == Some(node) || its_node == node && !owner.is_superseded {
        Relation::Current
    } else if its_node != node && owner.node().as_deref() == Some(its_node) && !owner.is_superseded {
        Relation::OfOtherNode
    } else {
        Relation::Left
    }
}

/// Returns the directories that no PersistentVolume of this node refers to.
pub(crate) async fn find(
    config: &Arc<NodeConfig>,
    client: &dyn ApiClient,
    scope: Scope,
) -> Result<Vec<KeptVolume>, ScanError> {
    // A directory is created after its PersistentVolume, so the directories are listed first.
    let own = config.clone();
    let mut found = tokio::task::spawn_blocking(move || recorded(&own)).await.map_err(io::Error::other)??;
    found.retain(|(_, owner)| scope != Scope::Lost || !owner.is_released);

    // The node's own volumes usually account for all directories, which spares the list of the whole cluster's.
    let mut left = BTreeSet::new();
    for label_selector in [format!("{LIMIT_ON}={}", config.node_name), String::new()] {
        if found.is_empty() {
            break;
        }

        for object in Api::<core::PersistentVolume>::all(client)
            .undecoded()
            .list_matching(&ListOptions::labels(label_selector))
            .await?
        {
            let volume = PersistentVolume::of(&object)?;
            found.retain(|(path, owner)| match relation(&volume, path, owner, &config.node_name) {
                Relation::Unrelated => true,
                Relation::Current => false,
                Relation::OfOtherNode => scope == Scope::All,
                Relation::Left => {
                    left.insert(path.clone());
                    true
                }
            });
        }
    }

    let describe = move || {
        let mut orphans = Vec::new();
        for (path, mut owner) in found {
            if left.contains(&path) && !owner.is_superseded {
                owner = supersede(&path, owner)?;
            }

            let state = if owner.is_released { KeptState::Retained } else { KeptState::Orphaned };
            let path = path.to_string_lossy().into_owned();
            orphans.push(KeptVolume { path, state, deleted: None, expires: None, manifest: owner.manifest });
        }
        io::Result::Ok(orphans)
    };
    Ok(tokio::task::spawn_blocking(describe).await.map_err(io::Error::other)??)
}

/// Marks a directory as outdated, unless it has received new data since `seen` was read.
fn supersede(path: &Path, seen: Owner) -> io::Result<Owner> {
    let _guard = super::RENAMES.lock();
    if !path.try_exists()? || Owner::read(path).is_none_or(|current| current.manifest != seen.manifest) {
        return Ok(seen);
    }

    let owner = Owner { is_superseded: true, ..seen };
    owner.save(path)?;
    Ok(owner)
}

/// What a Node's label and annotation [`ORPHANS`] say.
#[derive(Default)]
pub(crate) struct Report {
    claims: Option<String>,
    paths: Vec<PathBuf>,
}

impl Report {
    /// Looks for orphans, and writes the result to the Node.
    pub(crate) async fn publish(
        config: &Arc<NodeConfig>,
        client: &dyn ApiClient,
        node: Option<&Object>,
    ) -> Result<Self, ScanError> {
        let mut claims = BTreeSet::new();
        let mut paths = Vec::new();
        for orphan in find(config, client, Scope::Lost).await? {
            claims.extend(PersistentVolume::from_value(&orphan.manifest)?.claim().map(ToString::to_string));
            paths.push(orphan.path.into());
        }

        let claims: Vec<String> = claims.into_iter().take(MAX_REPORTED).collect();
        let report = Self { claims: (!claims.is_empty()).then(|| claims.join(",")), paths };

        // With the Node's resourceVersion, a result from before a restore is not written to the restored Node.
        if let Some(node) = node.filter(|node| !report.is_on(node)) {
            let metadata = json!({
                "resourceVersion": node.meta().resource_version.to_string(),
                "labels": {ORPHANS: report.label()},
                "annotations": {ORPHANS: report.claims},
            });
            let nodes = Api::<core::Node>::all(client).with_timeout(FIRST_READ_TIMEOUT);
            nodes.patch(node.name(), Patch::strategic(json!({"metadata": metadata}))).await?;
        }
        Ok(report)
    }

    fn label(&self) -> Option<&'static str> {
        self.claims.as_ref().map(|_| HAS_ORPHANS)
    }

    fn is_on(&self, node: &Object) -> bool {
        node.label(ORPHANS) == self.label() && node.annotation(ORPHANS) == self.claims
    }

    /// Returns whether the Node has this report, and none of its orphans was discarded or brought back.
    pub(crate) async fn is_current(&self, node: &Object) -> bool {
        for path in &self.paths {
            if !tokio::fs::try_exists(path).await.unwrap_or(true) {
                return false;
            }
        }
        self.is_on(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::local_path::{PROVISIONED_BY, PROVISIONER, SELECTED_NODE};

    fn on(node: &str) -> Object {
        let annotations = json!({PROVISIONED_BY: PROVISIONER, SELECTED_NODE: node});
        Object::from_value(&json!({"metadata": {"name": "pvc-1", "annotations": annotations}, "spec": {}}))
            .unwrap()
    }

    #[test]
    fn a_directory_that_its_volume_has_left_stays_outdated_when_the_volume_returns() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("pvc-1");
        std::fs::create_dir(&path).unwrap();
        let relation_to = |node| {
            relation(&PersistentVolume::of(&on(node)).unwrap(), &path, &Owner::read(&path).unwrap(), "here")
        };

        Owner::of(&on("former-name"), false).save(&path).unwrap();
        assert!(relation_to("former-name") == Relation::OfOtherNode);

        Owner::of(&on("here"), false).save(&path).unwrap();
        assert!(relation_to("here") == Relation::Current && relation_to("there") == Relation::Left);

        supersede(&path, Owner::read(&path).unwrap()).unwrap();
        assert!(relation_to("here") == Relation::Left);
    }
}
