//! Validation and address layout of the IPv4 CIDRs of pods and Services.

use ipnet::Ipv4Net;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

/// A longer prefix leaves too few addresses for pods, and a shorter one would claim much of the Internet.
const PREFIX_LENGTHS: RangeInclusive<u8> = 8..=29;

/// Why a text is not a usable CIDR. The operator must choose another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CidrError {
    /// The text is malformed, or the network is too small or too large for pods.
    #[error("invalid CIDR address: {text}")]
    Invalid {
        /// The rejected text.
        text: String,
    },
    /// The text is an IPv6 CIDR.
    #[error(
        "{text} is an IPv6 network, and pods need IPv4 addresses first; choose one such as 10.244.0.0/16"
    )]
    Ipv6 {
        /// The rejected text.
        text: String,
    },
}

/// Returns the network of `address`, or `None` if pods cannot use a network with this prefix length.
#[must_use]
pub fn usable_cidr(address: Ipv4Addr, prefix_len: u8) -> Option<Ipv4Net> {
    let network = Ipv4Net::new(address, prefix_len).ok()?;
    PREFIX_LENGTHS.contains(&prefix_len).then(|| network.trunc())
}

/// Parses a pod or Service CIDR from a flag, a file or a Node. Unlike `str::parse`, it checks the prefix length
/// and clears the host bits. Every CIDR that this crate receives must come from here or from [`usable_cidr`].
///
/// # Errors
/// [`CidrError`]
pub fn parse_cidr(text: &str) -> Result<Ipv4Net, CidrError> {
    let invalid = || CidrError::Invalid { text: text.to_owned() };
    let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
    if address.parse::<Ipv6Addr>().is_ok() {
        return Err(CidrError::Ipv6 { text: text.to_owned() });
    }
    // The parser of `ipnet` would read `010.0.0.0` as decimal. The standard library rejects it as ambiguous.
    let parsed = address.parse().ok().zip(prefix.parse().ok());
    parsed.and_then(|(address, prefix)| usable_cidr(address, prefix)).ok_or_else(invalid)
}

/// The address layout of a pod CIDR: the network address, the gateway, the pods, and the broadcast address.
pub trait PodAddresses: Copy {
    /// Returns the address of the bridge, which is the first host address.
    fn gateway(self) -> Ipv4Addr;
    /// Returns the number of pod addresses.
    fn capacity(self) -> u32;
    /// Returns the pod address with this index, modulo the capacity.
    fn pod_address(self, index: u32) -> Ipv4Addr;
    /// Returns the index of a pod address, or `None` for any other address.
    fn pod_index(self, address: Ipv4Addr) -> Option<u32>;
}

impl PodAddresses for Ipv4Net {
    fn gateway(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network().to_bits() + 1)
    }

    fn capacity(self) -> u32 {
        self.hostmask().to_bits().saturating_sub(2)
    }

    fn pod_address(self, index: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network().to_bits() + 2 + index % self.capacity())
    }

    fn pod_index(self, address: Ipv4Addr) -> Option<u32> {
        let index = address.to_bits().checked_sub(self.network().to_bits() + 2)?;
        (index < self.capacity()).then_some(index)
    }
}

/// Returns whether two networks have an address in common.
pub(crate) fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_layout_and_validation() {
        let cidr = parse_cidr("10.244.3.77/24").unwrap();
        assert_eq!(cidr.to_string(), "10.244.3.0/24");
        assert_eq!(cidr.gateway(), Ipv4Addr::new(10, 244, 3, 1));
        assert_eq!(
            (cidr.pod_address(0), cidr.pod_address(252)),
            (Ipv4Addr::new(10, 244, 3, 2), Ipv4Addr::new(10, 244, 3, 254))
        );
        assert_eq!(cidr.pod_address(253), cidr.pod_address(0));
        assert_eq!(cidr.pod_index(Ipv4Addr::new(10, 244, 3, 254)), Some(252));
        for other in ["10.244.3.0", "10.244.3.1", "10.244.3.255", "10.244.4.2"] {
            assert_eq!(cidr.pod_index(other.parse().unwrap()), None, "{other}");
        }
        for wrong in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/31", "10.0.0/8", "10.0.0.0/0", "010.0.0.0/8"] {
            assert!(parse_cidr(wrong).is_err(), "{wrong}");
        }
        let error = parse_cidr("fd00::/64").unwrap_err();
        assert!(error.to_string().starts_with("fd00::/64 is an IPv6 network"), "{error}");
    }

    #[test]
    fn containment_and_overlap() {
        let cidr = |text: &str| parse_cidr(text).unwrap();
        let (all, one, other) = (cidr("10.244.0.0/16"), cidr("10.244.3.0/24"), cidr("10.244.4.0/24"));
        assert!(all.contains(&one) && all.contains(&all) && !one.contains(&all) && !one.contains(&other));
        assert!(overlap(one, all) && overlap(all, one) && !overlap(one, other));
    }
}
