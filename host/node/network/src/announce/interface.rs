//! The ARP or NDP socket of one Ethernet interface.

use super::packet::{self, MacAddress, Packet, Requester};
use ipnet::IpNet;
use nix::sys::socket::{LinkAddr, SockaddrIn6, SockaddrStorage, bind, recvfrom};
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// More packets than a socket buffers. The limit keeps a flood from stalling the election.
const MAX_PENDING_PACKETS: usize = 1024;

/// An interface and an IP family.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) index: u32,
    pub(super) mac: MacAddress,
    link: LinkAddr,
    is_ipv6: bool,
}

fn ip(address: Option<SockaddrStorage>) -> Option<IpAddr> {
    let address = address?;
    address.as_sockaddr_in().map(|v4| v4.ip().into()).or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}

/// Returns the interface for each address. Addresses without a suitable Ethernet interface are omitted.
pub(super) fn placements(node: IpAddr, addresses: &[IpAddr]) -> BTreeMap<IpAddr, Placement> {
    let all: Vec<_> = nix::ifaddrs::getifaddrs().into_iter().flatten().collect();
    let networks: Vec<(IpNet, &str)> = all
        .iter()
        .filter_map(|one| {
            Some((
                IpNet::with_netmask(ip(one.address)?, ip(one.netmask)?).ok()?,
                one.interface_name.split(':').next()?,
            ))
        })
        .collect();
    let placement = |address: &IpAddr| {
        let near = networks
            .iter()
            .filter(|(network, _)| network.contains(address))
            .max_by_key(|(network, _)| network.prefix_len());
        let (_, name) = near.or_else(|| networks.iter().find(|(network, _)| network.addr() == node))?;
        let link = all
            .iter()
            .filter(|one| one.interface_name == *name)
            .find_map(|one| one.address?.as_link_addr().copied())?;
        let mac = link.addr().filter(|_| link.hatype() == nix::libc::ARPHRD_ETHER)?;
        Some((
            *address,
            Placement { index: link.ifindex().try_into().ok()?, mac, link, is_ipv6: address.is_ipv6() },
        ))
    };
    addresses.iter().filter_map(placement).collect()
}

/// Returns the prefix length of the local IPv4 network that contains the address.
pub(super) fn prefix(address: IpAddr) -> Option<u8> {
    let networks = nix::ifaddrs::getifaddrs()
        .ok()?
        .filter_map(|one| IpNet::with_netmask(ip(one.address)?, ip(one.netmask)?).ok());
    let near = networks
        .filter(|network| address.is_ipv4() && network.addr() != address && network.contains(&address));
    near.map(|network| network.prefix_len()).max()
}

/// Returns the solicited-node multicast group of an address.
fn solicited_nodes(address: Ipv6Addr) -> Ipv6Addr {
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0) | Ipv6Addr::from_bits(address.to_bits() & 0xff_ffff)
}

pub(super) struct Interface {
    pub(super) placement: Placement,
    socket: AsyncFd<Socket>,
    /// The number of addresses that need each multicast group.
    groups: BTreeMap<Ipv6Addr, usize>,
}

