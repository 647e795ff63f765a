//! What nodes, the provisioner of `local-path` and the API server tell each other about volumes that are folders of a node.

/// `provisioner` of the classes, and finalizer of the volumes.
pub const PROVISIONER: &str = "orlop.dev/local-path";
/// Annotation of a node: the folder in which each of its volumes has one of its own name.
pub const FOLDER: &str = "orlop.dev/local-path-folder";
/// Label of a volume: the node that is to remove its folder now.
pub const REMOVE_ON: &str = "orlop.dev/remove-on";
/// `status.reason` of a volume whose node has done so.
pub const REMOVED: &str = "Removed";
/// Label of a volume: the node that may create its directory. The node empties the value once the directory exists, so
/// that a lost directory is reported and not created again. Volumes provisioned by 0.1 do not have the label.
pub const CREATE_ON: &str = "orlop.dev/create-on";
