//! Strict CIDR validation for new fields, which accepts only the unambiguous canonical form.
//!
//! Source: `staging/src/k8s.io/apimachinery/pkg/util/validation/ip.go`.

use ipnet::IpNet;
use std::net::{IpAddr, Ipv6Addr};

const INVALID: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

/// Returns whether `inner` is a proper subnet of `outer`.
pub(super) fn contains_strictly(outer: IpNet, inner: IpNet) -> bool {
    outer.prefix_len() < inner.prefix_len() && outer.contains(&inner)
}

/// Parses a CIDR leniently, as old Kubernetes versions did: leading zeros and host bits are allowed.
pub(super) fn parse(text: &str) -> Option<IpNet> {
    let (address, bits) = text.split_once('/')?;
    if bits.is_empty() || !bits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let address = match address.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) => ip.to_ipv4_mapped().map_or(IpAddr::V6(ip), IpAddr::V4),
        Ok(ip) => ip,
        Err(_) => without_zeros(address)?.parse().ok()?,
    };
    let mut bits: u32 = bits.parse().ok()?;
    if address.is_ipv4() && text.contains(':') {
        bits = bits.checked_sub(96)?;
    }
    IpNet::new(address, u8::try_from(bits).ok()?).ok()
}

/// Converts `010.1.2.3` to `10.1.2.3`. Returns `None` if the text is not four numbers separated by dots.
fn without_zeros(address: &str) -> Option<String> {
    let parts: Vec<&str> = address.split('.').collect();
    let is_number = |part: &&str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    if parts.len() != 4 || !parts.iter().all(is_number) {
        return None;
    }
    let short = parts.iter().map(|part| match part.trim_start_matches('0') {
        "" => "0",
        part => part,
    });
    Some(short.collect::<Vec<_>>().join("."))
}

/// Returns the error message if the text is not a canonical CIDR.
pub(super) fn errors(text: &str) -> Option<&'static str> {
    let Some(network) = parse(text) else { return Some(INVALID) };
    let (address, bits) = text.split_once('/')?;
    if address.parse::<Ipv6Addr>().is_ok_and(|ip| ip.to_ipv4_mapped().is_some()) {
        return Some("must not have an IPv4-mapped IPv6 address");
    }
    if address.parse::<IpAddr>().is_err() || (bits.len() > 1 && bits.starts_with('0')) {
        return Some("must not have leading 0s in IP or prefix length");
    }
    (network.addr() != network.network()).then_some("must not have bits set beyond the prefix length")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_form_is_accepted() {
        for (text, expected) in [
            ("10.9.8.0/24", None),
            ("2001:db8::/64", None),
            ("0.0.0.0/0", None),
            ("10.0.0.1/32", None),
            ("10.9.8.0", Some(INVALID)),
            ("10.9.8.0/33", Some(INVALID)),
            ("10.9.8/24", Some(INVALID)),
            ("10.9.8.0/+4", Some(INVALID)),
            ("", Some(INVALID)),
            ("010.9.8.0/24", Some("must not have leading 0s in IP or prefix length")),
            ("10.9.8.0/024", Some("must not have leading 0s in IP or prefix length")),
            ("::ffff:10.9.8.0/120", Some("must not have an IPv4-mapped IPv6 address")),
            ("10.9.8.7/24", Some("must not have bits set beyond the prefix length")),
            ("2001:db8::1/64", Some("must not have bits set beyond the prefix length")),
        ] {
            assert_eq!(errors(text), expected, "{text}");
        }
    }

    #[test]
    fn a_strict_subnet_is_smaller() {
        let contains = |a, b| contains_strictly(parse(a).unwrap(), parse(b).unwrap());
        assert!(contains("0.0.0.0/0", "10.0.0.0/8"));
        assert!(contains("10.0.0.0/8", "10.255.0.0/16"));
        assert!(contains("2001:db8::/32", "2001:db8:1::/48"));
        assert!(!contains("10.0.0.0/8", "10.0.0.0/8"));
        assert!(!contains("10.0.0.0/8", "11.0.0.0/16"));
        assert!(!contains("::/0", "10.0.0.0/8"));
    }
}
