//! The fields of PVCs, PVs and StorageClasses that controllers read, named as in the API.

use orlop_sdk::apimachinery::Quantity;
use orlop_sdk::controller::Meta;
use orlop_sdk::serde_json::{Value, json};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The resource name of PVCs.
pub const CLAIMS: &str = "persistentvolumeclaims";
/// The resource name of PVs.
pub const VOLUMES: &str = "persistentvolumes";
/// The PVC annotation that names the provisioner of its volume.
pub const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The PVC annotation that names the node which the scheduler selected.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The PV annotation that names the provisioner which created it and will delete it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The annotation that marks the default StorageClass.
pub const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
/// The legacy StorageClass annotation, which takes precedence over the field.
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// A resource list, of which only `storage` is read.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub struct Size {
    pub storage: Quantity,
}

/// A PersistentVolumeClaim.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Claim {
    pub metadata: Meta,
    pub spec: ClaimSpec,
    pub status: ClaimStatus,
}

/// The spec of a PVC.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimSpec {
    pub access_modes: Vec<String>,
    pub data_source_ref: Value,
    pub resources: Resources,
    pub selector: Value,
    pub storage_class_name: Option<String>,
    pub volume_attributes_class_name: String,
    pub volume_mode: String,
    pub volume_name: String,
}

/// The resource requests of a PVC.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub requests: Size,
}

/// The status of a PVC.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimStatus {
    pub access_modes: Vec<String>,
    pub capacity: Size,
    pub phase: String,
}

impl Claim {
    /// Returns the StorageClass name. An empty name requests no class, and `None` accepts the default.
    #[must_use]
    pub fn class(&self) -> Option<&str> {
        self.metadata.annotation(BETA_CLASS).or(self.spec.storage_class_name.as_deref())
    }

    /// The `claimRef` of its volume.
    #[must_use]
    pub fn reference(&self) -> Value {
        let Meta { namespace, name, uid, resource_version, .. } = &self.metadata;
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": name, "uid": uid,
            "resourceVersion": resource_version})
    }

    /// Whether the PVC is bound and requests more than its capacity.
    #[must_use]
    pub fn grows(&self) -> bool {
        self.status.phase == "Bound" && self.spec.resources.requests.storage > self.status.capacity.storage
    }
}

/// A PersistentVolume.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Volume {
    pub metadata: Meta,
    pub spec: VolumeSpec,
    pub status: Phase,
}

/// The spec of a PV.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeSpec {
    pub access_modes: Vec<String>,
    pub capacity: Size,
    pub claim_ref: Option<ClaimRef>,
    pub csi: Option<Csi>,
    pub persistent_volume_reclaim_policy: String,
    pub storage_class_name: String,
    pub volume_attributes_class_name: String,
    pub volume_mode: String,
}

/// The PVC that a PV is bound to. Without a UID, the PV is only reserved for a PVC of this name.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ClaimRef {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

/// Identifies a volume to its CSI driver.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Csi {
    pub driver: String,
    pub volume_handle: String,
}

/// The status of a volume or a pod.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Phase {
    pub reason: String,
    pub phase: String,
}

impl Volume {
    /// Returns the StorageClass name, or an empty string.
    #[must_use]
    pub fn class(&self) -> &str {
        self.metadata.annotation(BETA_CLASS).unwrap_or(&self.spec.storage_class_name)
    }

    /// Whether the PV is bound to or reserved for this PVC.
    #[must_use]
    pub fn is_for(&self, claim: &Meta) -> bool {
        self.spec.claim_ref.as_ref().is_some_and(|to| {
            to.namespace == claim.namespace
                && to.name == claim.name
                && (to.uid.is_empty() || to.uid == claim.uid)
        })
    }
}

/// A StorageClass.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Class {
    pub metadata: Meta,
    pub parameters: BTreeMap<String, String>,
    pub provisioner: String,
    pub reclaim_policy: String,
    pub volume_binding_mode: String,
}

impl Class {
    /// Whether the class is marked as the default.
    #[must_use]
    pub fn is_default(&self) -> bool {
        let keys = [IS_DEFAULT, "storageclass.beta.kubernetes.io/is-default-class"];
        keys.iter().any(|key| self.metadata.annotation(key) == Some("true"))
    }
}

/// A pod that references a PVC.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: Meta,
    pub spec: Placed,
    pub status: Phase,
}

/// The spec of a pod or of a VolumeAttachment.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Placed {
    pub node_name: String,
}

impl Pod {
    /// Whether it will never run again.
    #[must_use]
    pub fn is_terminated(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }
}