impl Interface {
    pub(super) fn open(placement: Placement) -> io::Result<Self> {
        let socket = if placement.is_ipv6 {
            let socket = Socket::new(Domain::IPV6, Type::RAW.nonblocking(), Some(Protocol::ICMPV6))?;
            socket.bind_device_by_index_v6(std::num::NonZero::new(placement.index))?;
            socket.set_unicast_hops_v6(255)?;
            socket.set_multicast_hops_v6(255)?;
            socket.set_multicast_loop_v6(false)?;
            socket
        } else {
            let socket = Socket::new(
                Domain::PACKET,
                Type::RAW.nonblocking(),
                Some(i32::from(0x0806_u16.to_be()).into()),
            )?;
            bind(socket.as_raw_fd(), &placement.link)?;
            socket
        };
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; a `Socket` owns its descriptor, which both functions require"
        )]
        let socket = AsyncFd::new(socket)?;
        Ok(Self { placement, socket, groups: BTreeMap::new() })
    }

    /// Starts or stops receiving Neighbor Solicitations for an address.
    pub(super) fn subscribe(&mut self, address: IpAddr, enable: bool) {
        let IpAddr::V6(v6) = address else { return };
        let (group, socket) = (solicited_nodes(v6), self.socket.get_ref());
        let before = self.groups.remove(&group).unwrap_or(0);
        let done = match (enable, before) {
            (true, 0) => socket.join_multicast_v6(&group, self.placement.index),
            (false, 0 | 1) => return drop(socket.leave_multicast_v6(&group, self.placement.index)),
            _ => Ok(()),
        };
        self.groups.insert(group, if enable { before + 1 } else { before - 1 });
        if let Err(error) = done {
            tracing::warn!(%address, %error, "failed to update the solicited-node multicast group of an address; raise net.core.optmem_max");
        }
    }

    /// Receives the next packet from another host. Cancel-safe.
    pub(super) async fn receive(&self) -> Packet {
        loop {
            tokio::task::consume_budget().await;
            // An interface that goes down reports a single error.
            if let Ok(Some(received)) = self.socket.async_io(Interest::READABLE, |_| self.read()).await {
                return received;
            }
        }
    }

    /// Returns the packets that are waiting in the socket.
    pub(super) fn pending_packets(&self) -> Vec<Packet> {
        std::iter::from_fn(|| self.read().ok()).take(MAX_PENDING_PACKETS).flatten().collect()
    }

    /// Reads one packet without blocking. Returns `None` if it is irrelevant or was sent by this host.
    fn read(&self) -> io::Result<Option<Packet>> {
        let mut bytes = [0; 64];
        let (length, from) = recvfrom::<SockaddrIn6>(self.socket.as_raw_fd(), &mut bytes)?;
        let bytes = bytes.get(..length).unwrap_or_default();
        let received = if self.placement.is_ipv6 {
            from.and_then(|from| packet::read_ndp(bytes, from.ip()))
        } else {
            packet::read_arp(bytes)
        };
        Ok(received.filter(|received| received.sender_mac != self.placement.mac))
    }

    /// Sends a probe for an address.
    pub(super) fn probe(&self, address: IpAddr) {
        let own = self.placement.mac;
        match address {
            IpAddr::V4(v4) => self.send(&packet::arp(own, Ipv4Addr::UNSPECIFIED, v4, None), None),
            IpAddr::V6(v6) => self.send(&packet::solicitation(own, v6), Some(solicited_nodes(v6))),
        }
    }

    /// Sends a reply to `requester`, or an announcement if that is `None`.
    pub(super) fn claim(&self, address: IpAddr, requester: Option<Requester>) {
        let own = self.placement.mac;
        match (address, requester) {
            (IpAddr::V4(v4), Some((IpAddr::V4(to), mac))) => {
                self.send(&packet::arp(own, v4, to, Some(mac)), None)
            }
            (IpAddr::V4(v4), _) => self.send(&packet::arp(own, v4, v4, None), None),
            (IpAddr::V6(v6), Some((IpAddr::V6(to), _))) if !to.is_unspecified() => {
                self.send(&packet::advertisement(own, v6, true), Some(to))
            }
            (IpAddr::V6(v6), _) => self.send(&packet::advertisement(own, v6, false), Some(ALL_NODES)),
        }
    }

    /// A failed send is treated like packet loss.
    fn send(&self, bytes: &[u8], to: Option<Ipv6Addr>) {
        let socket = self.socket.get_ref();
        let sent = match to {
            Some(to) => socket.send_to(bytes, &SocketAddrV6::new(to, 0, 0, self.placement.index).into()),
            None => socket.send(bytes),
        };
        if let Err(error) = sent {
            tracing::debug!(%error, "failed to send an ARP or NDP packet");
        }
    }
}
