//! The `node-lifecycle-controller`, which detects nodes without heartbeats and taints nodes based on their conditions.
//!
//! A heartbeat is an update of the node's Lease or status. Their timestamps come from the node's clock, so the
//! controller only checks that they change, and stores in its memo when it saw the change.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/nodelifecycle`.

mod evictions;
mod health;
mod taints;

use orlop_sdk::controller::{Controller, Item, Plan};
use serde::Deserialize;

/// The plugin.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NodeLifecycle {
    /// The time without heartbeats after which a node's state is Unknown.
    pub(crate) node_monitor_grace_period_seconds: i64,
    /// The same grace period for a node that has never reported.
    pub(crate) node_startup_grace_period_seconds: i64,
    /// The number of unhealthy nodes per second and zone whose pods are evicted.
    pub(crate) node_eviction_rate: f64,
    /// The eviction rate when a large zone is unhealthy.
    pub(crate) secondary_node_eviction_rate: f64,
    /// Zones with more nodes than this are large. In a smaller unhealthy zone, no pods are evicted.
    pub(crate) large_cluster_size_threshold: usize,
    /// The fraction of unhealthy nodes at which a zone is unhealthy.
    pub(crate) unhealthy_zone_threshold: f64,
}

impl Default for NodeLifecycle {
    fn default() -> Self {
        Self {
            node_monitor_grace_period_seconds: 50,
            node_startup_grace_period_seconds: 60,
            node_eviction_rate: 0.1,
            secondary_node_eviction_rate: 0.01,
            large_cluster_size_threshold: 50,
            unhealthy_zone_threshold: 0.55,
        }
    }
}

impl Controller for NodeLifecycle {
    fn new(config: &[u8]) -> Result<Self, String> {
        let plugin: Self = orlop_sdk::parse_config(config)?;
        if plugin.node_monitor_grace_period_seconds < 1 || plugin.node_startup_grace_period_seconds < 1 {
            return Err("config: grace periods must be at least one second".into());
        }
        Ok(plugin)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        let reconcile =
            if item.key.name == evictions::KEY { evictions::reconcile } else { health::reconcile };
        reconcile(self, item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("node_lifecycle/manifest.json");
