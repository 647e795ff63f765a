//! The kernel's packet filter: iptables rules that stay, and flows that conntrack remembers.
//!
//! [`OwnedRules`] writes the chains of one part of the program, and notices when somebody else has
//! flushed or replaced them. [`forget_stale`] removes UDP flows that go where nobody serves them.
//! It works with either backend of iptables (nf_tables or legacy): the names lead to the one that
//! the host has chosen.
#![forbid(unsafe_code)]

mod conntrack;
mod embedding;
mod netlink;
mod owned;
mod program;

pub use conntrack::{ConntrackError, UdpTargets, forget_stale};
pub use embedding::{Embedding, Spelling};
pub use netlink::rules_generation;
pub use owned::{Jump, OwnedRules, Owner, Place, new_mark};
pub use program::{NetfilterError, run};

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// IPv4 or IPv6: each has its own rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// `iptables`
    V4,
    /// `ip6tables`
    V6,
}

impl Family {
    /// Whether an address is of this family.
    #[must_use]
    pub const fn has(self, ip: IpAddr) -> bool {
        matches!((self, ip), (Self::V4, IpAddr::V4(_)) | (Self::V6, IpAddr::V6(_)))
    }

    /// The address that is all zeros but for its last byte.
    #[must_use]
    pub fn ending(self, last: u8) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::from_bits(last.into()).into(),
            Self::V6 => Ipv6Addr::from_bits(last.into()).into(),
        }
    }

    /// `iptables` or `ip6tables` with a suffix such as `-save`.
    fn program(self, suffix: &str) -> String {
        let name = match self {
            Self::V4 => "iptables",
            Self::V6 => "ip6tables",
        };
        format!("{name}{suffix}")
    }
}
