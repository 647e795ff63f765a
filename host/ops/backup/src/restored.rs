//! Marks the objects of a restored store whose data may be elsewhere, before any controller or node reads them.
//!
//! The store has gone back in time, and the disks have not. A node may have volumes that the store does not know, and a
//! new host lacks those that it knows.

use orlop_apimachinery::local_path::{
    ANY_NODE, EXPECTS_DATA, FOLDER, NOT_REPORTED, ORPHANS, PersistentVolume, Phase,
};
use orlop_cacher::storage::{self, StorageError};
use orlop_store::{Op, Pages, Span, Store, StoreError, Txn};
use serde_json::Value;

pub(crate) const VOLUMES: &str = "/registry/persistentvolumes/";
const NODES: &str = "/registry/minions/";

/// The objects of a store cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum ObjectsError {
    /// The store failed, or cannot decrypt an object.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An object is not in the storage format.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// An object has a field of the wrong type.
    #[error("invalid stored object")]
    Decode(#[from] serde_json::Error),
}

/// Returns the keys and objects below `prefix`.
pub(crate) async fn read(
    store: &dyn Store,
    prefix: &'static str,
) -> Result<Vec<(Vec<u8>, Value)>, ObjectsError> {
    let mut pages = Pages::of(store, Span::below(prefix.into())).await?;

    let mut objects = Vec::new();
    while let Some(page) = pages.next().await? {
        for stored in page {
            let (json, _) = storage::open(&stored.value)?;
            objects.push((stored.key.to_vec(), serde_json::from_slice(&json)?));
        }
    }
    Ok(objects)
}

async fn write(store: &dyn Store, key: Vec<u8>, object: &Value) -> Result<(), ObjectsError> {
    store.urgent_txn(Txn::of([Op::Put { key: key.into(), value: storage::encode(object)? }])).await?;
    Ok(())
}

/// Marks the nodes that must report their orphans, and the volumes that must not start empty. `is_current` tells from a
/// kubelet version whether a node can report. Idempotent.
///
/// # Errors
/// [`ObjectsError`]
pub async fn mark_restored(
    store: &dyn Store,
    own_node: &str,
    is_current: impl Fn(&str) -> bool,
) -> Result<(), ObjectsError> {
    // Nodes that cannot report have not recorded which volumes have data either.
    let mut is_recorded = true;
    for (key, mut node) in read(store, NODES).await? {
        if !node["metadata"]["annotations"][FOLDER].is_string() {
            continue;
        }

        let is_current =
            is_current(node["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default());
        is_recorded &= is_current;
        if is_current || node["metadata"]["name"] == own_node {
            node["metadata"]["labels"][ORPHANS] = NOT_REPORTED.into();
            write(store, key, &node).await?;
        }
    }

    for (key, mut manifest) in read(store, VOLUMES).await? {
        // The node never creates the directory of a `local-path` volume a second time.
        let volume = PersistentVolume::from_value(&manifest)?;
        if volume.directory().is_none() || volume.provisioned_on().is_some() {
            continue;
        }

        // A volume for one node waits on all others anyway.
        let is_for_many = orlop_apimachinery::json::items(&manifest["spec"]["accessModes"])
            .any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany");
        let waits_everywhere = match volume.annotation(EXPECTS_DATA) {
            Some(_) => is_for_many,
            None => !is_recorded && volume.phase() == Phase::Bound,
        };
        if waits_everywhere {
            manifest["metadata"]["annotations"][EXPECTS_DATA] = ANY_NODE.into();
            write(store, key, &manifest).await?;
        }
    }
    Ok(())
}
