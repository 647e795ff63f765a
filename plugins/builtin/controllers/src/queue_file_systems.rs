//! The `queue-file-systems-controller`, which gives each user of a BatchQueue a PVC for each of its `fileSystems`.
//!
//! Pods reach the file systems only through these PVCs, so the restricted Pod Security Standard still applies to them.
//!
//! Invariant: only a namespace whose pods have a fixed UID gets one, because root in a pod would own the file system.

use orlop_sdk::controller::{Controller, Item, Meta, Object, Plan, Write};
use orlop_sdk::serde_json::{Value, json};
use serde::Deserialize;

/// The path follows in hexadecimal. `orlop queue submit`, UserIdentity and the nodes rely on this name.
const CLAIM_PREFIX: &str = "orlop-fs-";
const QUEUE_LABEL: &str = "orlop.dev/queue";
/// With it, UserIdentity enforces the UID or rejects all pods.
const UID_ANNOTATION: &str = "orlop.dev/uid";
const VOLUMES: &str = "persistentvolumes";
const CLAIMS: &str = "persistentvolumeclaims";

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct QueueFileSystems;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct QueueSpec {
    parent: String,
    file_systems: Option<Vec<String>>,
}

impl Controller for QueueFileSystems {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        writes(item).map_or_else(Plan::error, Plan::writes)
    }
}

fn writes(item: &Item<'_>) -> Result<Vec<Write>, String> {
    // The garbage collector deletes the volumes of a deleted namespace.
    let namespace = item.object::<Object<Value>>()?.map(|namespace| namespace.metadata);
    let Some(namespace) = namespace.filter(|it| !it.is_being_deleted()) else { return Ok(Vec::new()) };

    let paths = file_systems(&namespace, &item.input("queues")?);
    let volumes: Vec<Object<Value>> = item.input("volumes")?;
    let claims: Vec<Object<Value>> = item.input("claims")?;

    let mut writes = Vec::new();
    for path in &paths {
        if !volumes.iter().any(|volume| volume.metadata.name == volume_name(&namespace, path)) {
            writes.push(create_volume(&namespace, path));
        }
    }

    for volume in volumes.iter().filter(|volume| volume.metadata.name.starts_with(CLAIM_PREFIX)) {
        let name = &volume.metadata.name;
        let path = paths.iter().find(|path| volume_name(&namespace, path) == *name);
        let claim = claims.iter().find(|claim| {
            claim.metadata.namespace == namespace.name
                && volume.spec["claimRef"]["name"] == claim.metadata.name
        });

        // A PVC is found through its volume, so it is created last and deleted first.
        writes.extend(match (path, claim) {
            (_, Some(claim)) if claim.metadata.is_being_deleted() => Some(remove(CLAIMS, &claim.metadata)),
            (None, Some(claim)) => Some(remove(CLAIMS, &claim.metadata)),
            (None, None) => Some(remove(VOLUMES, &volume.metadata)),
            (Some(_), _) if volume.metadata.is_being_deleted() => Some(remove(VOLUMES, &volume.metadata)),
            (Some(path), None) => Some(create_claim(&namespace, path)),
            (Some(_), Some(claim)) => rebind(volume, claim),
        });
    }
    Ok(writes)
}

/// Returns the paths that the namespace's queue names or inherits.
fn file_systems(namespace: &Meta, queues: &[Object<QueueSpec>]) -> Vec<String> {
    let find = |name: &String| queues.iter().find(|queue| queue.metadata.name == *name);
    let is_for_user = namespace.annotations.contains_key(UID_ANNOTATION);
    let queue = namespace.labels.get(QUEUE_LABEL).filter(|_| is_for_user).and_then(find);

    // Parents can form a cycle.
    let mut ancestry = std::iter::successors(queue, |queue| find(&queue.spec.parent)).take(queues.len());
    ancestry.find_map(|queue| queue.spec.file_systems.clone()).unwrap_or_default()
}

fn claim_name(path: &str) -> String {
    let digits: Vec<_> = path.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("{CLAIM_PREFIX}{}", digits.concat())
}

fn volume_name(namespace: &Meta, path: &str) -> String {
    format!("{}-{}", claim_name(path), namespace.uid)
}

/// A node neither creates a hostPath of the type Directory, nor applies an fsGroup to it. The size has no effect.
fn create_volume(namespace: &Meta, path: &str) -> Write {
    let owner = json!({
        "apiVersion": "v1", "kind": "Namespace", "name": namespace.name, "uid": namespace.uid, "controller": true,
    });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": volume_name(namespace, path), "ownerReferences": [owner]},
        "spec": {
            "hostPath": {"path": path, "type": "Directory"},
            "claimRef": {"namespace": namespace.name, "name": claim_name(path)},
            "persistentVolumeReclaimPolicy": "Retain",
            "accessModes": ["ReadWriteMany"],
            "capacity": {"storage": "1"},
        },
    });
    Write::create("v1", VOLUMES, "", volume).ignoring("AlreadyExists")
}

fn create_claim(namespace: &Meta, path: &str) -> Write {
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": claim_name(path)},
        "spec": {
            "volumeName": volume_name(namespace, path),
            "storageClassName": "",
            "accessModes": ["ReadWriteMany"],
            "resources": {"requests": {"storage": "1"}},
        },
    });
    Write::create("v1", CLAIMS, &namespace.name, claim)
        .ignoring("AlreadyExists")
        .ignoring("NamespaceTerminating")
}

/// Pairs a volume and its PVC again after one of them was replaced.
fn rebind(volume: &Object<Value>, claim: &Object<Value>) -> Option<Write> {
    let is_stale = match volume.spec["claimRef"]["uid"].as_str().filter(|uid| !uid.is_empty()) {
        Some(uid) => uid != claim.metadata.uid,
        None => claim.status["phase"] == "Lost",
    };

    let patch = json!({"spec": {"claimRef": {"uid": claim.metadata.uid}}});
    is_stale.then(|| Write::patch("v1", VOLUMES, &volume.metadata, patch).ignoring("NotFound"))
}

/// The files are kept, and running pods keep their mounts. Finished pods would hold a PVC for days.
fn remove(resource: &str, object: &Meta) -> Write {
    let write = if object.is_being_deleted() {
        Write::patch("v1", resource, object, json!({"metadata": {"finalizers": null}}))
    } else {
        Write::delete("v1", resource, object)
    };
    write.ignoring("NotFound")
}

/// The manifest.
pub const MANIFEST: &str = include_str!("queue_file_systems/manifest.json");
