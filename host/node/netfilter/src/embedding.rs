//! A pod's IPv6 address is the cluster's prefix with the pod's IPv4 address as its last 32 bits. So addresses are handed
//! out and looked up once, and only spelt twice.

use crate::Family;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The first 96 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Embedding(u128);

impl Embedding {
    /// `fe80::/96`
    pub const LINK_LOCAL: Self = Self(0xfe80 << 112);

    /// At the beginning of a range such as `fd00:10:244::/56`; `None` where it is none, or smaller than a /96.
    #[must_use]
    pub fn within(range: &str) -> Option<Self> {
        let (base, bits) = range.split_once('/')?;
        let bits = bits.parse::<u32>().ok().filter(|bits| (8..=96).contains(bits))?;
        Some(Self(base.parse::<Ipv6Addr>().ok()?.to_bits() & u128::MAX << (128 - bits)))
    }

    /// The address that stands for `ip`.
    #[must_use]
    pub fn of(self, ip: Ipv4Addr) -> Ipv6Addr {
        Ipv6Addr::from_bits(self.0 | u128::from(ip.to_bits()))
    }

    /// The two parts of an address.
    #[must_use]
    pub fn split(ip: Ipv6Addr) -> (Self, Ipv4Addr) {
        let [.., a, b, c, d] = ip.octets();
        (Self(ip.to_bits() >> 32 << 32), Ipv4Addr::new(a, b, c, d))
    }
}

/// How the addresses of pods stand in the rules of one family; the default is IPv4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spelling(pub Option<Embedding>);

impl Spelling {
    /// IPv4, and IPv6 where the cluster has it.
    pub fn all(ipv6: Option<Embedding>) -> impl Iterator<Item = Self> {
        std::iter::once(None).chain(ipv6.map(Some)).map(Self)
    }

    /// The family.
    #[must_use]
    pub const fn family(self) -> Family {
        if self.0.is_some() { Family::V6 } else { Family::V4 }
    }

    /// One address.
    #[must_use]
    pub fn address(self, ip: Ipv4Addr) -> IpAddr {
        self.0.map_or(ip.into(), |embedding| embedding.of(ip).into())
    }

    /// `address/bits`
    #[must_use]
    pub fn network(self, first: Ipv4Addr, bits: u8) -> String {
        format!("{}/{}", self.address(first), self.0.map_or(bits, |_| bits + 96))
    }
}
