//! ARP (RFC 826, 5227) with its Ethernet header, and neighbour discovery (RFC 4861) from its ICMPv6 header on.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) type Hardware = [u8; 6];
/// Whom an answer is for.
pub(super) type Asker = (IpAddr, Hardware);

/// ARP, of Ethernet and IPv4.
const ARP: [u8; 9] = [8, 6, 0, 1, 8, 0, 6, 4, 0];
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Who has it? Asked from this address.
    Question(IpAddr),
    /// I have, since you ask.
    Answer,
    /// I have, though nobody asked.
    Beat,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Heard {
    pub(super) address: IpAddr,
    pub(super) by: Hardware,
    pub(super) kind: Kind,
}

fn at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// A request to all, or the reply to one.
pub(super) fn arp(own: Hardware, sender: Ipv4Addr, target: Ipv4Addr, to: Option<Hardware>) -> Vec<u8> {
    let operation = [1 + u8::from(to.is_some())];
    [
        &to.unwrap_or([0xff; 6])[..],
        &own,
        &ARP,
        &operation,
        &own,
        &sender.octets(),
        &to.unwrap_or_default(),
        &target.octets(),
    ]
    .concat()
}

pub(super) fn read_arp(frame: &[u8]) -> Option<Heard> {
    let (sender, target) = (IpAddr::from(at::<4>(frame, 28)?), IpAddr::from(at::<4>(frame, 38)?));
    let (address, kind) = match (at(frame, 12)?, frame.get(21)?) {
        (ARP, 1 | 2) if sender == target => (sender, Kind::Beat),
        (ARP, 1) => (target, Kind::Question(sender)),
        (ARP, 2) => (sender, Kind::Answer),
        _ => return None,
    };
    Some(Heard { address, by: at(frame, 22)?, kind })
}

/// The kernel fills in the checksums.
pub(super) fn solicitation(own: Hardware, target: Ipv6Addr) -> Vec<u8> {
    [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &target.octets(), &[1, 1], &own].concat()
}

pub(super) fn advertisement(own: Hardware, target: Ipv6Addr, solicited: bool) -> Vec<u8> {
    let flags = if solicited { SOLICITED | OVERRIDE } else { OVERRIDE };
    [&[ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0][..], &target.octets(), &[2, 1], &own].concat()
}

pub(super) fn read_ndp(message: &[u8], from: Ipv6Addr) -> Option<Heard> {
    let address = Ipv6Addr::from(at::<16>(message, 8)?);
    // No router passes on what comes from a link-local address.
    let is_near = from.is_unicast_link_local();
    let kind = match (at(message, 0)?, message.get(4)? & SOLICITED) {
        ([SOLICITATION, 0], _) => Kind::Question(from.into()),
        ([ADVERTISEMENT, 0], 0) if is_near => Kind::Beat,
        ([ADVERTISEMENT, 0], SOLICITED) if is_near || from == address => Kind::Answer,
        _ => return None,
    };
    Some(Heard { address: address.into(), by: at(message, 26).unwrap_or_default(), kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn damaged_packets_are_read_or_left(by: Hardware, v4: Ipv4Addr, v6: Ipv6Addr, place in 0..32_usize, byte: u8, length in 0..43_usize) {
            let near = "fe80::1".parse().unwrap();
            let (frame, message) = (arp(by, v4, v4, None), advertisement(by, v6, false));
            assert_eq!(read_arp(&frame), Some(Heard { address: v4.into(), by, kind: Kind::Beat }));
            assert_eq!(read_ndp(&message, near), Some(Heard { address: v6.into(), by, kind: Kind::Beat }));
            assert_eq!(read_ndp(&message, "2001:db8::1".parse().unwrap()), None);
            for mut bytes in [frame, message] {
                bytes[place] = byte;
                bytes.truncate(length);
                assert!(read_arp(&bytes).is_none() || length == 42);
                assert!(read_ndp(&bytes, near).is_none() || length >= 24);
            }
        }
    }
}
