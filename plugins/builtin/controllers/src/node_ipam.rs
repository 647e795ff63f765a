//! The `node-ipam-controller`, which allocates a pod CIDR to every node.
//!
//! All nodes share one key, so allocations never race, and one pass serves all waiting nodes. The allocated CIDRs are
//! read from the nodes each time, so there is no state to persist or repair.
//! When the configured IPv4 CIDR is exhausted, nodes get their CIDRs from the ClusterCIDR objects, oldest first.
//!
//! Configuration:
//! - `clusterCIDR`: one CIDR, or one of each family separated by a comma.
//! - `nodeCIDRMaskSize` and `nodeCIDRMaskSizeIPv6`: the prefix length of a node's CIDR.
//! - `serviceCIDR`: excluded from allocation.
//! - `embeddedIn`: an IPv6 CIDR from which each node gets a second CIDR, whose last 32 bits are its IPv4 CIDR.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/nodeipam`.

mod allocator;
mod cidr;
mod cluster_cidrs;
mod pool;

use ipnet::IpNet;
use orlop_sdk::controller::{Controller, Item, Plan};
use pool::Pool;
use serde::Deserialize;

/// The plugin.
#[derive(Debug)]
pub struct NodeIpam {
    /// One for each family, in the order of the configuration.
    pools: Vec<Pool>,
    /// The CIDRs that are excluded from allocation.
    reserved: Vec<IpNet>,
    embedded_in: Option<IpNet>,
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
        let pool = |cidr: IpNet| {
            let (field, size) = if cidr::is_ipv4(cidr) {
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
            cidr::is_ipv4(range) || range.prefix_len() > 96 || !clusters.iter().all(|c| cidr::is_ipv4(*c))
        }) {
            return Err(
                "config: embeddedIn: must be an IPv6 CIDR of size /96 or larger, and requires an IPv4 clusterCIDR".into(),
            );
        }
        match clusters.as_slice() {
            [_] => {}
            [one, other] if cidr::is_ipv4(*one) != cidr::is_ipv4(*other) => {}
            _ => return Err("config: clusterCIDR: must be one CIDR, or one IPv4 and one IPv6 CIDR".into()),
        }
        Ok(Self { pools: clusters.into_iter().map(pool).collect::<Result<_, _>>()?, reserved, embedded_in })
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        allocator::allocate(self, item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("node_ipam/manifest.json");
