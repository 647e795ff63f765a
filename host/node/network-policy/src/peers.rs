//! The pods that rules select by labels, and the chains that match their addresses.

use crate::ingress;
use crate::model::{Labels, NamedPort, Pod, Protocol, is_in_block};
use crate::ruleset::{FOUND, Ruleset, chain_name};
use crate::tree::{Side, Tree};
use ipnet::IpNet;
use orlop_apimachinery::selector::Selector;
use orlop_netfilter::AddressMapping;
use std::net::Ipv4Addr;

/// The namespaces in which pods are selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    One(Box<str>),
    Matching(Selector),
    /// Only the ingress controllers of the nodes that have an address in this `ipBlock`.
    IngressIn {
        network: IpNet,
        except: Vec<IpNet>,
    },
}

/// A selection of pods and, optionally, of a named port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peers {
    /// Whether the pods are the source or the destination of a packet.
    pub(crate) side: Side,
    pub(crate) scope: Scope,
    pub(crate) pods: Selector,
    /// Matches only packets to each pod's port of this name.
    pub(crate) port: Option<(Protocol, Box<str>)>,
}

/// Returns the iptables match for the ports from `first` to `last`.
pub(crate) fn port_match(protocol: Protocol, first: u16, last: u16) -> String {
    let ports = if first == last { first.to_string() } else { format!("{first}:{last}") };
    match protocol {
        Protocol::Tcp => format!(" -p tcp -m tcp --dport {ports}"),
        Protocol::Udp => format!(" -p udp -m udp --dport {ports}"),
        // Not every kernel has the dedicated SCTP match.
        Protocol::Sctp => format!(" -p sctp -m multiport --dports {ports}"),
    }
}

impl Scope {
    pub(crate) fn has(&self, namespace: &str, labels: Option<&Labels>) -> bool {
        match self {
            Self::One(name) => **name == *namespace,
            Self::Matching(selector) => labels.is_some_and(|labels| selector.matches(labels)),
            Self::IngressIn { .. } => namespace == ingress::NAMESPACE,
        }
    }
}

impl Peers {
    /// Returns the name of the entry chain. Equal selections share one chain.
    pub(crate) fn chain(&self) -> Box<str> {
        let scope = match &self.scope {
            Scope::One(name) => format!("in {name}"),
            Scope::Matching(selector) => format!("where {selector}"),
            Scope::IngressIn { network, except } => format!("ingress in {network} except {except:?}"),
        };
        chain_name(&format!("{:?} {scope}; {}; {:?}", self.side, self.pods, self.port))
    }

    /// Returns whether a pod in scope is selected.
    fn selects(&self, pod: &Pod, mapping: AddressMapping) -> bool {
        match (&self.scope, pod.ingress_of) {
            (Scope::IngressIn { network, except }, Some(host)) => {
                host.addresses(mapping).any(|address| is_in_block(address, network, except))
            }
            (Scope::IngressIn { .. }, None) => false,
            _ => self.pods.matches(&pod.labels),
        }
    }

    /// Returns the chain entries of a pod in scope: its address with the tail of each rule.
    fn entries(&self, pod: &Pod, mapping: AddressMapping) -> Vec<(Ipv4Addr, String)> {
        let Some(address) = pod.address.filter(|_| self.selects(pod, mapping)) else { return Vec::new() };
        let entry = |address, port: &NamedPort| {
            let matches = port_match(port.protocol, port.number, port.number);
            (address, format!("{} -g {FOUND}", matches.trim_start()))
        };

        match (&self.port, pod.ingress_of) {
            (Some((protocol, name)), _) => {
                let named = pod.ports.iter().filter(|port| port.protocol == *protocol && port.name == *name);
                named.map(|port| entry(address, port)).collect()
            }
            // The ingress listens on its node's address, whose other ports are not its own.
            (None, Some(host)) if self.side == Side::Destination => {
                let Some(address) = host.destination().filter(|it| mapping.family().has((*it).into())) else {
                    return Vec::new();
                };
                pod.ports.iter().map(|port| entry(address, port)).collect()
            }
            (None, _) => vec![(address, format!("-g {FOUND}"))],
        }
    }
}

/// The selected pods and their addresses.
pub(crate) struct PeerSet {
    pub(crate) peers: Peers,
    tree: Tree,
}

impl PeerSet {
    /// Creates an empty set.
    pub(crate) fn new(peers: Peers, rules: &mut Ruleset) -> Self {
        let tree = Tree::new(&peers.chain(), peers.side, rules);
        Self { peers, tree }
    }

    /// Adds a pod that is in scope.
    pub(crate) fn insert(&mut self, pod: &Pod, rules: &mut Ruleset) {
        for (address, end) in self.peers.entries(pod, rules.mapping) {
            self.tree.insert(address, &end, rules);
        }
    }

    /// Undoes one [`Self::insert`].
    pub(crate) fn remove(&mut self, pod: &Pod, rules: &mut Ruleset) {
        for (address, end) in self.peers.entries(pod, rules.mapping) {
            self.tree.remove(address, &end, rules);
        }
    }

    /// Removes the chains.
    pub(crate) fn clear(self, rules: &mut Ruleset) {
        self.tree.clear(rules);
    }
}
