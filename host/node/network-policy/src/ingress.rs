//! The identity of the built-in ingress controller: on each node, a pod in `kube-system` with one label.
//!
//! The ingress asks for its [`Access`] before each request, which also covers its pooled connections and the pods of its
//! own node. Another node's rules recognize it by its source address. Policies do not isolate the ingress itself.
//!
//! An address can also be translated to a pod's after that question, as a ClusterIP is. So connections without the
//! identity carry [`NODE_MARK`], which subjects them to the rules of this node's pods too.

use crate::model::{Group, Labels, NamedPort, Peer, Pod, Port, Protocol, Rule, is_in_block};
use ipnet::Ipv4Net;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::ingress_status::{ANNOTATION, IngressStatus};
use orlop_netfilter::AddressMapping;
use orlop_types::core::v1::NodeAddress;
use orlop_types::resources::NODES;
use orlop_types::{Decode, kind, nullable};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pub(crate) const NAMESPACE: &str = "kube-system";

/// The entry of a policy's `from` that admits the ingress.
pub const INGRESS_PEER: &str = "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, \
                                podSelector: {matchLabels: {app.kubernetes.io/name: orlop-ingress}}}";

/// The mark of a socket that connects with [`Access::AsNode`].
pub const NODE_MARK: u32 = 0x002c_0000;
/// Matches [`NODE_MARK`], whatever bits the proxy and the policies have added.
pub(crate) const NODE_MARK_MATCH: &str = "0x2c0000/0xfe0000";

/// The addresses and the version of a Node.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeView {
    spec: NodeSpec,
    status: NodeStatus,
}

kind!(NodeView, NODES);

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    #[serde(rename = "podCIDR", deserialize_with = "nullable")]
    pod_cidr: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<NodeAddress>,
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: Option<String>,
}

/// Where the ingress of a Node is, and the ports on which it serves.
#[derive(Default)]
pub(crate) struct IngressNode {
    pub(crate) host: Option<IngressHost>,
    pub(crate) ready_ports: BTreeSet<u16>,
}

impl IngressNode {
    /// The ingress of an unreadable Node has no identity, so no policy admits it.
    pub(crate) fn of(node: &Object) -> Self {
        let NodeView { spec, status } = match NodeView::decode(node) {
            Ok(view) => view,
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "cannot find the ingress of a node");
                return Self::default();
            }
        };

        let internal = status.addresses.iter().find(|entry| entry.type_ == "InternalIP");
        let address = internal.and_then(|entry| entry.address.parse().ok());
        let host = spec
            .pod_cidr
            .parse()
            .ok()
            .zip(address)
            .map(|(pod_cidr, address)| IngressHost { pod_cidr, address });

        let reported = IngressStatus::parse(
            node.annotation(ANNOTATION).as_deref(),
            status.node_info.kubelet_version.as_deref(),
        );
        Self { host, ready_ports: reported.map(|it| it.ready).unwrap_or_default() }
    }
}

/// Returns whether a peer of a policy in `namespace` selects the ingress.
fn is_selected(group: &Group, namespace: &str, system_labels: Option<&Labels>) -> bool {
    let selects_namespace = match &group.namespaces {
        None => namespace == NAMESPACE,
        Some(selector) => system_labels.is_some_and(|labels| selector.matches(labels)),
    };
    selects_namespace && group.pods.matches(&labels())
}

/// Returns whether a rule can match a TCP port. An unknown `number`, or unknown `names`, may be any.
fn matches_port(rule: &Rule, number: Option<u16>, names: Option<&[NamedPort]>) -> bool {
    let matches = |port: &Port| match port {
        Port::All(Protocol::Tcp) => true,
        Port::Range(Protocol::Tcp, first, last) => number.is_none_or(|it| (*first..=*last).contains(&it)),
        Port::Named(Protocol::Tcp, name) => names.is_none_or(|names| {
            names
                .iter()
                .any(|it| it.name == *name && it.protocol == Protocol::Tcp && Some(it.number) == number)
        }),
        _ => false,
    };
    rule.ports.as_ref().is_none_or(|ports| ports.iter().any(matches))
}

fn labels() -> Labels {
    vec![("app.kubernetes.io/name".into(), "orlop-ingress".into())]
}

/// How the ingress can connect to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// From the node's address, with [`NODE_MARK`]. This is preferred.
    AsNode,
    /// Only with [`orlop_netfilter::ingress::MARK`], which gives it its own address.
    AsPod,
    /// Policies do not admit it.
    Closed,
}

/// A node that the ingress runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IngressHost {
    /// Its IPv4 podCIDR.
    pub pod_cidr: Ipv4Net,
    /// Its InternalIP.
    pub address: IpAddr,
}

