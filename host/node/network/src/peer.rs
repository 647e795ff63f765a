//! Another node, as far as the way to its pods goes.

use crate::cidr::{Cidr, CidrError};
use orlop_apimachinery::Object;
use serde::Deserialize;
use std::net::{IpAddr, Ipv4Addr};

/// A node and its pods' networks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// Its address in the network that all nodes share.
    pub address: Ipv4Addr,
    /// Its podCIDRs.
    pub pod_cidrs: Vec<Cidr>,
}

/// Why no way leads to a node's pods. Who administers the node must act.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The Node object cannot be read.
    #[error("the Node {node} cannot be read: {message}")]
    Unreadable {
        /// Its name.
        node: String,
        /// What is wrong.
        message: String,
    },
    /// All of its addresses are of IPv6.
    #[error(
        "the node {node} has no IPv4 address, which the network between nodes needs; give it one by --node-ip"
    )]
    NoIpv4 {
        /// Its name.
        node: String,
    },
    /// Its podCIDR is no network for pods.
    #[error("the podCIDR of the node {node} cannot be used")]
    PodCidr {
        /// Its name.
        node: String,
        /// What is wrong.
        #[source]
        source: CidrError,
    },
    /// Its podCIDR is not in the cluster's network: a route there could lead anything astray.
    #[error("the podCIDR {cidr} of the node {node} is not in the cluster CIDR")]
    OutsideCluster {
        /// Its name.
        node: String,
        /// Its podCIDR.
        cidr: Cidr,
    },
    /// Its podCIDR has addresses of this node's pods.
    #[error("the podCIDR {cidr} of the node {node} overlaps with the one of this node, {own}")]
    Overlap {
        /// Its name.
        node: String,
        /// Its podCIDR.
        cidr: Cidr,
        /// Ours.
        own: Cidr,
    },
    /// It has this node's address, as a Node does that the same machine once had.
    #[error(
        "the node {node} has the address {address}, which is this node's; if it is gone, delete its Node"
    )]
    OwnAddress {
        /// Its name.
        node: String,
        /// The address.
        address: Ipv4Addr,
    },
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawNode {
    spec: RawSpec,
    status: RawStatus,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawSpec {
    #[serde(rename = "podCIDR")]
    pod_cidr: String,
    #[serde(rename = "podCIDRs")]
    pod_cidrs: Vec<String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawStatus {
    addresses: Vec<RawAddress>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawAddress {
    r#type: String,
    address: String,
}

fn read(node: &Object) -> Result<RawNode, PeerError> {
    let unreadable =
        |e: serde_json::Error| PeerError::Unreadable { node: node.name().to_owned(), message: e.to_string() };
    node.parse().map_err(unreadable)
}

fn networks(node: &Object, spec: RawSpec) -> Result<Vec<Cidr>, PeerError> {
    let mut texts = spec.pod_cidrs;
    if texts.is_empty() && !spec.pod_cidr.is_empty() {
        texts.push(spec.pod_cidr);
    }
    let parsed: Vec<Result<Cidr, CidrError>> = texts.iter().map(|text| text.parse()).collect();
    let has_one = parsed.iter().any(Result::is_ok);
    // Of a node with networks of both families we take the one that we know how to reach.
    let ours = parsed.into_iter().filter(|p| !(has_one && matches!(p, Err(CidrError::Ipv6 { .. }))));
    ours.collect::<Result<_, _>>()
        .map_err(|source| PeerError::PodCidr { node: node.name().to_owned(), source })
}

/// The podCIDR of a Node; `None` for as long as nobody has given it one.
///
/// # Errors
/// [`PeerError`]
pub(crate) fn pod_cidr(node: &Object) -> Result<Option<Cidr>, PeerError> {
    Ok(networks(node, read(node)?.spec)?.first().copied())
}

impl Peer {
    /// Reads a Node; `None` for as long as it has no podCIDR or has not told its address.
    ///
    /// # Errors
    /// [`PeerError`]
    pub fn from_node(node: &Object) -> Result<Option<Self>, PeerError> {
        let raw = read(node)?;
        let mut addresses = raw.status.addresses.iter().filter(|a| a.r#type == "InternalIP").peekable();
        if addresses.peek().is_none() {
            return Ok(None);
        }
        let address = addresses.find_map(|a| match a.address.parse() {
            Ok(IpAddr::V4(ip)) if !ip.is_loopback() && !ip.is_unspecified() => Some(ip),
            _ => None,
        });
        let pod_cidrs = networks(node, raw.spec)?;
        if pod_cidrs.is_empty() {
            return Ok(None);
        }
        let address = address.ok_or_else(|| PeerError::NoIpv4 { node: node.name().to_owned() })?;
        Ok(Some(Self { name: node.name().to_owned(), address, pod_cidrs }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(spec: serde_json::Value, addresses: &[(&str, &str)]) -> Result<Option<Peer>, PeerError> {
        let addresses: Vec<_> =
            addresses.iter().map(|(kind, ip)| json!({"type": kind, "address": ip})).collect();
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"},
            "spec": spec, "status": {"addresses": addresses},
        });
        Peer::from_node(&Object::from_value(&node).unwrap())
    }

    #[test]
    fn nodes_become_peers_when_they_have_all_that_it_takes() {
        let ready = [("Hostname", "n"), ("InternalIP", "fd00::7"), ("InternalIP", "192.0.2.7")];
        let spec = json!({"podCIDR": "10.244.7.0/24", "podCIDRs": ["10.244.7.0/24", "fd01::/64"]});
        let peer = read(spec.clone(), &ready).unwrap().unwrap();
        assert_eq!(peer.address, Ipv4Addr::new(192, 0, 2, 7));
        assert_eq!(peer.pod_cidrs, ["10.244.7.0/24".parse().unwrap()]);
        assert_eq!(read(json!({"podCIDR": "10.244.7.0/24"}), &ready).unwrap().unwrap(), peer);
        assert_eq!(read(json!({}), &ready), Ok(None));
        assert_eq!(read(spec.clone(), &[("Hostname", "n")]), Ok(None));
        let error = read(spec, &[("InternalIP", "fd00::7")]).unwrap_err();
        assert!(error.to_string().starts_with("the node n has no IPv4 address"), "{error}");
        for wrong in ["fd01::/64", "everything", "0.0.0.0/0"] {
            let error = read(json!({"podCIDR": wrong}), &ready).unwrap_err();
            assert!(matches!(error, PeerError::PodCidr { .. }), "{error}");
        }
        assert!(matches!(read(json!({"podCIDR": 7}), &ready), Err(PeerError::Unreadable { .. })));
    }
}
