//! The socket for one family on one Ethernet.

use super::packet::{self, Asker, Hardware, Heard};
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
/// More packets than a socket keeps, so that a flood does not stop the election.
const MAX_UNREAD: usize = 1024;

/// An interface and a family.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) index: u32,
    pub(super) hardware: Hardware,
    link: LinkAddr,
    is_ipv6: bool,
}

fn ip(address: Option<SockaddrStorage>) -> Option<IpAddr> {
    let address = address?;
    address.as_sockaddr_in().map(|v4| v4.ip().into()).or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}

/// Where each address belongs; those are missing for which there is no Ethernet.
pub(super) fn places(node: IpAddr, addresses: &[IpAddr]) -> BTreeMap<IpAddr, Place> {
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
    let place = |address: &IpAddr| {
        let near = networks
            .iter()
            .filter(|(network, _)| network.contains(address))
            .max_by_key(|(network, _)| network.prefix_len());
        let (_, name) = near.or_else(|| networks.iter().find(|(network, _)| network.addr() == node))?;
        let link = all
            .iter()
            .filter(|one| one.interface_name == *name)
            .find_map(|one| one.address?.as_link_addr().copied())?;
        let hardware = link.addr().filter(|_| link.hatype() == nix::libc::ARPHRD_ETHER)?;
        Some((
            *address,
            Place { index: link.ifindex().try_into().ok()?, hardware, link, is_ipv6: address.is_ipv6() },
        ))
    };
    addresses.iter().filter_map(place).collect()
}

/// The length of the prefix of the network of IPv4 that has the address on an interface of this machine.
pub(super) fn prefix(address: IpAddr) -> Option<u8> {
    let networks = nix::ifaddrs::getifaddrs()
        .ok()?
        .filter_map(|one| IpNet::with_netmask(ip(one.address)?, ip(one.netmask)?).ok());
    let near = networks
        .filter(|network| address.is_ipv4() && network.addr() != address && network.contains(&address));
    near.map(|network| network.prefix_len()).max()
}

/// The group in which an address is asked for.
fn solicited_nodes(address: Ipv6Addr) -> Ipv6Addr {
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0) | Ipv6Addr::from_bits(address.to_bits() & 0xff_ffff)
}

pub(super) struct Interface {
    pub(super) place: Place,
    socket: AsyncFd<Socket>,
    /// How many addresses need each group.
    groups: BTreeMap<Ipv6Addr, usize>,
}

impl Interface {
    pub(super) fn open(place: Place) -> io::Result<Self> {
        let socket = if place.is_ipv6 {
            let socket = Socket::new(Domain::IPV6, Type::RAW.nonblocking(), Some(Protocol::ICMPV6))?;
            socket.bind_device_by_index_v6(std::num::NonZero::new(place.index))?;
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
            bind(socket.as_raw_fd(), &place.link)?;
            socket
        };
        #[expect(deprecated, reason = "its successor is unsafe; a `Socket` owns its descriptor, as both ask")]
        let socket = AsyncFd::new(socket)?;
        Ok(Self { place, socket, groups: BTreeMap::new() })
    }

    /// Begins or ends to hear questions about an address.
    pub(super) fn subscribe(&mut self, address: IpAddr, hears: bool) {
        let IpAddr::V6(v6) = address else { return };
        let (group, socket) = (solicited_nodes(v6), self.socket.get_ref());
        let before = self.groups.remove(&group).unwrap_or(0);
        let done = match (hears, before) {
            (true, 0) => socket.join_multicast_v6(&group, self.place.index),
            (false, 0 | 1) => return drop(socket.leave_multicast_v6(&group, self.place.index)),
            _ => Ok(()),
        };
        self.groups.insert(group, if hears { before + 1 } else { before - 1 });
        if let Err(error) = done {
            tracing::warn!(%address, %error, "questions about an address are not heard; raise net.core.optmem_max");
        }
    }

    /// The next word of another machine. Cancel-safe.
    pub(super) async fn hear(&self) -> Heard {
        loop {
            tokio::task::consume_budget().await;
            // An interface that goes down is one error.
            if let Ok(Some(heard)) = self.socket.async_io(Interest::READABLE, |_| self.read()).await {
                return heard;
            }
        }
    }

    /// The words that have come and were not heard yet.
    pub(super) fn unread(&self) -> Vec<Heard> {
        std::iter::from_fn(|| self.read().ok()).take(MAX_UNREAD).flatten().collect()
    }

    /// Reads one packet, without waiting; `None` where it is no word of another machine.
    fn read(&self) -> io::Result<Option<Heard>> {
        let mut bytes = [0; 64];
        let (length, from) = recvfrom::<SockaddrIn6>(self.socket.as_raw_fd(), &mut bytes)?;
        let bytes = bytes.get(..length).unwrap_or_default();
        let heard = if self.place.is_ipv6 {
            from.and_then(|from| packet::read_ndp(bytes, from.ip()))
        } else {
            packet::read_arp(bytes)
        };
        Ok(heard.filter(|heard| heard.by != self.place.hardware))
    }

    /// Asks who has an address.
    pub(super) fn ask(&self, address: IpAddr) {
        let own = self.place.hardware;
        match address {
            IpAddr::V4(v4) => self.send(&packet::arp(own, Ipv4Addr::UNSPECIFIED, v4, None), None),
            IpAddr::V6(v6) => self.send(&packet::solicitation(own, v6), Some(solicited_nodes(v6))),
        }
    }

    /// Says that we have it: to who asked, or to all.
    pub(super) fn claim(&self, address: IpAddr, asker: Option<Asker>) {
        let own = self.place.hardware;
        match (address, asker) {
            (IpAddr::V4(v4), Some((IpAddr::V4(to), hardware))) => {
                self.send(&packet::arp(own, v4, to, Some(hardware)), None)
            }
            (IpAddr::V4(v4), _) => self.send(&packet::arp(own, v4, v4, None), None),
            (IpAddr::V6(v6), Some((IpAddr::V6(to), _))) if !to.is_unspecified() => {
                self.send(&packet::advertisement(own, v6, true), Some(to))
            }
            (IpAddr::V6(v6), _) => self.send(&packet::advertisement(own, v6, false), Some(ALL_NODES)),
        }
    }

    /// What cannot be sent is as if it were lost on the link.
    fn send(&self, bytes: &[u8], to: Option<Ipv6Addr>) {
        let socket = self.socket.get_ref();
        let sent = match to {
            Some(to) => socket.send_to(bytes, &SocketAddrV6::new(to, 0, 0, self.place.index).into()),
            None => socket.send(bytes),
        };
        if let Err(error) = sent {
            tracing::debug!(%error, "a word about an address was not sent");
        }
    }
}
