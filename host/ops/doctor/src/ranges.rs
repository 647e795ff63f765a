//! Finds overlaps between the cluster's address ranges and the addresses of its hosts. Pure.

use crate::Report;
use crate::read::entry;
use crate::views::NodeHealth;
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use std::net::IpAddr;

/// The address ranges with which a cluster was created.
pub struct Ranges<'a> {
    /// The comma-separated CIDRs of pods.
    pub pods: &'a str,
    /// The comma-separated CIDRs of Services.
    pub services: &'a str,
    /// Whether the nodes route the pod ranges. Otherwise, pods may share a network with the hosts.
    pub has_pod_network: bool,
}

/// A CIDR, with an IPv4 address in its IPv6-mapped form.
#[derive(Clone, Copy)]
struct Prefix {
    bits: u128,
    host_bits: u32,
}

impl Prefix {
    fn of_address(address: IpAddr) -> Self {
        let address = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        Self { bits: address.to_bits(), host_bits: 0 }
    }

    fn parse(cidr: &str) -> Option<Self> {
        let (address, length) = cidr.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let width: u32 = if address.is_ipv4() { 32 } else { 128 };
        Some(Self { host_bits: width.checked_sub(length.parse().ok()?)?, ..Self::of_address(address) })
    }

    fn overlaps(self, other: Self) -> bool {
        (self.bits ^ other.bits).unbounded_shr(self.host_bits.max(other.host_bits)) == 0
    }
}

fn prefixes(cidrs: &str) -> impl Iterator<Item = (&str, Prefix)> {
    cidrs.split(',').filter_map(|cidr| Some((cidr, Prefix::parse(cidr)?)))
}

impl Ranges<'_> {
    /// Describes the overlaps of the ranges with each other, and of each with the first of the named `addresses` in it.
    #[must_use]
    pub fn overlaps(&self, addresses: &[(String, IpAddr)]) -> Vec<String> {
        let mut overlaps = Vec::new();
        for (pods, range) in prefixes(self.pods) {
            for (services, _) in prefixes(self.services).filter(|(_, other)| range.overlaps(*other)) {
                overlaps.push(format!("the pod range {pods} overlaps with the Service range {services}"));
            }
        }

        let routed_pods = if self.has_pod_network { self.pods } else { "" };
        for (kind, cidrs) in [("pod", routed_pods), ("Service", self.services)] {
            for (cidr, range) in prefixes(cidrs) {
                let inside = addresses.iter().find(|(_, ip)| range.overlaps(Prefix::of_address(*ip)));
                if let Some((name, ip)) = inside {
                    overlaps.push(format!("the {kind} range {cidr} overlaps with {name} ({ip})"));
                }
            }
        }
        overlaps
    }
}

/// Checks the ranges in the ConfigMap `kube-public/cluster-info`.
pub(crate) fn check(info: &ConfigMap, nodes: &[NodeHealth], report: &mut Report) {
    let mut addresses = Vec::new();
    if let Ok(ip) = entry(info, "virtual-ip").parse() {
        addresses.push(("the virtual IP".to_owned(), ip));
    }
    for node in nodes {
        let ips = node.status.addresses.iter().filter_map(|it| it.address.parse().ok());
        addresses.extend(ips.map(|ip| (format!("node {}", node.name()), ip)));
    }

    let ranges = Ranges {
        pods: entry(info, "cluster-cidr"),
        services: entry(info, "service-cidr"),
        has_pod_network: entry(info, "network") != "none",
    };
    for overlap in ranges.overlaps(&addresses) {
        let remedy = "the ranges cannot be changed: give the host another address, or move the workloads to a new \
                      cluster; until then, an address that is used twice is unreachable";
        report.warning("cidr-overlap", "the cluster's address ranges", &overlap, remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    #[test]
    fn ranges_that_contain_each_other_or_a_node_are_reported() {
        let nodes = [json!({"metadata": {"name": "a"}, "status": {"addresses": [{"address": "10.9.0.2"}]}})]
            .map(decoded);

        for (pods, services, network, expected) in [
            ("10.244.0.0/16,fd00:244::/56", "10.96.0.0/16,fd00:96::/112", "vxlan", 0),
            ("10.0.0.0/8", "10.96.0.0/16", "vxlan", 2),
            ("10.96.4.0/24", "10.96.0.0/16", "vxlan", 1),
            ("10.244.0.0/16,fd00::/56", "10.96.0.0/16,fd00::/112", "vxlan", 1),
            ("10.244.0.0/16", "10.9.0.0/16", "none", 1),
            ("10.9.0.0/16", "10.96.0.0/16", "none", 0),
        ] {
            let info = json!({"data": {"cluster-cidr": pods, "service-cidr": services, "network": network}});
            let mut report = Report::default();
            check(&decoded(info), &nodes, &mut report);
            assert_eq!(report.findings.len(), expected, "{pods} {services}");
        }
    }
}
