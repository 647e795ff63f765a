//! Computes the kernel entries that are needed to reach the pods of other nodes.
//!
//! This module does no I/O, and its result does not depend on the order of the nodes. [`crate::router`] writes the
//! entries. A change to one node touches only that node's entries.

use crate::peer::{Peer, PeerError};
use crate::{Embedding, Ipv4Net};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::Arc;

/// How pod traffic travels between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Encapsulated in UDP between the node addresses, over any network.
    #[default]
    Vxlan,
    /// Encrypted with WireGuard, over any network, including to workers behind NAT.
    WireGuard,
    /// Unencapsulated, with direct routes. All nodes must be on the same link.
    HostGw,
    /// The administrator provides the routes.
    None,
}

/// The text is not the name of a [`Mode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of vxlan, wireguard, host-gw and none")]
pub struct UnknownMode;

impl FromStr for Mode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text {
            "vxlan" => Ok(Self::Vxlan),
            "wireguard" => Ok(Self::WireGuard),
            "host-gw" => Ok(Self::HostGw),
            "none" => Ok(Self::None),
            _ => Err(UnknownMode),
        }
    }
}

impl std::fmt::Display for Mode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Vxlan => "vxlan",
            Self::WireGuard => "wireguard",
            Self::HostGw => "host-gw",
            Self::None => "none",
        })
    }
}

/// The properties of this node that routes to other nodes depend on.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    pub(crate) mode: Mode,
    pub(crate) address: Ipv4Addr,
    pub(crate) pod_cidr: Ipv4Net,
    /// The cluster CIDRs, which must contain all podCIDRs.
    pub(crate) cluster: Vec<Ipv4Net>,
    pub(crate) ipv6: Option<Embedding>,
}

impl Local {
    /// Checks that routing a peer's podCIDRs to it diverts no other traffic.
    pub(crate) fn check_pod_cidrs(&self, peer: &Peer) -> Result<(), PeerError> {
        let node = || peer.name.clone();
        for cidr in &peer.pod_cidrs {
            if !self.cluster.iter().any(|cluster| cluster.contains(cidr)) {
                return Err(PeerError::OutsideCluster { node: node(), cidr: *cidr });
            }
            if crate::cidr::overlap(*cidr, self.pod_cidr) {
                return Err(PeerError::Overlap { node: node(), cidr: *cidr, own: self.pod_cidr });
            }
        }
        Ok(())
    }
}

/// An entry in a kernel table. Entries that others depend on sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entry {
    /// An FDB entry, which sends frames for a node's VXLAN device to that node's address.
    Forwarding(Ipv4Addr),
    /// A neighbor entry, which maps a next hop to the VXLAN device of a node, identified by the node's address.
    Neighbour(Ipv4Addr),
    /// A route to a pod CIDR.
    Route(Ipv4Net),
    /// The IPv6 counterparts of the neighbor entry and the route. Their next hops are link-local.
    Neighbour6(Ipv4Addr),
    Route6(Embedding, Ipv4Net),
}

/// Returns the entries that lead to a peer's pods, each with its value.
///
/// # Errors
/// [`PeerError`]. The peer then gets no entries.
pub(crate) fn entries(local: &Local, peer: &Peer) -> Result<Vec<(Entry, Ipv4Addr)>, PeerError> {
    if peer.address == local.address {
        return Err(PeerError::OwnAddress { node: peer.name.clone(), address: peer.address });
    }
    local.check_pod_cidrs(peer)?;
    let mut all = Vec::with_capacity(3);
    if local.mode == Mode::Vxlan {
        all.push((Entry::Forwarding(peer.address), peer.address));
    }
    for cidr in &peer.pod_cidrs {
        match local.mode {
            // The VXLAN device of each node has the first address of its podCIDR.
            Mode::Vxlan => {
                all.push((Entry::Neighbour(cidr.network()), peer.address));
                all.push((Entry::Route(*cidr), cidr.network()));
                if let Some(prefix) = local.ipv6 {
                    all.push((Entry::Neighbour6(cidr.network()), peer.address));
                    all.push((Entry::Route6(prefix, *cidr), cidr.network()));
                }
            }
            Mode::HostGw => all.push((Entry::Route(*cidr), peer.address)),
            Mode::WireGuard | Mode::None => {}
        }
    }
    Ok(all)
}

/// The desired entries for all peers.
#[derive(Debug, Default)]
pub(crate) struct Table {
    by_peer: BTreeMap<Arc<str>, Vec<Entry>>,
    /// The peers that claim each entry, sorted by name, with their values. The first one wins.
    wanted: BTreeMap<Entry, Vec<(Arc<str>, Ipv4Addr)>>,
    /// The entries that existed before any peer was known. They apply unless a peer claims them.
    found: BTreeMap<Entry, Ipv4Addr>,
}

impl Table {
    /// Starts with the kernel's existing entries, which are kept until [`Table::forget_found`].
    pub(crate) fn with_found(found: BTreeMap<Entry, Ipv4Addr>) -> Self {
        Self { found, ..Self::default() }
    }

    /// Replaces the entries of a peer, with none for a deleted peer. Returns the entries whose value may have changed.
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

    /// Returns the desired value of an entry, or `None` if it must not exist.
    pub(crate) fn get(&self, entry: Entry) -> Option<Ipv4Addr> {
        let wanted = self.wanted.get(&entry).and_then(|claims| claims.first()).map(|(_, target)| *target);
        wanted.or_else(|| self.found.get(&entry).copied())
    }

    /// Returns the peers that claim an entry. They conflict if their values differ.
    pub(crate) fn claims(&self, entry: Entry) -> &[(Arc<str>, Ipv4Addr)] {
        self.wanted.get(&entry).map_or(&[], Vec::as_slice)
    }

    /// Iterates over all entries and their desired values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Entry, Ipv4Addr)> {
        let found = self.found.keys().filter(|entry| !self.wanted.contains_key(entry));
        self.wanted.keys().chain(found).filter_map(|entry| Some((*entry, self.get(*entry)?)))
    }

    /// Iterates over the names of the peers.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_peer.keys()
    }

    /// Call this once all peers are known. Returns the pre-existing entries that no peer claims, which must be removed.
    pub(crate) fn forget_found(&mut self) -> Vec<Entry> {
        let found = std::mem::take(&mut self.found);
        found.into_keys().filter(|entry| !self.wanted.contains_key(entry)).collect()
    }
}

#[cfg(test)]
mod tests;
