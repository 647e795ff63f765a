//! Computes the peers of the WireGuard device from the other nodes. This module does no I/O.
//!
//! Two nodes are peers if one can open a connection to the other. All other traffic goes through the *relay*: the first
//! running master by name. WireGuard accepts a packet only from the peer that a reply would go to, so both ends must
//! reach the same decisions. They therefore depend only on the Node objects.

use super::wg::{Dump, PeerConfig, PublicKey};
use crate::routing::Local;
use crate::{Peer, PeerError, Reachability};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use orlop_apimachinery::node_network::WIREGUARD_PORT;
use std::collections::{BTreeMap, BTreeSet};

/// How often a worker behind NAT refreshes its mappings, in seconds. Many routers drop them after 30.
const KEEPALIVE: u16 = 25;

fn can_connect(from: Reachability, to: Reachability) -> bool {
    !to.is_behind_nat && (!from.is_behind_nat || to.is_master || to.external_address.is_some())
}

pub(super) struct Peers {
    pub(super) local: Local,
    pub(super) own: Reachability,
    /// The keys whose settings may differ from those in the device.
    pub(super) dirty: BTreeSet<PublicKey>,
    nodes: BTreeMap<String, Peer>,
    /// The nodes that publish each key. They share one peer, so a node that copies a key does not displace its owner.
    claims: BTreeMap<PublicKey, Vec<String>>,
    masters: BTreeSet<String>,
}

impl Peers {
    pub(super) fn new(local: Local) -> Self {
        let (own, dirty, nodes, claims, masters) = Default::default();
        Self { local, own, dirty, nodes, claims, masters }
    }

    pub(super) fn clear(&mut self) {
        self.dirty.extend(std::mem::take(&mut self.claims).into_keys());
        self.nodes.clear();
        self.masters.clear();
    }

    /// Adds, replaces or removes a node.
    ///
    /// # Errors
    /// [`PeerError`]. The node is then removed.
    pub(super) fn set(&mut self, name: &str, peer: Option<Peer>) -> Result<(), PeerError> {
        let relay = self.relay().cloned();
        self.masters.remove(name);
        if let Some(key) = self.nodes.remove(name).and_then(|old| old.public_key) {
            let mut others = self.claims.remove(&key).unwrap_or_default();
            others.retain(|other| other != name);
            self.claims.extend((!others.is_empty()).then(|| (key.clone(), others)));
            self.dirty.insert(key);
        }
        let checked = peer.as_ref().map_or(Ok(()), |peer| self.local.check_pod_cidrs(peer));
        if let Some(peer) = peer.filter(|_| checked.is_ok())
            && let Some(key) = peer.public_key.clone()
            && (can_connect(self.own, peer.reachability) || can_connect(peer.reachability, self.own))
        {
            self.masters.extend(peer.reachability.is_master.then(|| name.to_owned()));
            self.claims.entry(key.clone()).or_default().push(name.to_owned());
            self.nodes.insert(name.to_owned(), peer);
            self.dirty.insert(key);
        }
        if relay.as_ref() != self.relay() {
            self.dirty.extend(relay.into_iter().chain(self.relay().cloned()));
        }
        checked
    }

    fn masters(&self) -> impl Iterator<Item = &Peer> {
        self.masters.iter().filter_map(|name| self.nodes.get(name))
    }

    fn relay(&self) -> Option<&PublicKey> {
        self.masters()
            .filter(|_| !self.own.is_master)
            .min_by_key(|master| master.is_down)?
            .public_key
            .as_ref()
    }

    /// Iterates over the nodes that publish a key.
    pub(super) fn nodes_with(&self, key: &PublicKey) -> impl Iterator<Item = &Peer> {
        self.claims.get(key).into_iter().flatten().filter_map(|name| self.nodes.get(name))
    }

    fn in_both_families(&self, cidrs: &[Ipv4Net]) -> Vec<IpNet> {
        let embedded =
            |cidr: &Ipv4Net| Ipv6Net::new(self.local.ipv6?.of(cidr.network()), 96 + cidr.prefix_len()).ok();
        cidrs.iter().copied().map(IpNet::V4).chain(cidrs.iter().filter_map(embedded).map(IpNet::V6)).collect()
    }

    pub(super) fn cluster_cidrs(&self) -> Vec<IpNet> {
        self.in_both_families(&self.local.cluster)
    }

    /// Returns the private address of a master that this node can reach only through the device. It is an endpoint of the
    /// Service `kubernetes`. Workers are not trusted with such a route, because they choose the address that they report.
    fn private_address(&self, peer: &Peer) -> Option<IpNet> {
        let Reachability { is_master, external_address, .. } = peer.reachability;
        let is_private = external_address? != peer.address;
        (self.own.is_behind_nat && is_master && is_private).then(|| Ipv4Net::from(peer.address).into())
    }

    /// Returns the addresses of masters that must be routed to the device.
    pub(super) fn master_addresses(&self) -> Vec<IpNet> {
        self.masters().filter_map(|master| self.private_address(master)).collect()
    }

