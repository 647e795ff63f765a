//! The backend-independent representation of rules.

use crate::model::Protocol;
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

/// A condition on a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Match {
    /// The destination is this address.
    To(IpAddr),
    /// The destination is in this network and is not a local address.
    Within(IpNet),
    /// The destination is in this network.
    ToRange(IpNet),
    /// The last byte of the destination equals the first value under the mask in the second.
    ToLastByte(u8, u8),
    /// The destination is a local address.
    ToLocal,
    /// The packet has this protocol.
    Protocol(Protocol),
    /// The destination port is in this inclusive range.
    Ports(Protocol, u16, u16),
    /// The source is in this network.
    From(IpNet),
    /// The source is outside this network.
    NotFrom(IpNet),
    /// The source is a local address.
    FromLocal,
    /// Matches randomly, with a probability of one in this number.
    OneIn(usize),
    /// The named chain recorded the client within this many seconds.
    HasAffinity(String, u32),
    /// Always matches, and records the client for this many seconds.
    RecordAffinity(u32),
}

/// The action for a matching packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Jumps to another chain.
    Jump(String),
    /// Translates the destination to an endpoint.
    Dnat(SocketAddr),
    /// Accepts the packet.
    Accept,
    /// Drops the packet.
    Drop,
    /// Rejects the packet. TCP gets a reset, which the kernel does not rate-limit as it does ICMP.
    Reject(Protocol),
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// A comment for people who read the rules. It may be empty.
    pub comment: String,
    /// The conditions, all of which must match.
    pub matches: Vec<Match>,
    /// See [`Target`].
    pub target: Target,
}

/// The table of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Accepts or rejects packets.
    Filter,
    /// Translates addresses.
    Nat,
}

/// A chain that all Services share.
pub type Shared = (Table, &'static str);

pub(crate) const SERVICES: Shared = (Table::Nat, "KUBE-SERVICES");
pub(crate) const NODE_PORTS: Shared = (Table::Nat, "KUBE-NODEPORTS");
pub(crate) const REFUSED: Shared = (Table::Filter, "KUBE-SERVICES");
pub(crate) const REFUSED_EXTERNAL: Shared = (Table::Filter, "KUBE-EXTERNAL-SERVICES");
pub(crate) const FIREWALL: Shared = (Table::Filter, "KUBE-PROXY-FIREWALL");
pub(crate) const HEALTH_PORTS: Shared = (Table::Filter, "KUBE-NODEPORTS");
pub(crate) const SHARED: [Shared; 6] =
    [SERVICES, NODE_PORTS, REFUSED, REFUSED_EXTERNAL, FIREWALL, HEALTH_PORTS];

/// The chain that marks a packet for masquerading. Each backend defines it.
pub(crate) const MASQUERADE: &str = "KUBE-MARK-MASQ";
/// Like [`MASQUERADE`], and also sets [`orlop_netfilter::UNPUBLISHED_MARK`].
pub(crate) const UNPUBLISHED: &str = "ORLOP-MARK-UNPUBLISHED";

// The fixed chains of both backends contain this number.
const _: () = assert!(orlop_netfilter::UNPUBLISHED_MARK == 0x800);

/// The chains to rewrite completely, and those to delete as `None`.
pub type Chains = std::collections::BTreeMap<(Table, String), Option<Vec<Rule>>>;

pub(crate) fn jump(chain: &str) -> Target {
    Target::Jump(chain.to_owned())
}
