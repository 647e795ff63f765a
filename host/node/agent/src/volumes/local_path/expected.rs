//! Keeps pods and backups off a `local` or `hostPath` volume whose data is missing or outdated.
//!
//! Such a volume is only a path, and any node may have an empty directory or somebody else's files there. The
//! PersistentVolume therefore names the one node that has its data, in [`EXPECTS_DATA`]. The directory that a volume has
//! left records that in a file, because a restore of the cluster or an old manifest can lead the volume back there.

use super::foreign;
use crate::config::NodeConfig;
use crate::objects::FIRST_READ_TIMEOUT;
use crate::volumes::error::SetupError;
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{ANY_NODE, EXPECTS_DATA, PersistentVolume};
use orlop_client::transfer::VolumeContents;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_types::core::v1 as core;
use orlop_types::core::v1::Pod;
use serde_json::json;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file that marks a directory which the volume of this name has left. Other volumes may still use the directory.
fn moved_marker(directory: &Path, volume: &PersistentVolume) -> PathBuf {
    directory.join(format!(".orlop-moved-{:.200}", volume.name()))
}

fn has_moved(directory: &Path, volume: &PersistentVolume) -> bool {
    moved_marker(directory, volume).symlink_metadata().is_ok()
}

/// Returns the node that has the volume's data, if that is another one.
pub(super) fn other_node<'a>(config: &NodeConfig, volume: &'a PersistentVolume) -> Option<&'a str> {
    volume.annotation(EXPECTS_DATA).filter(|node| *node != ANY_NODE && *node != config.node_name)
}

/// Records that the volume's latest data is on another node from now on. Blocks.
pub(super) fn mark_moved(directory: &Path, volume: &PersistentVolume) -> io::Result<()> {
    let text =
        "This volume was moved to another node. Delete this file to let its pods use these older files.\n";
    orlop_durable::write(moved_marker(directory, volume), text, orlop_durable::PUBLIC)
}

/// Marks `path` if its volume was restored on another node while this one, whose object is `node`, was away. Blocks.
pub(crate) fn mark_if_left(
    config: &NodeConfig,
    node: &Object,
    volume: &Object,
    path: &Path,
) -> io::Result<()> {
    let volume = PersistentVolume::of(volume)?;
    let has_left = other_node(config, &volume).is_some() && !volume.is_usable_on(node);

    if has_left && foreign::has_files(path)? && !has_moved(path, &volume) {
        mark_moved(&foreign::resolve(path)?, &volume)?;
    }
    Ok(())
}

/// Returns what the node has at `path`, which is the volume's. Blocks.
pub(super) fn contents(
    config: &NodeConfig,
    volume: &PersistentVolume,
    path: &Path,
) -> io::Result<VolumeContents> {
    if has_moved(path, volume) {
        return Ok(VolumeContents::Lost);
    }

    let was_used = config.volumes_in_use.users(path).map_err(io::Error::other)?.contains_key(volume.name());
    let has_files = path.exists() && !path.is_dir() || foreign::has_files(path)?;
    let is_expected =
        volume.annotation(EXPECTS_DATA).is_some_and(|node| node == ANY_NODE || node == config.node_name);

    Ok(match (has_files, was_used) {
        (true, true) => VolumeContents::OwnFiles,
        (true, false) => VolumeContents::Files,
        (false, false) if is_expected && !config.volumes_in_use.is_in_memory(path)? => VolumeContents::Lost,
        (false, _) => VolumeContents::Empty,
    })
}

/// Returns the node that has the data of a volume for one node, unless this node has that data too. Blocks.
pub(super) fn node_with_data(
    config: &NodeConfig,
    object: &Object,
    path: &Path,
) -> io::Result<Option<String>> {
    let volume = PersistentVolume::of(object)?;
    let modes = object.value_at("spec.accessModes");
    let is_for_many =
        modes.as_array().into_iter().flatten().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany");
    let Some(node) = other_node(config, &volume).filter(|_| !is_for_many) else { return Ok(None) };

    // Files that no pod has written here are a copy that the operator has made, or are on a file server.
    let users = config.volumes_in_use.users(path).map_err(io::Error::other)?;
    let is_here = users.contains_key(volume.name()) || users.is_empty() && foreign::has_written_files(path)?;
    Ok((!is_here).then(|| node.to_owned()))
}

