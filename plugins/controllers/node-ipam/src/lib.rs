//! Gives every node a range of addresses for its pods: the `node-ipam-controller`.
//!
//! There is one key for all nodes, so that no two decisions are made at the same time, and one pass serves all nodes that
//! wait. What is taken is read from the nodes themselves each time: nothing has to be remembered or repaired.
//!
//! Configuration: `clusterCIDR`, one range or one of each family with a comma between them; `nodeCIDRMaskSize` and
//! `nodeCIDRMaskSizeIPv6`; `serviceCIDR`, from which no node gets anything; `embeddedIn`, a range of IPv6 that
//! gives each node a second range, whose last 32 bits are its first one.
//!
//! Source of the behaviour and the words: `k8s.io/kubernetes/pkg/controller/nodeipam`.

mod allocator;
mod cidr;
mod pool;

use cidr::Cidr;
use orlop_sdk::controller::{Controller, Item, Plan};
use pool::Pool;
use serde::Deserialize;

/// The plugin.
#[derive(Debug)]
pub struct NodeIpam {
    /// One for each family, in the order of the configuration.
    pools: Vec<Pool>,
    /// Nobody gets anything of these.
    reserved: Vec<Cidr>,
    embedded_in: Option<Cidr>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Config {
    #[serde(rename = "clusterCIDR")]
    cluster_cidr: String,
    #[serde(rename = "nodeCIDRMaskSize")]
    node_cidr_mask_size: u8,
    #[serde(rename = "nodeCIDRMaskSizeIPv6")]
    node_cidr_mask_size_ipv6: u8,
    #[serde(rename = "serviceCIDR")]
    service_cidr: String,
    embedded_in: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster_cidr: "10.244.0.0/16".into(),
            node_cidr_mask_size: 24,
            node_cidr_mask_size_ipv6: 64,
            service_cidr: String::new(),
            embedded_in: String::new(),
        }
    }
}

impl Controller for NodeIpam {
    fn new(config: &[u8]) -> Result<Self, String> {
        let config: Config = orlop_sdk::parse_config(config)?;
        let pool = |cidr: Cidr| {
            let (field, size) = if cidr.is_ipv4() {
                ("nodeCIDRMaskSize", config.node_cidr_mask_size)
            } else {
                ("nodeCIDRMaskSizeIPv6", config.node_cidr_mask_size_ipv6)
            };
            Pool::new(cidr, size).map_err(|why| format!("config: {field}: {why}"))
        };
        let clusters =
            cidr::parse_list(&config.cluster_cidr).map_err(|e| format!("config: clusterCIDR: {e}"))?;
        let reserved =
            cidr::parse_list(&config.service_cidr).map_err(|e| format!("config: serviceCIDR: {e}"))?;
        let embedded_in =
            cidr::parse_list(&config.embedded_in).map_err(|e| format!("config: embeddedIn: {e}"))?.pop();
        if embedded_in.is_some_and(|range| {
            range.is_ipv4() || range.prefix() > 96 || !clusters.iter().all(|c| c.is_ipv4())
        }) {
            return Err(
                "config: embeddedIn: must be of IPv6 and at least a /96, beside a clusterCIDR of IPv4".into(),
            );
        }
        match clusters.as_slice() {
            [_] => {}
            [one, other] if one.is_ipv4() != other.is_ipv4() => {}
            _ => return Err("config: clusterCIDR: must be one range, or one of IPv4 and one of IPv6".into()),
        }
        Ok(Self { pools: clusters.into_iter().map(pool).collect::<Result<_, _>>()?, reserved, embedded_in })
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        allocator::allocate(self, item, now).unwrap_or_else(Plan::error)
    }
}

orlop_sdk::export_controller!(NodeIpam);
