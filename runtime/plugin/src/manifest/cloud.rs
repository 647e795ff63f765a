//! The manifest's section of a cloud plugin.

use super::{ManifestError, check_len, field};
use serde::{Deserialize, Serialize};

/// What a cloud plugin can do; documented in `wit/cloud/cloud.wit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CloudManifest {
    /// It is asked for the operations of these.
    pub features: Vec<Feature>,
}

/// A group of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Feature {
    /// Machines.
    Instances,
    /// For Services.
    LoadBalancers,
    /// To the pods of each node.
    Routes,
    /// For claims.
    Volumes,
}

impl CloudManifest {
    pub(super) fn check(&self) -> Result<(), ManifestError> {
        if !self.features.contains(&Feature::Instances) {
            return Err(field("cloud.features", "must have `instances`, by which nodes are known"));
        }
        check_len("cloud.features", self.features.len())
    }
}
