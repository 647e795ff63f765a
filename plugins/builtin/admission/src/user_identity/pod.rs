//! The parts of a pod that both phases read.

use serde_json::Value;

/// The name of the home's volume, and of its PVC.
pub(crate) const HOME_VOLUME: &str = "orlop-home";
pub(crate) const EPHEMERAL_CONTAINERS: &str = "ephemeralContainers";
pub(crate) const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", EPHEMERAL_CONTAINERS];

/// Returns the items of an optional list.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Whether an item of the list has this value in `field`.
pub(crate) fn has_item(list: &Value, field: &str, value: &str) -> bool {
    items(list).iter().any(|item| item[field] == value)
}
