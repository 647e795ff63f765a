//! Rules, before a backend spells them.

use crate::model::Protocol;
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

/// What a packet must be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Match {
    /// To this address.
    To(IpAddr),
    /// To an address of this network that is not the host's own.
    Within(IpNet),
    /// To an address whose last byte, under the mask (the second), has this value.
    ToEnding(u8, u8),
    /// To an address of the host.
    ToLocal,
    /// Of this protocol.
    Protocol(Protocol),
    /// To a port from the first to the last.
    Ports(Protocol, u16, u16),
    /// From this network.
    From(IpNet),
    /// From elsewhere.
    NotFrom(IpNet),
    /// From the host.
    FromLocal,
    /// One in so many, by chance.
    OneIn(usize),
    /// From a client that the chain of this name has remembered within so many seconds.
    Remembered(String, u32),
    /// Any; this chain remembers its client for so many seconds.
    Remember(u32),
}

/// What becomes of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// It goes through another chain.
    Jump(String),
    /// It is sent to an endpoint.
    Dnat(SocketAddr),
    /// It passes.
    Accept,
    /// It vanishes.
    Drop,
    /// Its sender is told: of TCP by a reset, which the kernel does not ration as it does ICMP.
    Reject(Protocol),
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// For a reader; may be empty.
    pub comment: String,
    /// All must hold.
    pub matches: Vec<Match>,
    /// See [`Target`].
    pub target: Target,
}

/// Where a chain is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Decides whether packets pass.
    Filter,
    /// Decides where they go.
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

/// The chain that has a packet masqueraded; each backend brings it.
pub(crate) const MASQUERADE: &str = "KUBE-MARK-MASQ";

/// Chains that are to be written as a whole, and by `None` those that are to go.
pub type Chains = std::collections::BTreeMap<(Table, String), Option<Vec<Rule>>>;

pub(crate) fn jump(chain: &str) -> Target {
    Target::Jump(chain.to_owned())
}