pub(in crate::volumes) async fn ensure_has_data(
    config: &Arc<NodeConfig>,
    pod: &Pod,
    object: &Arc<Object>,
) -> Result<(), SetupError> {
    let volume = PersistentVolume::of(object).map_err(io::Error::from)?;
    let Some(path) = volume.directory().filter(|_| volume.provisioned_on().is_none()).map(PathBuf::from)
    else {
        return Ok(());
    };
    // Each pod of a DaemonSet is meant to have its own node's directory.
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let is_per_node = owners.any(|owner| owner.kind == "DaemonSet" && owner.controller == Some(true));

    let config = config.clone();
    let object = object.clone();
    let check = move || {
        let name = volume.name().to_owned();
        if has_moved(&path, &volume) {
            return Err(SetupError::Moved { marker: moved_marker(&path, &volume), volume: name });
        }
        if !is_per_node && let Some(node) = node_with_data(&config, &object, &path)? {
            return Err(SetupError::DataElsewhere { volume: name, node });
        }

        match contents(&config, &volume, &path)? {
            VolumeContents::Lost => Err(SetupError::DataExpected { path, volume: name }),
            _ => Ok(()),
        }
    };
    tokio::task::spawn_blocking(check).await.map_err(io::Error::other)?
}

/// Records on a PersistentVolume that this node has its files, unless it names another node already.
pub(in crate::volumes) async fn record_data(
    client: &dyn ApiClient,
    node: &str,
    name: &str,
    uid: &str,
) -> Result<(), ApiError> {
    let volumes = Api::<core::PersistentVolume>::all(client).with_timeout(FIRST_READ_TIMEOUT);
    let object = volumes.undecoded().get(name).await?;
    let is_due = |volume: PersistentVolume| {
        volume.uid() == uid
            && volume.provisioned_on().is_none()
            && volume.annotation(EXPECTS_DATA).is_none_or(|known| known == ANY_NODE)
    };
    if !PersistentVolume::of(&object).is_ok_and(is_due) {
        return Ok(());
    }

    let patch = json!({"metadata": {"uid": uid, "annotations": {EXPECTS_DATA: node}}});
    volumes.patch_status(name, Patch::strategic(patch)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn volume(name: &str, expects_data: Option<&str>) -> PersistentVolume {
        let annotations = expects_data.map_or_else(|| json!({}), |node| json!({EXPECTS_DATA: node}));
        PersistentVolume::from_value(&json!({"metadata": {"name": name, "annotations": annotations}}))
            .unwrap()
    }

    #[test]
    fn an_empty_directory_is_lost_only_where_the_volume_has_had_other_files() {
        let root = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("node", [192, 0, 2, 1].into(), root.path().join("node"));
        let path = root.path().join("data");
        let found = |expects_data| contents(&config, &volume("1", expects_data), &path).unwrap();

        let cases = [None, Some("other"), Some("node"), Some(ANY_NODE)];
        let [empty, lost] = [VolumeContents::Empty, VolumeContents::Lost];
        assert_eq!(cases.map(found), [empty, empty, lost, lost]);

        fs::create_dir(&path).unwrap();
        assert_eq!(found(Some("node")), lost);
        config.volumes_in_use.renew(&path, "1", "uid").unwrap();
        assert_eq!(found(Some("node")), empty);

        fs::rename(&path, root.path().join("replaced")).unwrap();
        fs::create_dir(&path).unwrap();
        assert_eq!(found(Some("node")), lost);
    }

    #[test]
    fn a_volume_for_one_node_is_used_only_where_its_data_is() {
        let root = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("node", [192, 0, 2, 1].into(), root.path().join("node"));
        let path = root.path().join("data");
        let elsewhere = |mode: &str| {
            let metadata = json!({"name": "alice", "annotations": {EXPECTS_DATA: "other"}});
            let volume =
                Object::from_value(&json!({"metadata": metadata, "spec": {"accessModes": [mode]}})).unwrap();
            node_with_data(&config, &volume, &path).unwrap().is_some()
        };
        assert!(elsewhere("ReadWriteOnce") && !elsewhere("ReadWriteMany"));

        fs::create_dir_all(path.join("copied")).unwrap();
        assert!(elsewhere("ReadWriteOnce"));
        fs::write(path.join("copied/rows"), "1").unwrap();
        assert!(!elsewhere("ReadWriteOnce"));
        config.volumes_in_use.renew(&path, "bob", "uid").unwrap();
        assert!(elsewhere("ReadWriteOnce"));
        config.volumes_in_use.renew(&path, "alice", "uid").unwrap();
        assert!(!elsewhere("ReadWriteOnce"));
    }

    #[test]
    fn the_files_that_a_volume_has_left_are_outdated_only_for_that_volume() {
        let root = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("node", [192, 0, 2, 1].into(), root.path().join("node"));
        fs::write(root.path().join("rows"), "10").unwrap();

        mark_moved(root.path(), &volume("1", None)).unwrap();
        let found = |uid| contents(&config, &volume(uid, None), root.path()).unwrap();
        assert_eq!(["1", "2"].map(found), [VolumeContents::Lost, VolumeContents::Files]);
    }
}
