//! Marks the objects of a restored store whose data may be elsewhere, before any controller or node reads them.
//!
//! The store has gone back in time, and the disks have not. A node may have volumes that the store does not know, and a
//! new host lacks those that it knows.

use crate::volumes::NodeState;
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{
    ANY_NODE, EXPECTS_DATA, FOLDER, NOT_REPORTED, ORPHANS, PersistentVolume, Phase,
};
use orlop_cacher::storage::{self, StorageError};
use orlop_store::{Op, Pages, Span, Store, StoreError, Txn};
use orlop_types::resources::PERSISTENT_VOLUMES;
use orlop_types::{kind, nullable};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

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
    /// The object with this key has a field of the wrong type.
    #[error("invalid stored object {0}")]
    Invalid(String, #[source] serde_json::Error),
    /// An object is not valid JSON, or has a field of the wrong type.
    #[error("invalid stored object")]
    Decode(#[from] serde_json::Error),
}

/// How a PersistentVolume can be mounted.
#[derive(Default, Deserialize)]
#[serde(default)]
struct VolumeAccess {
    spec: AccessSpec,
}

kind!(VolumeAccess, PERSISTENT_VOLUMES);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AccessSpec {
    #[serde(deserialize_with = "nullable")]
    access_modes: Vec<String>,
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

/// Decodes a stored object. It is still changed as JSON, which keeps the fields that its type does not know.
fn decode<K: orlop_types::Decode>(key: &[u8], manifest: &Value) -> Result<K, ObjectsError> {
    K::from_manifest(manifest)
        .map_err(|error| ObjectsError::Invalid(String::from_utf8_lossy(key).into(), error))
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
    for (key, mut manifest) in read(store, NODES).await? {
        let node: Arc<Object> = decode(&key, &manifest)?;
        if node.annotation(FOLDER).is_none() {
            continue;
        }

        let is_current =
            is_current(decode::<NodeState>(&key, &manifest)?.kubelet_version().unwrap_or_default());
        is_recorded &= is_current;
        if is_current || node.name() == own_node {
            json_patch::merge(&mut manifest, &json!({"metadata": {"labels": {ORPHANS: NOT_REPORTED}}}));
            write(store, key, &manifest).await?;
        }
    }

    for (key, mut manifest) in read(store, VOLUMES).await? {
        // The node never creates the directory of a `local-path` volume a second time.
        let volume = PersistentVolume::from_value(&manifest)?;
        if volume.directory().is_none() || volume.provisioned_on().is_some() {
            continue;
        }

        // A volume for one node waits on all others anyway.
        let modes = decode::<VolumeAccess>(&key, &manifest)?.spec.access_modes;
        let is_for_many = modes.iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany");
        let waits_everywhere = match volume.annotation(EXPECTS_DATA) {
            Some(_) => is_for_many,
            None => !is_recorded && volume.phase() == Phase::Bound,
        };
        if waits_everywhere {
            json_patch::merge(&mut manifest, &json!({"metadata": {"annotations": {EXPECTS_DATA: ANY_NODE}}}));
            write(store, key, &manifest).await?;
        }
    }
    Ok(())
}
