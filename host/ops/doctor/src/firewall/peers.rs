//! The other nodes whose packets must reach this one. Pure.

use crate::ClusterRecord;
use crate::nodes::MAX_PROBED;
use crate::notes::{Members, Run};
use crate::views::NodeHealth;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    /// `None` stands for any node.
    pub(super) address: Option<IpAddr>,
    pub(super) is_master: bool,
}

/// Returns the source address of a node's packets, unless NAT may change it.
fn source(node: &NodeHealth) -> Option<IpAddr> {
    if node.is_behind_nat() || node.addresses("ExternalIP").next().is_some() {
        return None;
    }
    node.addresses("InternalIP").next()?.parse().ok()
}

/// Collects the peers from the store's members, a worker's `cluster.json`, and the Nodes, as far as each is known.
pub(crate) fn known_peers(
    run: &Run,
    members: &Members,
    record: &ClusterRecord,
    nodes: &[NodeHealth],
) -> Vec<Peer> {
    let voters = members.voters.iter().map(|member| member.address.as_str());
    let servers = record.masters.iter().filter_map(|url| url.strip_prefix("https://"));
    let masters = voters.chain(servers).filter_map(|address| address.parse::<SocketAddr>().ok());

    let mut is_master: BTreeMap<IpAddr, bool> =
        nodes.iter().filter_map(source).take(MAX_PROBED).map(|address| (address, false)).collect();
    is_master.extend(masters.map(|address| (address.ip(), true)));

    is_master
        .into_iter()
        .filter(|(address, _)| address.is_ipv4() && !address.is_loopback())
        .map(|(address, is_master)| Peer { address: Some(address), is_master })
        .filter(|peer| peer.address != run.address && peer.address != record.virtual_ip)
        .collect()
}