    /// Returns the desired settings of a peer, or `None` if it must not exist.
    pub(super) fn get(&self, key: &PublicKey) -> Option<PeerConfig> {
        let node = self.nodes_with(key).min_by_key(|node| (!node.reachability.is_master, node.is_down))?;
        let address =
            node.reachability.external_address.filter(|_| self.own.is_behind_nat).unwrap_or(node.address);
        let mut allowed_ips: BTreeSet<IpNet> =
            self.nodes_with(key).flat_map(|node| self.in_both_families(&node.pod_cidrs)).collect();
        allowed_ips.extend(self.private_address(node));
        if self.relay() == Some(key) {
            // The podCIDRs of other peers are more specific.
            allowed_ips.extend(self.cluster_cidrs());
        }
        Some(PeerConfig {
            endpoint: can_connect(self.own, node.reachability).then_some((address, WIREGUARD_PORT).into()),
            allowed_ips,
            keepalive: if self.own.is_behind_nat { KEEPALIVE } else { 0 },
        })
    }

    /// Marks the peers that differ from those in the device.
    pub(super) fn compare(&mut self, dump: &Dump, now: i64) {
        let differs = |key: &&PublicKey| match (self.get(key), dump.peers.get(key)) {
            (Some(wanted), Some(found)) => {
                // WireGuard follows a peer to the address that its packets come from.
                let endpoint = wanted.endpoint.filter(|_| !found.has_session(now)).or(found.config.endpoint);
                PeerConfig { endpoint, ..wanted } != found.config
            }
            // A device ignores a peer with its own key.
            _ => dump.public_key.as_ref() != Some(key),
        };
        let wrong: Vec<PublicKey> =
            self.claims.keys().chain(dump.peers.keys()).filter(differs).cloned().collect();
        self.dirty.extend(wrong);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mode;
    use proptest::prelude::*;

    fn node(n: u8, (kind, is_down): (u8, bool)) -> Peer {
        let external_address = (kind % 2 == 1).then_some([203, 0, 113, n].into());
        Peer {
            public_key: PublicKey::parse(&format!("{n:042}A=")),
            reachability: Reachability { is_master: kind < 2, is_behind_nat: kind == 4, external_address },
            is_down,
            ..Peer::new(
                &format!("n{n}"),
                [192, 0, 2, n].into(),
                vec![format!("10.244.{n}.0/24").parse().unwrap()],
            )
        }
    }

    /// Reports `updates` to the node `own`, and writes only the dirty peers.
    fn device<'a>(own: &Peer, updates: impl Iterator<Item = &'a Peer>) -> BTreeMap<PublicKey, PeerConfig> {
        let cluster = vec!["10.244.0.0/16".parse().unwrap()];
        let local = Local {
            mode: Mode::WireGuard,
            address: own.address,
            pod_cidr: own.pod_cidrs[0],
            cluster,
            ipv6: None,
        };
        let (mut peers, mut device) = (Peers { own: own.reachability, ..Peers::new(local) }, BTreeMap::new());
        for peer in updates.filter(|peer| peer.name != own.name) {
            peers.set(&peer.name, Some(peer.clone())).unwrap();
            for key in std::mem::take(&mut peers.dirty) {
                device.remove(&key);
                device.extend(peers.get(&key).map(|config| (key, config)));
            }
        }
        device
    }

    proptest! {
        #[test]
        fn all_nodes_agree_on_the_path_between_any_two(
            [before, after] in prop::array::uniform(prop::array::uniform6((0..5u8, any::<bool>())))
        ) {
            let [before, mut nodes] = [before, after].map(|all| (0..).zip(all).map(|(n, it)| node(n, it)).collect::<Vec<_>>());
            nodes.push(node(6, (0, false)));
            let next_hop = |from: &Peer, to: &Peer| {
                let device = device(from, before.iter().chain(&nodes));
                let routes = device.iter().flat_map(|(key, config)| config.allowed_ips.iter().map(move |cidr| (cidr, key)));
                let routes = routes.filter(|(cidr, _)| cidr.contains(&IpNet::V4(to.pod_cidrs[0])));
                let key = routes.max_by_key(|(cidr, _)| cidr.prefix_len()).unwrap().1;
                (nodes.iter().find(|node| node.public_key.as_ref() == Some(key)).unwrap(), device[key].endpoint)
            };
            for (a, b) in nodes.iter().zip(&nodes[1..]) {
                let ((from_a, to_b), (from_b, to_a)) = (next_hop(a, b), next_hop(b, a));
                if from_a == b {
                    assert!(from_b == a && to_a.or(to_b).is_some());
                } else {
                    assert!(from_a == from_b && from_a.reachability.is_master && !from_a.is_down);
                    assert_eq!((next_hop(from_a, a).0, next_hop(from_a, b).0), (a, b));
                }
            }
        }
    }

    #[test]
    fn a_copied_key_does_not_displace_its_owner() {
        let (own, master) = (node(0, (4, false)), node(2, (1, false)));
        let thief = Peer { public_key: master.public_key.clone(), ..node(1, (3, false)) };
        let config = device(&own, [&thief, &master].into_iter()).pop_first().unwrap().1;
        assert_eq!(config.endpoint, "203.0.113.2:8474".parse().ok());
        let allowed: Vec<String> = config.allowed_ips.iter().map(ToString::to_string).collect();
        assert_eq!(allowed, ["10.244.0.0/16", "10.244.1.0/24", "10.244.2.0/24", "192.0.2.2/32"]);
    }
}
