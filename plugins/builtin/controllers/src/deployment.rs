//! The `deployment-controller`, which rolls out Deployments through ReplicaSets.
//!
//! The logic records its changes in a [`model::Rollout`], a copy of the state, and then emits one patch per changed
//! object. Source of the behavior: `k8s.io/kubernetes/pkg/controller/deployment`.

mod model;
mod revision;
mod rollout;
mod scale;
mod status;

use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct Deployment;

impl Controller for Deployment {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        rollout::reconcile(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("deployment/manifest.json");
