//! The fields of a PersistentVolume that tell where its data is, and whose it is.

use super::{PROVISIONED_BY, PROVISIONER, SELECTED_NODE};
use crate::{NodeSelector, Object};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// A view of a PersistentVolume.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PersistentVolume {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    uid: String,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    local: Option<Source>,
    host_path: Option<Source>,
    nfs: Option<serde::de::IgnoredAny>,
    csi: Option<serde::de::IgnoredAny>,
    volume_mode: String,
    claim_ref: Option<ClaimRef>,
    node_affinity: Option<NodeAffinity>,
    persistent_volume_reclaim_policy: String,
    storage_class_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Source {
    path: String,
    r#type: String,
}

#[derive(Clone, Debug, Deserialize)]
struct NodeAffinity {
    required: Value,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: Phase,
}

/// The phase of a PersistentVolume or a PVC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Phase {
    /// A PVC uses the volume.
    Bound,
    /// The volume's PVC was deleted.
    Released,
    /// The volume's PVC was deleted, and the volume cannot be reclaimed.
    Failed,
    /// The PVC's volume was deleted.
    Lost,
    /// `Pending` or `Available`.
    #[default]
    #[serde(other)]
    Unbound,
}

/// The PVC that a volume is or was bound to. Without a UID, the volume is only reserved for a PVC of this name.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ClaimRef {
    /// The PVC's namespace.
    pub namespace: String,
    /// The PVC's name.
    pub name: String,
    /// The PVC's UID.
    pub uid: String,
}

impl std::fmt::Display for ClaimRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl PersistentVolume {
    /// Reads the view of an object.
    ///
    /// # Errors
    /// If a field has the wrong type.
    pub fn of(object: &Object) -> Result<Self, serde_json::Error> {
        object.parse()
    }

    /// Reads the view of a manifest.
    ///
    /// # Errors
    /// If a field has the wrong type.
    pub fn from_value(manifest: &Value) -> Result<Self, serde_json::Error> {
        Self::deserialize(manifest)
    }

    /// Returns its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.metadata.name
    }

    /// Returns its UID.
    #[must_use]
    pub fn uid(&self) -> &str {
        &self.metadata.uid
    }

    /// Returns the value of a label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.get(key).map(String::as_str)
    }

    /// Returns the value of an annotation.
    #[must_use]
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.get(key).map(String::as_str)
    }

    /// Returns its phase.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.status.phase
    }

    /// Returns its PVC.
    #[must_use]
    pub const fn claim(&self) -> Option<&ClaimRef> {
        self.spec.claim_ref.as_ref()
    }

    /// Returns the name of its StorageClass, which may be empty.
    #[must_use]
    pub fn class(&self) -> &str {
        &self.spec.storage_class_name
    }

    /// Returns its path, if it is a directory on a node.
    #[must_use]
    pub fn directory(&self) -> Option<&str> {
        let source = self.spec.local.as_ref().or(self.spec.host_path.as_ref())?;
        let is_directory = matches!(source.r#type.as_str(), "" | "Directory" | "DirectoryOrCreate");

        (is_directory && self.spec.volume_mode != "Block").then_some(source.path.as_str())
    }

    /// Describes a volume that has no [`Self::directory`].
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match &self.spec {
            Spec { csi: Some(_), .. } => "a CSI volume",
            Spec { nfs: Some(_), .. } => "an NFS volume",
            Spec { volume_mode, .. } if volume_mode == "Block" => "a block device",
            Spec { host_path: Some(_), .. } => "a single file",
            _ => "a volume of another driver",
        }
    }

    /// Returns its node, if the `local-path` provisioner has created it.
    #[must_use]
    pub fn provisioned_on(&self) -> Option<&str> {
        self.annotation(SELECTED_NODE).filter(|_| self.annotation(PROVISIONED_BY) == Some(PROVISIONER))
    }

    /// Returns whether the `local-path` provisioner is deleting it, because its PVC was deleted.
    #[must_use]
    pub fn is_being_reclaimed(&self) -> bool {
        self.provisioned_on().is_some()
            && self.phase() == Phase::Released
            && self.spec.persistent_volume_reclaim_policy == "Delete"
    }

    /// Returns whether its node affinity lets pods use it on this Node.
    #[must_use]
    pub fn is_usable_on(&self, node: &Object) -> bool {
        self.spec.node_affinity.as_ref().is_none_or(|affinity| {
            NodeSelector::from_value(&affinity.required)
                .is_ok_and(|selector| selector.matches(node.name(), |key| node.label(key)))
        })
    }

    /// Returns its required node affinity, which is equal for the volumes of one node.
    #[must_use]
    pub fn node_affinity(&self) -> Option<&Value> {
        self.spec.node_affinity.as_ref().map(|affinity| &affinity.required)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_local_or_host_path_directory_is_a_directory_on_a_node() {
        for (spec, directory) in [
            (json!({"local": {"path": "/a"}}), Some("/a")),
            (json!({"hostPath": {"path": "/a", "type": "DirectoryOrCreate"}}), Some("/a")),
            (json!({"hostPath": {"path": "/a", "type": "Socket"}}), None),
            (json!({"local": {"path": "/dev/a"}, "volumeMode": "Block"}), None),
            (json!({"nfs": {"path": "/a", "server": "s"}}), None),
        ] {
            let volume = PersistentVolume::from_value(&json!({"spec": spec})).unwrap();
            assert_eq!(volume.directory(), directory, "{spec}");
        }
    }
}