impl IngressHost {
    /// Reads a Node. Returns `None` while it has no podCIDR or no address.
    #[must_use]
    pub fn of(node: &Object) -> Option<Self> {
        IngressNode::of(node).host
    }

    fn source(self) -> Ipv4Addr {
        orlop_netfilter::ingress::source(self.pod_cidr.network(), self.pod_cidr.prefix_len())
    }

    /// Returns the addresses by which an `ipBlock` admits the ingress: its own, and those of its node.
    pub(crate) fn addresses(self, mapping: AddressMapping) -> impl Iterator<Item = IpAddr> {
        let tunnel = self.pod_cidr.network();
        let bridge = Ipv4Addr::from_bits(tunnel.to_bits().saturating_add(1));

        let in_pod_cidr = [self.source(), tunnel, bridge].map(|address| mapping.address(address));
        in_pod_cidr.into_iter().chain(Some(self.address).filter(|address| mapping.family().has(*address)))
    }

    /// Returns the pod that peers of policies can select. Its `ports` have no names.
    pub(crate) fn pod(self, ports: BTreeSet<u16>) -> Pod {
        let unnamed = |number| NamedPort { name: "".into(), protocol: Protocol::Tcp, number };
        let ports = ports.into_iter().map(unnamed).collect();
        Pod { labels: labels(), address: Some(self.source()), ports, ingress_of: Some(self) }
    }

    /// Returns the address at which selectors of egress rules find the ingress.
    pub(crate) const fn destination(self) -> Option<Ipv4Addr> {
        match self.address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }
}

/// A TCP connection from a pod to the ingress of its own node.
pub(crate) struct Incoming<'a> {
    /// The namespace of the pod.
    pub(crate) namespace: &'a str,
    pub(crate) host: Option<IngressHost>,
    pub(crate) destination: SocketAddr,
    /// The labels of the ingress's namespace.
    pub(crate) system_labels: Option<&'a Labels>,
}

impl Incoming<'_> {
    /// Evaluates an egress rule as the kernel does for the ingress of another node.
    pub(crate) fn is_allowed_by(&self, rule: &Rule) -> bool {
        let address = self.destination.ip().to_canonical();
        let matches = |peer: &Peer| match peer {
            Peer::Block { network, except } => is_in_block(address, network, except),
            Peer::Pods(group) => {
                self.host.and_then(IngressHost::destination).is_some_and(|own| own == address)
                    && is_selected(group, self.namespace, self.system_labels)
            }
        };

        matches_port(rule, Some(self.destination.port()), Some(&[]))
            && rule.peers.as_ref().is_none_or(|peers| peers.iter().any(matches))
    }
}

/// A TCP connection from the ingress to a pod.
pub(crate) struct Connection<'a> {
    pub(crate) namespace: &'a str,
    /// The pod's named ports, if known.
    pub(crate) names: Option<&'a [NamedPort]>,
    pub(crate) port: Option<u16>,
    /// The source that the node's routes choose, if known.
    pub(crate) node_source: Option<IpAddr>,
    /// See [`IngressHost::addresses`].
    pub(crate) addresses: Vec<IpAddr>,
    /// The labels of the ingress's namespace.
    pub(crate) system_labels: Option<&'a Labels>,
    /// Whether the pod is in the namespace of the Service. A tenant can write any address into an EndpointSlice, and
    /// must not reach the pods of others with the identity of the ingress.
    pub(crate) has_identity: bool,
}

impl Connection<'_> {
    /// Evaluates the ingress rules of all policies that select the pod.
    pub(crate) fn access<'r>(&self, rules: impl Iterator<Item = &'r Rule>) -> Access {
        let mut access = Access::Closed;
        for rule in rules.filter(|rule| matches_port(rule, self.port, self.names)) {
            let Some(peers) = &rule.peers else { return Access::AsNode };
            for peer in peers {
                match self.access_as(peer) {
                    Access::AsNode => return Access::AsNode,
                    Access::AsPod => access = Access::AsPod,
                    Access::Closed => {}
                }
            }
        }
        access
    }

    fn access_as(&self, peer: &Peer) -> Access {
        match peer {
            Peer::Block { network, except } => {
                let contains = |address: &IpAddr| is_in_block(*address, network, except);
                if self.node_source.as_ref().is_some_and(contains) {
                    Access::AsNode
                } else if !self.addresses.iter().any(contains) {
                    Access::Closed
                } else if self.has_identity {
                    Access::AsPod
                } else {
                    Access::AsNode
                }
            }
            Peer::Pods(group)
                if self.has_identity && is_selected(group, self.namespace, self.system_labels) =>
            {
                Access::AsPod
            }
            Peer::Pods(_) => Access::Closed,
        }
    }
}
