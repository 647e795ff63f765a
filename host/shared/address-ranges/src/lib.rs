//! Parses the address ranges of an AddressPool. The API server validates them and the controller allocates from them.

use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// An inclusive range of addresses of one family.
pub type Range = RangeInclusive<IpAddr>;

/// Parses `ADDRESS`, `FIRST-LAST` or a CIDR. Returns `None` if the text is invalid, or if the range starts or ends at
/// an unspecified, loopback or multicast address.
#[must_use]
pub fn parse(text: &str) -> Option<Range> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last): (IpAddr, IpAddr) = match text.parse::<IpNet>() {
        Ok(network) => (network.network(), network.broadcast()),
        Err(_) => (first.trim().parse().ok()?, last.trim().parse().ok()?),
    };
    let is_special = |ip: IpAddr| ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
    (first.is_ipv4() == last.is_ipv4() && first <= last && !is_special(first) && !is_special(last))
        .then_some(first..=last)
}

/// Returns the addresses that may be allocated automatically, skipping those that could be a network or broadcast
/// address.
pub fn hosts(range: &Range) -> impl Iterator<Item = IpAddr> + use<> {
    let all: Option<IpAddrRange> = match (*range.start(), *range.end()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => Some(Ipv4AddrRange::new(first, last).into()),
        (IpAddr::V6(first), IpAddr::V6(last)) => Some(Ipv6AddrRange::new(first, last).into()),
        _ => None,
    };
    all.into_iter().flatten().filter(|ip| match ip {
        IpAddr::V4(v4) => !matches!(v4.octets(), [.., 0 | 255]),
        IpAddr::V6(v6) => !matches!(v6.segments(), [.., 0, 0, 0, 0]),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn parses_addresses_ranges_and_cidrs() {
        let count = |text| super::parse(text).map(|range| super::hosts(&range).take(1000).count());
        assert_eq!(
            ["192.0.2.7", "192.0.2.7 - 192.0.2.9", "192.0.2.0/24", "2001:db8::/64"].map(count),
            [1, 3, 254, 1000].map(Some)
        );
        assert_eq!(
            ["", "192.0.2.9-192.0.2.7", "192.0.2.1-2001:db8::1", "0.0.0.0/0", "192.0.2.7-9"].map(count),
            [None; 5]
        );
    }
}
