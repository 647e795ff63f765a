//! CIDR parsing, and conversions between CIDRs and the integers that the allocator computes with.

use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Parses a CIDR such as `10.244.0.0/16` and clears its host bits.
///
/// # Errors
/// A message for the user.
pub(crate) fn parse(text: &str) -> Result<IpNet, String> {
    let cidr: IpNet =
        text.parse().map_err(|_| format!("invalid CIDR {text:?}: expected one such as 10.244.0.0/16"))?;
    Ok(cidr.trunc())
}

/// Parses a comma-separated list of CIDRs, which may be empty.
pub(crate) fn parse_list(text: &str) -> Result<Vec<IpNet>, String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(parse).collect()
}

pub(crate) const fn is_ipv4(cidr: IpNet) -> bool {
    matches!(cidr, IpNet::V4(_))
}

/// Returns the first address as an integer.
pub(crate) fn first(cidr: IpNet) -> u128 {
    to_bits(cidr.network())
}

/// Returns the last address as an integer.
pub(crate) fn last(cidr: IpNet) -> u128 {
    to_bits(cidr.broadcast())
}

/// Returns the subnet that starts `offset` addresses into `parent`, or `None` if the address family has no such subnet.
pub(crate) fn subnet(parent: IpNet, offset: u128, prefix: u8) -> Option<IpNet> {
    let start = first(parent).checked_add(offset)?;
    let start = match parent {
        IpNet::V4(_) => Ipv4Addr::from_bits(start.try_into().ok()?).into(),
        IpNet::V6(_) => Ipv6Addr::from_bits(start).into(),
    };
    IpNet::new(start, prefix).ok()
}

fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_bits().into(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_both_families() {
        for (text, shown) in [
            ("10.244.3.9/16", "10.244.0.0/16"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("1.2.3.4/32", "1.2.3.4/32"),
            ("fd00:1:2::5/48", "fd00:1:2::/48"),
            ("::1/128", "::1/128"),
            ("::/0", "::/0"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), shown);
        }
        for wrong in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0/8", "fd00::/129", "x/8", "10.0.0.0/-1"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(parse_list("10.0.0.0/8, fd00::/48").unwrap().len(), 2);
        assert!(parse_list("").unwrap().is_empty());
    }
}
