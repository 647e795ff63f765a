//! The other nodes whose packets must reach this one. Pure.

use crate::network::is_behind_nat;
use crate::nodes::MAX_PROBED;
use crate::notes::{Members, Run};
use orlop_apimachinery::json::{items, pointer::text};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    /// `None` stands for any node.
    pub(super) address: Option<IpAddr>,
    pub(super) is_master: bool,
}

/// Returns the source address of a node's packets, unless NAT may change it.
fn source(node: &Value) -> Option<IpAddr> {
    let address = |kind: &str| items(&node["status"]["addresses"]).find(|it| it["type"] == kind);
    if is_behind_nat(node) || address("ExternalIP").is_some() {
        return None;
    }
    text(address("InternalIP")?, "/address").parse().ok()
}

/// Collects the peers from the store's members, a worker's `cluster.json`, and the Nodes, as far as each is known.
pub(crate) fn known_peers(run: &Run, members: &Members, record: &Value, nodes: &[Value]) -> Vec<Peer> {
    let voters = members.voters.iter().map(|member| member.address.as_str());
    let servers = items(&record["masters"]).filter_map(|url| url.as_str()?.strip_prefix("https://"));
    let masters = voters.chain(servers).filter_map(|address| address.parse::<SocketAddr>().ok());

    let mut is_master: BTreeMap<IpAddr, bool> =
        nodes.iter().filter_map(source).take(MAX_PROBED).map(|address| (address, false)).collect();
    is_master.extend(masters.map(|address| (address.ip(), true)));

    let virtual_ip = text(record, "/virtualIp").parse().ok();
    is_master
        .into_iter()
        .filter(|(address, _)| address.is_ipv4() && !address.is_loopback())
        .map(|(address, is_master)| Peer { address: Some(address), is_master })
        .filter(|peer| peer.address != run.address && peer.address != virtual_ip)
        .collect()
}
