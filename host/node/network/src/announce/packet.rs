//! Encodes and parses ARP frames (RFC 826, RFC 5227) and Neighbor Discovery messages (RFC 4861).
//!
//! An ARP frame includes its Ethernet header. A Neighbor Discovery message starts at its ICMPv6 header.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) type MacAddress = [u8; 6];
/// The sender of a request, to which the reply is addressed.
pub(super) type Requester = (IpAddr, MacAddress);

const BROADCAST: MacAddress = [0xff; 6];

/// The EtherType of ARP, the hardware type (Ethernet), the protocol type (IPv4), and the two address lengths.
const ARP_HEADER: [u8; 8] = [0x08, 0x06, 0x00, 0x01, 0x08, 0x00, 6, 4];
const ARP_REQUEST: u16 = 1;
const ARP_REPLY: u16 = 2;

const ARP_HEADER_OFFSET: usize = 12;
const ARP_OPERATION_OFFSET: usize = 20;
const ARP_SENDER_MAC_OFFSET: usize = 22;
const ARP_SENDER_IP_OFFSET: usize = 28;
const ARP_TARGET_IP_OFFSET: usize = 38;

/// ICMPv6 types, each with the code 0.
const NEIGHBOR_SOLICITATION: [u8; 2] = [135, 0];
const NEIGHBOR_ADVERTISEMENT: [u8; 2] = [136, 0];
/// The kernel fills in the checksum.
const NO_CHECKSUM: [u8; 2] = [0, 0];
const FLAG_SOLICITED: u8 = 0x40;
const FLAG_OVERRIDE: u8 = 0x20;
/// Option types, each with its length in units of 8 bytes.
const SOURCE_LINK_LAYER_ADDRESS: [u8; 2] = [1, 1];
const TARGET_LINK_LAYER_ADDRESS: [u8; 2] = [2, 1];

const NDP_TYPE_OFFSET: usize = 0;
const NDP_FLAGS_OFFSET: usize = 4;
const NDP_TARGET_OFFSET: usize = 8;
/// The address in the first option.
const NDP_LINK_LAYER_ADDRESS_OFFSET: usize = 26;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// An ARP request or a Neighbor Solicitation from this IP address, which is unspecified in a probe.
    Request(IpAddr),
    /// An ARP reply or a solicited Neighbor Advertisement.
    Reply,
    /// An ARP announcement (gratuitous ARP) or an unsolicited Neighbor Advertisement.
    Announcement,
}

/// A received ARP or Neighbor Discovery packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Packet {
    /// The IP address that the packet asks for or claims.
    pub(super) address: IpAddr,
    pub(super) sender_mac: MacAddress,
    pub(super) kind: Kind,
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// Encodes an ARP reply to `to`, or a broadcast request if `to` is `None`.
pub(super) fn arp(own: MacAddress, sender: Ipv4Addr, target: Ipv4Addr, to: Option<MacAddress>) -> Vec<u8> {
    let operation = if to.is_some() { ARP_REPLY } else { ARP_REQUEST };
    [
        &to.unwrap_or(BROADCAST)[..],
        &own,
        &ARP_HEADER,
        &operation.to_be_bytes(),
        &own,
        &sender.octets(),
        &to.unwrap_or_default(),
        &target.octets(),
    ]
    .concat()
}

pub(super) fn read_arp(frame: &[u8]) -> Option<Packet> {
    let sender = IpAddr::from(field::<4>(frame, ARP_SENDER_IP_OFFSET)?);
    let target = IpAddr::from(field::<4>(frame, ARP_TARGET_IP_OFFSET)?);
    let operation = u16::from_be_bytes(field(frame, ARP_OPERATION_OFFSET)?);
    let (address, kind) = match (field(frame, ARP_HEADER_OFFSET)?, operation) {
        (ARP_HEADER, ARP_REQUEST | ARP_REPLY) if sender == target => (sender, Kind::Announcement),
        (ARP_HEADER, ARP_REQUEST) => (target, Kind::Request(sender)),
        (ARP_HEADER, ARP_REPLY) => (sender, Kind::Reply),
        _ => return None,
    };
    Some(Packet { address, sender_mac: field(frame, ARP_SENDER_MAC_OFFSET)?, kind })
}

pub(super) fn solicitation(own: MacAddress, target: Ipv6Addr) -> Vec<u8> {
    let reserved = [0; 4];
    [&NEIGHBOR_SOLICITATION[..], &NO_CHECKSUM, &reserved, &target.octets(), &SOURCE_LINK_LAYER_ADDRESS, &own]
        .concat()
}

pub(super) fn advertisement(own: MacAddress, target: Ipv6Addr, solicited: bool) -> Vec<u8> {
    let flags = [if solicited { FLAG_SOLICITED | FLAG_OVERRIDE } else { FLAG_OVERRIDE }, 0, 0, 0];
    [&NEIGHBOR_ADVERTISEMENT[..], &NO_CHECKSUM, &flags, &target.octets(), &TARGET_LINK_LAYER_ADDRESS, &own]
        .concat()
}

pub(super) fn read_ndp(message: &[u8], from: Ipv6Addr) -> Option<Packet> {
    let address = Ipv6Addr::from(field::<16>(message, NDP_TARGET_OFFSET)?);
    // Routers do not forward packets with a link-local source address.
    let is_on_link = from.is_unicast_link_local();
    let kind = match (field(message, NDP_TYPE_OFFSET)?, message.get(NDP_FLAGS_OFFSET)? & FLAG_SOLICITED) {
        (NEIGHBOR_SOLICITATION, _) => Kind::Request(from.into()),
        (NEIGHBOR_ADVERTISEMENT, 0) if is_on_link => Kind::Announcement,
        (NEIGHBOR_ADVERTISEMENT, FLAG_SOLICITED) if is_on_link || from == address => Kind::Reply,
        _ => return None,
    };
    let sender_mac = field(message, NDP_LINK_LAYER_ADDRESS_OFFSET).unwrap_or_default();
    Some(Packet { address: address.into(), sender_mac, kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn damaged_packets_are_parsed_or_ignored(sender_mac: MacAddress, v4: Ipv4Addr, v6: Ipv6Addr, placement in 0..32_usize, byte: u8, length in 0..43_usize) {
            let near = "fe80::1".parse().unwrap();
            let (frame, message) = (arp(sender_mac, v4, v4, None), advertisement(sender_mac, v6, false));
            assert_eq!(read_arp(&frame), Some(Packet { address: v4.into(), sender_mac, kind: Kind::Announcement }));
            assert_eq!(read_ndp(&message, near), Some(Packet { address: v6.into(), sender_mac, kind: Kind::Announcement }));
            assert_eq!(read_ndp(&message, "2001:db8::1".parse().unwrap()), None);
            for mut bytes in [frame, message] {
                bytes[placement] = byte;
                bytes.truncate(length);
                assert!(read_arp(&bytes).is_none() || length == 42);
                assert!(read_ndp(&bytes, near).is_none() || length >= 24);
            }
        }
    }
}
