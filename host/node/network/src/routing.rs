//! What the kernel must know to reach the pods of other nodes.
//!
//! Pure: the same nodes, the same entries, in whatever order they came. [`crate::router`] brings
//! them into the kernel. A change of one node costs the entries of that node.

use crate::peer::{Peer, PeerError};
use crate::{Cidr, Embedding};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::Arc;

/// How packets go from node to node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// In UDP packets between the nodes' addresses, through whatever is between them.
    #[default]
    Vxlan,
    /// As they are, by routes that lead from node to node: all nodes are on one link.
    HostGw,
    /// The administrator sees to it.
    None,
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "vxlan" => Ok(Self::Vxlan),
            "host-gw" => Ok(Self::HostGw),
            "none" => Ok(Self::None),
            _ => Err("it is one of vxlan, host-gw and none".to_owned()),
        }
    }
}

impl std::fmt::Display for Mode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Vxlan => "vxlan",
            Self::HostGw => "host-gw",
            Self::None => "none",
        })
    }
}

/// This node, as the ways to others depend on it.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    pub(crate) mode: Mode,
    pub(crate) address: Ipv4Addr,
    pub(crate) pod_cidr: Cidr,
    /// Where podCIDRs may be.
    pub(crate) cluster: Vec<Cidr>,
    pub(crate) ipv6: Option<Embedding>,
}

/// One entry of a table of the kernel. Entries that others need come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entry {
    /// Where frames for the VXLAN device of a node go: to that node's address.
    Forwarding(Ipv4Addr),
    /// Whose VXLAN device a next hop is: a node's, named by its address.
    Neighbour(Ipv4Addr),
    /// The next hop to a network of pods.
    Route(Cidr),
    /// The same two of IPv6, where next hops are link-local.
    Neighbour6(Ipv4Addr),
    Route6(Embedding, Cidr),
}

/// What leads to the pods of a peer: each entry, and the address that it holds.
///
/// # Errors
/// [`PeerError`]; then nothing leads there.
pub(crate) fn entries(local: &Local, peer: &Peer) -> Result<Vec<(Entry, Ipv4Addr)>, PeerError> {
    let node = || peer.name.clone();
    if peer.address == local.address {
        return Err(PeerError::OwnAddress { node: node(), address: peer.address });
    }
    let mut all = Vec::with_capacity(3);
    if local.mode == Mode::Vxlan {
        all.push((Entry::Forwarding(peer.address), peer.address));
    }
    for cidr in &peer.pod_cidrs {
        if !local.cluster.iter().any(|cluster| cluster.contains(*cidr)) {
            return Err(PeerError::OutsideCluster { node: node(), cidr: *cidr });
        }
        if cidr.overlaps(local.pod_cidr) {
            return Err(PeerError::Overlap { node: node(), cidr: *cidr, own: local.pod_cidr });
        }
        match local.mode {
            // The VXLAN device of each node has the first address of its podCIDR.
            Mode::Vxlan => {
                all.push((Entry::Neighbour(cidr.base()), peer.address));
                all.push((Entry::Route(*cidr), cidr.base()));
                if let Some(prefix) = local.ipv6 {
                    all.push((Entry::Neighbour6(cidr.base()), peer.address));
                    all.push((Entry::Route6(prefix, *cidr), cidr.base()));
                }
            }
            Mode::HostGw => all.push((Entry::Route(*cidr), peer.address)),
            Mode::None => {}
        }
    }
    Ok(all)
}

/// What leads to the pods of all peers.
#[derive(Debug, Default)]
pub(crate) struct Table {
    by_peer: BTreeMap<Arc<str>, Vec<Entry>>,
    /// Who wants what in an entry, by name. The first one gets it.
    wanted: BTreeMap<Entry, Vec<(Arc<str>, Ipv4Addr)>>,
    /// What was there before any peer was known; counts where no peer wants anything.
    found: BTreeMap<Entry, Ipv4Addr>,
}

impl Table {
    /// Starts with what the kernel has, until [`Table::forget_found`].
    pub(crate) fn with_found(found: BTreeMap<Entry, Ipv4Addr>) -> Self {
        Self { found, ..Self::default() }
    }

    /// Replaces the entries of a peer, none for one that has gone; which may hold something else now.
    pub(crate) fn set(&mut self, peer: &str, entries: &[(Entry, Ipv4Addr)]) -> Vec<Entry> {
        let name = self.by_peer.get_key_value(peer).map_or_else(|| peer.into(), |(name, _)| name.clone());
        let mut touched = self.by_peer.remove(peer).unwrap_or_default();
        for entry in &touched {
            if let Some(claims) = self.wanted.get_mut(entry) {
                claims.retain(|(other, _)| **other != *peer);
                if claims.is_empty() {
                    self.wanted.remove(entry);
                }
            }
        }
        for (entry, target) in entries {
            let claims = self.wanted.entry(*entry).or_default();
            let at = claims.partition_point(|(other, _)| *other < name);
            claims.insert(at, (name.clone(), *target));
        }
        if !entries.is_empty() {
            let entries: Vec<Entry> = entries.iter().map(|(entry, _)| *entry).collect();
            touched.extend(&entries);
            self.by_peer.insert(name, entries);
        }
        touched
    }

    /// What an entry must hold; `None` where there must be none.
    pub(crate) fn get(&self, entry: Entry) -> Option<Ipv4Addr> {
        let wanted = self.wanted.get(&entry).and_then(|claims| claims.first()).map(|(_, target)| *target);
        wanted.or_else(|| self.found.get(&entry).copied())
    }

    /// The peers that want something in an entry. More than one get in each other's way where they
    /// want different things.
    pub(crate) fn claims(&self, entry: Entry) -> &[(Arc<str>, Ipv4Addr)] {
        self.wanted.get(&entry).map_or(&[], Vec::as_slice)
    }

    /// All entries and what they must hold.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Entry, Ipv4Addr)> {
        let found = self.found.keys().filter(|entry| !self.wanted.contains_key(entry));
        self.wanted.keys().chain(found).filter_map(|entry| Some((*entry, self.get(*entry)?)))
    }

    /// The peers.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_peer.keys()
    }

    /// Now all peers are known: what no one of them wants must go; which entries that is.
    pub(crate) fn forget_found(&mut self) -> Vec<Entry> {
        let found = std::mem::take(&mut self.found);
        found.into_keys().filter(|entry| !self.wanted.contains_key(entry)).collect()
    }
}

#[cfg(test)]
mod tests;
