//! The fields of another Node that are needed to route to its pods.

use crate::cidr::{CidrError, parse_cidr};
use crate::wireguard::PublicKey;
use ipnet::Ipv4Net;
use orlop_apimachinery::Object;
use orlop_apimachinery::node_network::{BEHIND_NAT, CONTROL_PLANE, UNREACHABLE, WIREGUARD_KEY};
use orlop_types::kind;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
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
    /// The node's WireGuard key, if it has published a valid one.
    pub public_key: Option<PublicKey>,
    /// Which nodes can reach this one.
    pub reachability: Reachability,
    /// The node has stopped sending heartbeats.
    pub is_down: bool,
}

/// Which nodes can open a connection to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reachability {
    /// None can.
    pub is_behind_nat: bool,
    /// All can, because the node is a master.
    pub is_master: bool,
    /// Workers behind NAT can, at this address.
    pub external_address: Option<Ipv4Addr>,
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

kind!(RawNode, NODES);

/// The fields of a Node that routes depend on.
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
    taints: Vec<RawTaint>,
}

#[derive(Deserialize)]
struct RawTaint {
    key: String,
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
    RawNode::decode(node).map_err(|error| PeerError::Unreadable {
        node: node.name().to_owned(),
        message: std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default(),
    })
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
pub fn pod_cidr(node: &Object) -> Result<Option<Ipv4Net>, PeerError> {
    Ok(networks(node, read(node)?.spec)?.first().copied())
}

impl Peer {
    /// Describes a running worker that is not behind NAT and has no WireGuard key.
    #[must_use]
    pub fn new(name: &str, address: Ipv4Addr, pod_cidrs: Vec<Ipv4Net>) -> Self {
        let reachability = Reachability::default();
        Self { name: name.to_owned(), address, pod_cidrs, public_key: None, reachability, is_down: false }
    }

    /// Parses a Node. Returns `None` until it has a podCIDR and has reported its address.
    ///
    /// # Errors
    /// [`PeerError`]
    pub fn from_node(node: &Object) -> Result<Option<Self>, PeerError> {
        let raw = read(node)?;
        let of_type = |kind: &'static str| raw.status.addresses.iter().filter(move |a| a.r#type == kind);
        if of_type("InternalIP").next().is_none() {
            return Ok(None);
        }
        let [address, external_address] = ["InternalIP", "ExternalIP"].map(|kind| {
            of_type(kind).find_map(|a| match a.address.parse() {
                Ok(IpAddr::V4(ip)) if !ip.is_loopback() && !ip.is_unspecified() => Some(ip),
                _ => None,
            })
        });
        let is_down = raw.spec.taints.iter().any(|taint| taint.key == UNREACHABLE);
        let pod_cidrs = networks(node, raw.spec)?;
        if pod_cidrs.is_empty() {
            return Ok(None);
        }
        let address = address.ok_or_else(|| PeerError::NoIpv4 { node: node.name().to_owned() })?;
        let is_behind_nat = node.label(BEHIND_NAT).is_some();
        let is_master = node.label(CONTROL_PLANE).is_some() && !is_behind_nat;
        Ok(Some(Self {
            public_key: node.annotation(WIREGUARD_KEY).as_deref().and_then(PublicKey::parse),
            reachability: Reachability { is_behind_nat, is_master, external_address },
            is_down,
            ..Self::new(node.name(), address, pod_cidrs)
        }))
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
