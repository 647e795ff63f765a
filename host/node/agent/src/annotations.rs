//! The annotations with which a pod asks its node for more than its spec can express. Any tenant may set them.

use orlop_types::core::v1::Pod;

/// The containers get the node's binary.
pub(crate) const MOUNT_CLIENT: &str = "orlop.dev/mount-client";
/// A container sees only as many CPUs as its limit.
pub(crate) const CONFINE_CPUS: &str = "orlop.dev/confine-cpus";
/// `IfNotPresent` asks the registry for a tag that was not imported.
pub(crate) const REFRESH_IMAGES: &str = "orlop.dev/refresh-images";

pub(crate) fn is_set(pod: &Pod, annotation: &str) -> bool {
    pod.metadata.annotations.as_ref().and_then(|all| all.get(annotation)).is_some_and(|value| value == "true")
}
