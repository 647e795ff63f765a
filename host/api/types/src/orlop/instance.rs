//! Instance, which is cluster-scoped.

use crate::core::v1::Taint;
use crate::meta::v1::{ObjectMeta, Time};
use crate::resources::INSTANCES;
use crate::{kind, string_enum};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// A machine that a cloud plugin creates, and that joins as a node.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Instance {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// Written by administrators or by the autoscaler.
    pub spec: InstanceSpec,
    /// Written by the cloud controller manager.
    pub status: InstanceStatus,
}

kind!(Instance, INSTANCES, metadata);

/// `spec`
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InstanceSpec {
    /// The name of the cloud plugin.
    pub cloud: String,
    /// The first labels of its Node.
    pub labels: BTreeMap<String, String>,
    /// The first taints of its Node.
    pub taints: Vec<Taint>,
    /// Passed to the plugin.
    pub parameters: Option<Value>,
    /// What the machine runs at its first start.
    pub user_data: String,
}

/// `status`. It serializes as a merge patch, which can remove only the message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InstanceStatus {
    /// Where the instance is in its life.
    pub phase: InstancePhase,
    /// When the phase began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<Time>,
    /// What the instance waits for, or why it failed.
    pub message: Option<String>,
    /// The provider's name for the machine, once it exists.
    #[serde(rename = "providerID", skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// The name under which the machine joins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,
}

string_enum! {
    /// `status.phase`
    #[derive(Default)]
    pub enum InstancePhase {
        /// No plugin has handled it yet.
        #[default]
        Pending,
        /// The provider creates the machine.
        Provisioning,
        /// The provider returns errors. The instance is retried.
        Failed,
        /// The machine runs, but its node is not ready.
        Joining,
        /// Its node has been ready.
        Running,
        /// It was deleted, and its pods are evicted.
        Draining,
        /// The provider deletes the machine.
        Deleting,
    }
}

impl InstancePhase {
    /// Whether the machine has started, and is not being removed.
    #[must_use]
    pub const fn is_started(&self) -> bool {
        matches!(self, Self::Joining | Self::Running)
    }
}
