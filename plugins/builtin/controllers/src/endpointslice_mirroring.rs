//! The `endpointslice-mirroring-controller`. Proxies read only EndpointSlices, so it copies the Endpoints that users
//! write for Services without a selector.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/endpointslicemirroring`.

mod mirror;

use orlop_sdk::controller::{Controller, Item, Plan};
use serde::Deserialize;

/// The plugin.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EndpointSliceMirroring {
    /// The maximum number of addresses to mirror from one subset.
    #[serde(default = "thousand")]
    max_endpoints_per_subset: usize,
}

const fn thousand() -> usize {
    1000
}

impl Controller for EndpointSliceMirroring {
    fn new(config: &[u8]) -> Result<Self, String> {
        let plugin: Self = orlop_sdk::parse_config(config)?;
        match plugin.max_endpoints_per_subset {
            1..=1000 => Ok(plugin),
            _ => Err("config: maxEndpointsPerSubset: must be 1 to 1000".into()),
        }
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        mirror::reconcile(item, self.max_endpoints_per_subset).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("endpointslice_mirroring/manifest.json");
