//! Manages iptables rules and conntrack entries.
//!
//! [`OwnedRules`] writes the chains of one component and detects when another tool has flushed or replaced them.
//! [`delete_stale_flows`] deletes UDP flows that no longer lead to an endpoint. Both iptables backends (nf_tables and legacy)
//! work, because the command names resolve to the host's choice. A [`Guard`] closes addresses while their rules are
//! missing.
#![forbid(unsafe_code)]

mod command;
mod conntrack;
mod embedding;
mod guard;
pub mod ingress;
mod netlink;
mod owned;

pub use command::{NetfilterError, run};
pub use conntrack::{ConntrackError, UdpTargets, delete_stale_flows, mark_connections};
pub use embedding::{AddressMapping, Embedding};
pub use guard::{Guard, GuardError, Guarded};
pub use netlink::rules_generation;
pub use owned::{Jump, OwnedRules, Owner, Position, new_mark};

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The bit of the packet mark with which the proxy flags a connection to a cluster IP that no pod has opened. A cluster
/// IP is not published, so no rule of Orlop accepts such a connection on behalf of the host's firewall.
pub const UNPUBLISHED_MARK: u32 = 0x800;

/// An IP family. Each family has its own rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// `iptables`
    V4,
    /// `ip6tables`
    V6,
}

impl Family {
    /// Returns whether an address belongs to this family.
    #[must_use]
    pub const fn has(self, ip: IpAddr) -> bool {
        matches!((self, ip), (Self::V4, IpAddr::V4(_)) | (Self::V6, IpAddr::V6(_)))
    }

    /// Returns the address that is all zeros except for its last byte.
    #[must_use]
    pub fn with_last_byte(self, last: u8) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::from_bits(last.into()).into(),
            Self::V6 => Ipv6Addr::from_bits(last.into()).into(),
        }
    }

    /// Returns `AF_INET` or `AF_INET6`.
    const fn number(self) -> u8 {
        match self {
            Self::V4 => 2,
            Self::V6 => 10,
        }
    }

    /// Returns `iptables` or `ip6tables`, followed by a suffix such as `-save`.
    fn program(self, suffix: &str) -> String {
        let name = match self {
            Self::V4 => "iptables",
            Self::V6 => "ip6tables",
        };
        format!("{name}{suffix}")
    }
}
