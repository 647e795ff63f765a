//! Claims, volumes and their classes, as controllers read them. Fields are named as in the API.

use orlop_sdk::apimachinery::Quantity;
use orlop_sdk::controller::Meta;
use orlop_sdk::serde_json::{Value, json};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The resource of claims.
pub const CLAIMS: &str = "persistentvolumeclaims";
/// The resource of volumes.
pub const VOLUMES: &str = "persistentvolumes";
/// Annotation of a claim: who is to make its volume.
pub const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// Annotation of a claim: where the scheduler wants its volume.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a volume: who made it, and will delete it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Annotation of a class: claims that name none get it.
pub const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
/// The annotation that named classes before there was a field; it still comes first.
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// A list of resources, of which storage is the only one that counts.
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

/// What a claim asks for.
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

/// How much a claim asks for.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub requests: Size,
}

/// What a claim has got.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimStatus {
    pub access_modes: Vec<String>,
    pub capacity: Size,
    pub phase: String,
}

impl Claim {
    /// The name of its class: empty where it wants none, `None` where the default is fine.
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

    /// Whether it is bound and asks for more than it has.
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

/// What a volume offers.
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

/// Whom a volume is for; without a uid it is only kept for a claim of this name.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ClaimRef {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

/// What a CSI driver knows a volume by.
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
    /// The name of its class; empty for none.
    #[must_use]
    pub fn class(&self) -> &str {
        self.metadata.annotation(BETA_CLASS).unwrap_or(&self.spec.storage_class_name)
    }

    /// Whether it is bound to this claim, or kept for it.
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
    /// Whether it says that it is the default.
    #[must_use]
    pub fn is_default(&self) -> bool {
        let keys = [IS_DEFAULT, "storageclass.beta.kubernetes.io/is-default-class"];
        keys.iter().any(|key| self.metadata.annotation(key) == Some("true"))
    }
}

/// A pod that names a claim.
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
