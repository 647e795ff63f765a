//! The `replicaset-controller`, which maintains the desired number of pods of each ReplicaSet.

use orlop_replicas::Flavor;
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct ReplicaSet;

static FLAVOR: Flavor = Flavor {
    api_version: "apps/v1",
    resource: "replicasets",
    kind: "ReplicaSet",
    selector: |selector| Selector::from_label_selector(selector).map_err(|e| e.to_string()),
    terminating_replicas: true,
};

impl Controller for ReplicaSet {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        orlop_replicas::reconcile(&FLAVOR, item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("replicaset/manifest.json");
