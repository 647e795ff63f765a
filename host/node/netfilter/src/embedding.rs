//! Derives IPv6 pod addresses from IPv4 ones.
//!
//! A pod's IPv6 address is the cluster's /96 prefix followed by the pod's IPv4 address. Addresses are therefore
//! allocated and looked up once, and only rendered for each family.

use crate::Family;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The 96-bit prefix in which IPv4 pod addresses are embedded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Embedding(u128);

impl Embedding {
    /// `fe80::/96`
    pub const LINK_LOCAL: Self = Self(0xfe80 << 112);

    /// Returns the first /96 of a CIDR such as `fd00:10:244::/56`, or `None` if the CIDR is invalid or smaller than a
    /// /96.
    #[must_use]
    pub fn within(range: &str) -> Option<Self> {
        let (base, bits) = range.split_once('/')?;
        let bits = bits.parse::<u32>().ok().filter(|bits| (8..=96).contains(bits))?;
        Some(Self(base.parse::<Ipv6Addr>().ok()?.to_bits() & u128::MAX << (128 - bits)))
    }

    /// Returns the IPv6 address that corresponds to `ip`.
    #[must_use]
    pub fn of(self, ip: Ipv4Addr) -> Ipv6Addr {
        Ipv6Addr::from_bits(self.0 | u128::from(ip.to_bits()))
    }

    /// Splits an address into its prefix and its IPv4 address.
    #[must_use]
    pub fn split(ip: Ipv6Addr) -> (Self, Ipv4Addr) {
        let [.., a, b, c, d] = ip.octets();
        (Self(ip.to_bits() >> 32 << 32), Ipv4Addr::new(a, b, c, d))
    }
}

/// Renders pod addresses for the rules of one IP family. The default is IPv4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddressMapping(pub Option<Embedding>);

impl AddressMapping {
    /// Returns IPv4, followed by IPv6 if the cluster is dual-stack.
    pub fn all(ipv6: Option<Embedding>) -> impl Iterator<Item = Self> {
        std::iter::once(None).chain(ipv6.map(Some)).map(Self)
    }

    /// Returns the IP family.
    #[must_use]
    pub const fn family(self) -> Family {
        if self.0.is_some() { Family::V6 } else { Family::V4 }
    }

    /// Converts a pod address to this family.
    #[must_use]
    pub fn address(self, ip: Ipv4Addr) -> IpAddr {
        self.0.map_or(ip.into(), |embedding| embedding.of(ip).into())
    }

    /// Converts an IPv4 network to this family and formats it as a CIDR.
    #[must_use]
    pub fn network(self, first: Ipv4Addr, bits: u8) -> String {
        format!("{}/{}", self.address(first), self.0.map_or(bits, |_| bits + 96))
    }
}
