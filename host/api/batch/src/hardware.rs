//! The names that a queue gives to GPU models and node features, for options such as `--gres=gpu:a100:1`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The extended resource of a GPU, unless a [`GpuType`] names another.
pub const GPU_RESOURCE: &str = "nvidia.com/gpu";

/// In a queue's limits, this and the name of a [`GpuType`] stand for the GPUs of that type, as in `gpu:a100`.
pub const GPU_TYPE_PREFIX: &str = "gpu:";

/// A GPU model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
#[serde(default, rename_all = "camelCase")]
pub struct GpuType {
    /// The labels of the nodes whose GPUs are of this model.
    pub node_selector: BTreeMap<String, String>,
    /// The extended resource of these GPUs. The default is [`GPU_RESOURCE`].
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub resource: Option<String>,
    /// The DeviceClass that selects these GPUs, instead of `resource`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub device_class: Option<String>,
}

impl GpuType {
    /// Returns the resource that a container requests to get such a GPU.
    #[must_use]
    pub fn resource_name(&self) -> String {
        match (&self.device_class, &self.resource) {
            (Some(class), _) => format!("deviceclass.resource.kubernetes.io/{class}"),
            (None, Some(resource)) => resource.clone(),
            (None, None) => GPU_RESOURCE.to_owned(),
        }
    }
}

/// A property of some nodes, such as a fast network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeFeature {
    /// The labels of the nodes that have it.
    pub node_selector: BTreeMap<String, String>,
}
