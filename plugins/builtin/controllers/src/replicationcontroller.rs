//! The `replicationcontroller-controller`, which maintains the desired number of pods of each ReplicationController.
//!
//! As upstream, it reuses the ReplicaSet logic with a different kind and selector format.

use orlop_replicas::Flavor;
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct ReplicationController;

static FLAVOR: Flavor = Flavor {
    api_version: "v1",
    resource: "replicationcontrollers",
    kind: "ReplicationController",
    selector: |selector| match selector.as_object() {
        Some(map) if !map.is_empty() => Ok(Selector::from_map(selector)),
        _ => Ok(Selector::nothing()),
    },
    terminating_replicas: false,
};

impl Controller for ReplicationController {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        orlop_replicas::reconcile(&FLAVOR, item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("replicationcontroller/manifest.json");
