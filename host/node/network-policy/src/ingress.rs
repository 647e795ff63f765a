//! The identity of the built-in ingress controller: on each node, a pod in `kube-system` with one label.
//!
//! The ingress asks for its [`Access`] before each request, which also covers its pooled connections and the pods of its
//! own node. Another node's rules recognize it by its source address. Policies do not isolate the ingress itself.

use crate::model::{Labels, Peer, Pod, Port, Protocol, Rule, is_in_block};
use ipnet::Ipv4Net;
use orlop_apimachinery::Object;
use orlop_apimachinery::json::items;
use orlop_netfilter::AddressMapping;
use std::net::{IpAddr, Ipv4Addr};

pub(crate) const NAMESPACE: &str = "kube-system";

/// The entry of a policy's `from` that admits the ingress.
pub const INGRESS_PEER: &str = "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, \
                                podSelector: {matchLabels: {app.kubernetes.io/name: orlop-ingress}}}";

fn labels() -> Labels {
    vec![("app.kubernetes.io/name".into(), "orlop-ingress".into())]
}

/// How the ingress can connect to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Like any process of the node. This is preferred, because nodes of earlier releases know no other way.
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
        let addresses = node.value_at("status.addresses");
        let internal = items(&addresses).find(|entry| entry["type"] == "InternalIP")?;
        Some(Self {
            pod_cidr: node.value_at("spec.podCIDR").as_str()?.parse().ok()?,
            address: internal["address"].as_str()?.parse().ok()?,
        })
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

    /// Returns the pod that peers of policies can select.
    pub(crate) fn pod(self) -> Pod {
        Pod { labels: labels(), address: Some(self.source()), ports: Vec::new(), ingress_of: Some(self) }
    }
}

/// A TCP connection from the ingress to a pod.
pub(crate) struct Connection<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) pod: &'a Pod,
    pub(crate) port: u16,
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
        for rule in rules.filter(|rule| self.matches_port(rule)) {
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

    fn matches_port(&self, rule: &Rule) -> bool {
        let matches = |port: &Port| match port {
            Port::All(protocol) => *protocol == Protocol::Tcp,
            Port::Range(protocol, first, last) => {
                *protocol == Protocol::Tcp && (*first..=*last).contains(&self.port)
            }
            Port::Named(protocol, name) => {
                let mut named =
                    self.pod.ports.iter().filter(|own| own.name == *name && own.protocol == *protocol);
                *protocol == Protocol::Tcp && named.any(|own| own.number == self.port)
            }
        };
        rule.ports.as_ref().is_none_or(|ports| ports.iter().any(matches))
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
            Peer::Pods(group) => {
                let selects_namespace = match &group.namespaces {
                    None => self.namespace == NAMESPACE,
                    Some(selector) => self.system_labels.is_some_and(|labels| selector.matches(labels)),
                };
                let is_selected = self.has_identity && selects_namespace && group.pods.matches(&labels());
                if is_selected { Access::AsPod } else { Access::Closed }
            }
        }
    }
}
