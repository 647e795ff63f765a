//! IPv4 networks.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// An IPv4 network, such as `10.244.0.0/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr {
    base: u32,
    prefix: u8,
}

/// Why text is not a network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CidrError {
    /// It is none, or one that is too small or too large for pods.
    #[error("invalid CIDR address: {text}")]
    Invalid {
        /// The text.
        text: String,
    },
    /// It is one of IPv6.
    #[error(
        "{text} is an IPv6 network, and pods need IPv4 addresses first; choose one such as 10.244.0.0/16"
    )]
    Ipv6 {
        /// The text.
        text: String,
    },
}

impl Cidr {
    /// The network of `prefix` bits in which an address is; `None` where pods cannot have it.
    #[must_use]
    pub fn of(address: Ipv4Addr, prefix: u8) -> Option<Self> {
        // Smaller ones have no room for a pod, larger ones would be half the world.
        let mask = (8..=29).contains(&prefix).then(|| u32::MAX << (32 - prefix))?;
        Some(Self { base: u32::from(address) & mask, prefix })
    }

    /// Length of the prefix in bits.
    #[must_use]
    pub const fn prefix(self) -> u8 {
        self.prefix
    }

    /// The network's own address.
    #[must_use]
    pub fn base(self) -> Ipv4Addr {
        Ipv4Addr::from(self.base)
    }

    const fn size(self) -> u64 {
        1 << (32 - self.prefix)
    }

    /// Whether an address is in the network.
    #[must_use]
    pub fn has(self, address: Ipv4Addr) -> bool {
        Self::of(address, self.prefix) == Some(self)
    }

    /// Whether all of another network is in this one.
    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        self.prefix <= other.prefix && self.has(other.base())
    }

    /// Whether some address is in both networks.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other) || other.contains(self)
    }

    /// The address of the bridge: the first that a host may have.
    #[must_use]
    pub fn gateway(self) -> Ipv4Addr {
        Ipv4Addr::from(self.base + 1)
    }

    /// Number of addresses for pods: all but the network, the gateway and the broadcast address.
    #[must_use]
    pub const fn capacity(self) -> u32 {
        (self.size() - 3) as u32
    }

    /// The `n`th address for pods.
    #[must_use]
    pub fn pod(self, n: u32) -> Ipv4Addr {
        Ipv4Addr::from(self.base + 2 + n % self.capacity())
    }

    /// The number of an address for pods.
    #[must_use]
    pub fn number(self, address: Ipv4Addr) -> Option<u32> {
        let n = u32::from(address).checked_sub(self.base + 2)?;
        (n < self.capacity()).then_some(n)
    }
}

impl FromStr for Cidr {
    type Err = CidrError;

    fn from_str(text: &str) -> Result<Self, CidrError> {
        let invalid = || CidrError::Invalid { text: text.to_owned() };
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        if address.parse::<Ipv6Addr>().is_ok() {
            return Err(CidrError::Ipv6 { text: text.to_owned() });
        }
        let parsed = address.parse().ok().zip(prefix.parse().ok());
        parsed.and_then(|(address, prefix)| Self::of(address, prefix)).ok_or_else(invalid)
    }
}

impl std::fmt::Display for Cidr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.base), self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_a_network() {
        let cidr: Cidr = "10.244.3.77/24".parse().unwrap();
        assert_eq!(cidr.to_string(), "10.244.3.0/24");
        assert_eq!(cidr.gateway(), Ipv4Addr::new(10, 244, 3, 1));
        assert_eq!(
            (cidr.pod(0), cidr.pod(252)),
            (Ipv4Addr::new(10, 244, 3, 2), Ipv4Addr::new(10, 244, 3, 254))
        );
        assert_eq!(cidr.pod(253), cidr.pod(0));
        assert_eq!(cidr.number(Ipv4Addr::new(10, 244, 3, 254)), Some(252));
        for other in ["10.244.3.0", "10.244.3.1", "10.244.3.255", "10.244.4.2"] {
            assert_eq!(cidr.number(other.parse().unwrap()), None, "{other}");
        }
        for wrong in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/31", "10.0.0/8", "10.0.0.0/0"] {
            assert!(wrong.parse::<Cidr>().is_err(), "{wrong}");
        }
        let error = "fd00::/64".parse::<Cidr>().unwrap_err();
        assert!(error.to_string().starts_with("fd00::/64 is an IPv6 network"), "{error}");
    }

    #[test]
    fn networks_in_networks() {
        let cidr = |text: &str| text.parse::<Cidr>().unwrap();
        let (all, one, other) = (cidr("10.244.0.0/16"), cidr("10.244.3.0/24"), cidr("10.244.4.0/24"));
        assert!(all.contains(one) && all.contains(all) && !one.contains(all) && !one.contains(other));
        assert!(one.overlaps(all) && all.overlaps(one) && !one.overlaps(other));
    }
}
