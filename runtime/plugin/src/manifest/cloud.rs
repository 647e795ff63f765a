//! The manifest section of a cloud plugin.

use super::{ManifestError, check_len, field};
use serde::{Deserialize, Serialize};

/// What a cloud plugin can do; documented in `wit/cloud/cloud.wit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CloudManifest {
    /// The features whose operations the plugin implements.
    pub features: Vec<Feature>,
}

/// A group of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Feature {
    /// Machines.
    Instances,
    /// Load balancers for Services.
    LoadBalancers,
    /// Routes to the pods of each node.
    Routes,
    /// Volumes for PVCs.
    Volumes,
}

impl CloudManifest {
    pub(super) fn check(&self) -> Result<(), ManifestError> {
        if !self.features.contains(&Feature::Instances) {
            return Err(field(
                "cloud.features",
                "must include `instances`, which is needed to identify nodes",
            ));
        }
        check_len("cloud.features", self.features.len())
    }
}
