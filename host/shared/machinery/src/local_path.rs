//! Names that nodes, the `local-path` provisioner and the API server share for volumes backed by a directory on a node.

mod view;

pub use view::{ClaimRef, PersistentVolume, Phase};

/// The `provisioner` of the StorageClasses, and the finalizer of the volumes.
pub const PROVISIONER: &str = "orlop.dev/local-path";
/// Node annotation: the directory that holds one subdirectory per volume, named after the volume.
pub const FOLDER: &str = "orlop.dev/local-path-folder";
/// Volume label: the node that must now remove the volume's directory.
pub const REMOVE_ON: &str = "orlop.dev/remove-on";
/// The volume's `status.reason` once the node has removed the directory.
pub const REMOVED: &str = "Removed";
/// Label of a volume: the node that may create its directory. The node empties the value once the directory exists, so
/// that a lost directory is reported and not created again. Volumes provisioned by 0.1 do not have the label.
pub const CREATE_ON: &str = "orlop.dev/create-on";
/// Label of a volume whose size is enforced where the file system can do that: the node that has its directory. Volumes
/// provisioned by 0.1 do not have the label, because they may already be larger than their size.
pub const LIMIT_ON: &str = "orlop.dev/limit-on";
/// Annotation of a StorageClass, which the provisioner copies to its volumes. With `false`, the node erases a deleted
/// volume at once.
pub const KEEP_DELETED: &str = "orlop.dev/keep-deleted";
/// Annotation of a volume: the node that is receiving its data. No pod starts on such a volume, and its path and node
/// affinity may change.
pub const RESTORING_ON: &str = "orlop.dev/restoring-on";
/// Annotation of a `local` or `hostPath` volume that Orlop has not provisioned: the node that has its files, or
/// [`ANY_NODE`]. That node starts no pod on the volume if the files are gone, and no other node does without a copy.
pub const EXPECTS_DATA: &str = "orlop.dev/expects-data";
/// The value of [`EXPECTS_DATA`] after a restore of the cluster, whose hosts may all be new.
pub const ANY_NODE: &str = "*";
/// Label of a Node: [`HAS_ORPHANS`] or [`NOT_REPORTED`]. The annotation of the same name lists the PVCs whose data is in
/// directories that no volume refers to, as `NAMESPACE/NAME` separated by commas. The name has no dot, because a field
/// path in the provisioner's manifest cannot contain one.
pub const ORPHANS: &str = "orlop/orphaned-volumes";
/// The node has directories that no volume refers to.
pub const HAS_ORPHANS: &str = "true";
/// The node has not compared its directories with the volumes since the cluster was restored.
pub const NOT_REPORTED: &str = "unknown";
/// Annotation of a volume: the provisioner that has created it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Annotation of a `local-path` volume: the node that has its directory.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
