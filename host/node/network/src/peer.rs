//! The fields of another Node that are needed to route to its pods.

use crate::cidr::{CidrError, parse_cidr};
use ipnet::Ipv4Net;
use orlop_apimachinery::Object;
use serde::Deserialize;
use std::net::{IpAddr, Ipv4Addr};

/// A node and its pod CIDRs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The node's name.
    pub name: String,
    /// The node's address in the network that all nodes share.
    pub address: Ipv4Addr,
    /// The node's podCIDRs.
    pub pod_cidrs: Vec<Ipv4Net>,
}

/// Why there is no route to a node's pods. The node's administrator must act.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The Node object cannot be parsed.
    #[error("cannot parse the Node {node}: {message}")]
    Unreadable {
        /// The node's name.
        node: String,
        /// The parser's message.
        message: String,
    },
    /// The node has only IPv6 addresses.
    #[error("the node {node} has no IPv4 address, which the pod network requires; set one with --node-ip")]
    NoIpv4 {
        /// The node's name.
        node: String,
    },
    /// The node's podCIDR is not usable for pods.
    #[error("the podCIDR of the node {node} is invalid")]
    PodCidr {
        /// The node's name.
        node: String,
        /// The cause.
        #[source]
        source: CidrError,
    },
    /// The node's podCIDR is outside the cluster CIDR. A route to it could divert unrelated traffic.
    #[error("the podCIDR {cidr} of the node {node} is not in the cluster CIDR")]
    OutsideCluster {
        /// The node's name.
        node: String,
        /// The node's podCIDR.
        cidr: Ipv4Net,
    },
    /// The node's podCIDR overlaps with this node's.
    #[error("the podCIDR {cidr} of the node {node} overlaps with this node's podCIDR {own}")]
    Overlap {
        /// The node's name.
        node: String,
        /// The node's podCIDR.
        cidr: Ipv4Net,
        /// This node's podCIDR.
        own: Ipv4Net,
    },
    /// The node has this node's address, for example because it is an old Node object of the same host.
    #[error(
        "the node {node} has the same address as this node, {address}; delete its Node object if it no longer exists"
    )]
    OwnAddress {
        /// The node's name.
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

fn networks(node: &Object, spec: RawSpec) -> Result<Vec<Ipv4Net>, PeerError> {
    let mut texts = spec.pod_cidrs;
    if texts.is_empty() && !spec.pod_cidr.is_empty() {
        texts.push(spec.pod_cidr);
    }
    let parsed: Vec<Result<Ipv4Net, CidrError>> = texts.iter().map(|text| parse_cidr(text)).collect();
    let has_one = parsed.iter().any(Result::is_ok);
    // For a dual-stack node, use only the IPv4 CIDRs.
    let ours = parsed.into_iter().filter(|p| !(has_one && matches!(p, Err(CidrError::Ipv6 { .. }))));
    ours.collect::<Result<_, _>>()
        .map_err(|source| PeerError::PodCidr { node: node.name().to_owned(), source })
}

/// Returns the podCIDR of a Node, or `None` if none is assigned yet.
///
/// # Errors
/// [`PeerError`]
pub(crate) fn pod_cidr(node: &Object) -> Result<Option<Ipv4Net>, PeerError> {
    Ok(networks(node, read(node)?.spec)?.first().copied())
}

impl Peer {
    /// Parses a Node. Returns `None` until it has a podCIDR and has reported its address.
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
    fn a_node_becomes_a_peer_once_it_has_a_cidr_and_an_address() {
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
