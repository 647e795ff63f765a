//! Names that nodes, the `local-path` provisioner and the API server share for volumes backed by a directory on a node.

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
