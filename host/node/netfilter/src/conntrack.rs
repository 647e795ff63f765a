//! Deletes conntrack entries of UDP flows that no longer lead to an endpoint, and marks the entries of given addresses.
//!
//! A UDP client that keeps sending keeps its conntrack entry alive, and with it the NAT decision for its first packet.
//! That may point to a removed endpoint, or to none if there was no endpoint at the time. Flows to endpoints that still
//! serve are kept, wherever new flows would go. As with TCP, changing a Service does not disconnect its clients.

use crate::Family;
use crate::netlink::{NESTED, Request, Socket, attribute, put};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const NFNL_SUBSYS_CTNETLINK: u16 = 1;
const IPCTNL_MSG_CT_NEW: u16 = 0;
const IPCTNL_MSG_CT_GET: u16 = 1;
const IPCTNL_MSG_CT_DELETE: u16 = 2;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_MARK: u16 = 8;
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;
const CTA_MARK_MASK: u16 = 21;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_IP_V6_DST: u16 = 4;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;

const IPPROTO_UDP: u8 = 17;
const ENOENT: i32 = 2;

/// The endpoints that serve each UDP destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UdpTargets {
    /// The endpoints by destination address.
    pub addresses: BTreeMap<SocketAddr, BTreeSet<SocketAddr>>,
    /// The endpoints by port, for every address of this host that is not in `addresses`.
    pub local_ports: BTreeMap<u16, BTreeSet<SocketAddr>>,
}

/// Why conntrack entries could not be deleted or marked.
#[derive(Debug, thiserror::Error)]
pub enum ConntrackError {
    /// The netlink request failed. Retryable.
    #[error("cannot read or update the conntrack table")]
    Kernel(#[from] std::io::Error),
    /// The process is shutting down.
    #[error("the process is shutting down")]
    ShuttingDown,
}

/// A flow's original destination and the endpoint that it is translated to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Flow {
    to: SocketAddr,
    server: SocketAddr,
}

impl UdpTargets {
    /// Returns whether there are no targets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.local_ports.is_empty()
    }

    /// Merges `other` into this set. Its entries replace existing ones.
    pub fn extend(&mut self, other: &Self) {
        self.addresses.extend(other.addresses.iter().map(|(to, servers)| (*to, servers.clone())));
        self.local_ports.extend(other.local_ports.iter().map(|(port, servers)| (*port, servers.clone())));
    }

    /// Records that the destinations in `other` have no endpoints.
    pub fn clear_endpoints(&mut self, other: &Self) {
        self.addresses.extend(other.addresses.keys().map(|to| (*to, BTreeSet::new())));
        self.local_ports.extend(other.local_ports.keys().map(|port| (*port, BTreeSet::new())));
    }

    /// Returns whether a flow is translated to an address that does not serve its destination.
    fn is_stale(&self, flow: &Flow, is_local: impl FnOnce(IpAddr) -> bool) -> bool {
        let servers = match self.addresses.get(&flow.to) {
            Some(servers) => servers,
            None => match self.local_ports.get(&flow.to.port()) {
                Some(servers) if is_local(flow.to.ip()) => servers,
                _ => return false,
            },
        };
        !servers.contains(&flow.server)
    }
}

/// Deletes the UDP flows to `targets` that do not lead to one of their endpoints, and returns their number. It scans
/// the conntrack table once, regardless of the number of targets.
///
/// # Errors
/// [`ConntrackError`]. Some flows may already have been deleted.
pub async fn delete_stale_flows(family: Family, targets: UdpTargets) -> Result<usize, ConntrackError> {
    if targets.is_empty() {
        return Ok(0);
    }
    match tokio::task::spawn_blocking(move || remove_stale(family, &targets)).await {
        Ok(done) => Ok(done?),
        Err(_) => Err(ConntrackError::ShuttingDown),
    }
}

fn remove_stale(family: Family, targets: &UdpTargets) -> std::io::Result<usize> {
    let own: HashSet<IpAddr> = nix::ifaddrs::getifaddrs()?
        .filter_map(|interface| {
            let address = interface.address?;
            let v4 = address.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
            v4.or_else(|| address.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip())))
        })
        .collect();
    let is_local = |ip: IpAddr| ip.is_loopback() || own.contains(&ip);
    let is_stale = |entry: &[u8]| flow(entry).is_some_and(|flow| targets.is_stale(&flow, is_local));
    change_entries(family, is_stale, IPCTNL_MSG_CT_DELETE, &[])
}

/// Sets the bits of `mark` on every connection whose client or server is one of `addresses`, and returns their number.
///
/// # Errors
/// [`ConntrackError`]. Some connections may already have been marked.
pub async fn mark_connections(
    family: Family,
    addresses: BTreeSet<IpAddr>,
    mark: u32,
) -> Result<usize, ConntrackError> {
    if addresses.is_empty() {
        return Ok(0);
    }

    let mut change = Vec::new();
    put(&mut change, CTA_MARK, &mark.to_be_bytes());
    put(&mut change, CTA_MARK_MASK, &mark.to_be_bytes());

    // The source of each direction is the address before any translation.
    let is_selected = move |entry: &[u8]| {
        let source =
            |tuple| ip(attribute(attribute(entry, tuple)?, CTA_TUPLE_IP)?, CTA_IP_V4_SRC, CTA_IP_V6_SRC);
        [CTA_TUPLE_ORIG, CTA_TUPLE_REPLY].into_iter().filter_map(source).any(|ip| addresses.contains(&ip))
    };
    let work = move || change_entries(family, is_selected, IPCTNL_MSG_CT_NEW, &change);
    Ok(tokio::task::spawn_blocking(work).await.map_err(|_| ConntrackError::ShuttingDown)??)
}

/// Sends `message` with the attributes `change` for each selected entry, and returns their number.
fn change_entries(
    family: Family,
    is_selected: impl Fn(&[u8]) -> bool,
    message: u16,
    change: &[u8],
) -> std::io::Result<usize> {
    let socket = Socket::open()?;
    let request = |message, dump, attributes| Request {
        subsystem: NFNL_SUBSYS_CTNETLINK,
        message,
        family: family.number(),
        dump,
        attributes,
    };

    let mut selected = Vec::new();
    socket.request(&request(IPCTNL_MSG_CT_GET, true, &[]), |entry| {
        if is_selected(entry) {
            selected.extend(name(entry).map(|name| [&name, change].concat()));
        }
    })?;

    let mut changed = 0;
    for entry in &selected {
        match socket.request(&request(message, false, entry), |_| {}) {
            Ok(()) => changed += 1,
            // The entry has expired since the dump.
            Err(error) if error.raw_os_error() == Some(ENOENT) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(changed)
}

/// Returns the attributes that identify exactly this entry in a request.
fn name(entry: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(96);
    put(&mut out, CTA_TUPLE_ORIG | NESTED, attribute(entry, CTA_TUPLE_ORIG)?);
    for kind in [CTA_ID, CTA_ZONE] {
        if let Some(content) = attribute(entry, kind) {
            put(&mut out, kind, content);
        }
    }
    Some(out)
}

fn ip(addresses: &[u8], v4: u16, v6: u16) -> Option<IpAddr> {
    if let Some(bytes) = attribute(addresses, v4) {
        return Some(IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?)));
    }
    let bytes: [u8; 16] = attribute(addresses, v6)?.try_into().ok()?;
    Some(IpAddr::V6(Ipv6Addr::from(bytes)))
}

fn port(protocol: &[u8], kind: u16) -> Option<u16> {
    Some(u16::from_be_bytes(attribute(protocol, kind)?.try_into().ok()?))
}

/// Parses an entry. Returns `None` if it is not a UDP flow.
fn flow(entry: &[u8]) -> Option<Flow> {
    let original = attribute(entry, CTA_TUPLE_ORIG)?;
    let protocol = attribute(original, CTA_TUPLE_PROTO)?;
    if attribute(protocol, CTA_PROTO_NUM)? != [IPPROTO_UDP] {
        return None;
    }
    let to = ip(attribute(original, CTA_TUPLE_IP)?, CTA_IP_V4_DST, CTA_IP_V6_DST)?;
    let reply = attribute(entry, CTA_TUPLE_REPLY)?;
    let server = ip(attribute(reply, CTA_TUPLE_IP)?, CTA_IP_V4_SRC, CTA_IP_V6_SRC)?;
    let server_port = port(attribute(reply, CTA_TUPLE_PROTO)?, CTA_PROTO_SRC_PORT)?;
    Some(Flow {
        to: SocketAddr::new(to, port(protocol, CTA_PROTO_DST_PORT)?),
        server: SocketAddr::new(server, server_port),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn tuple(kind: u16, protocol: u8, from: &str, to: &str) -> Vec<u8> {
        let (from, to) = (at(from), at(to));
        let (mut ips, mut ports, mut inner, mut out) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (ip, v4, v6) in
            [(from.ip(), CTA_IP_V4_SRC, CTA_IP_V6_SRC), (to.ip(), CTA_IP_V4_DST, CTA_IP_V6_DST)]
        {
            match ip {
                IpAddr::V4(ip) => put(&mut ips, v4, &ip.octets()),
                IpAddr::V6(ip) => put(&mut ips, v6, &ip.octets()),
            }
        }
        put(&mut ports, CTA_PROTO_NUM, &[protocol]);
        put(&mut ports, CTA_PROTO_SRC_PORT, &from.port().to_be_bytes());
        put(&mut ports, CTA_PROTO_DST_PORT, &to.port().to_be_bytes());
        put(&mut inner, CTA_TUPLE_IP | NESTED, &ips);
        put(&mut inner, CTA_TUPLE_PROTO | NESTED, &ports);
        put(&mut out, kind | NESTED, &inner);
        out
    }

    fn entry(protocol: u8, client: &str, to: &str, server: &str) -> Vec<u8> {
        [tuple(CTA_TUPLE_ORIG, protocol, client, to), tuple(CTA_TUPLE_REPLY, protocol, server, client)]
            .concat()
    }

    #[test]
    fn entries_are_parsed() {
        let read = |protocol, to, server| flow(&entry(protocol, "10.0.0.9:4000", to, server));
        let expected = Flow { to: at("10.96.0.1:53"), server: at("10.0.0.2:5353") };
        assert_eq!(read(IPPROTO_UDP, "10.96.0.1:53", "10.0.0.2:5353"), Some(expected));
        assert_eq!(read(6, "10.96.0.1:53", "10.0.0.2:5353"), None);
        let v6 = flow(&entry(IPPROTO_UDP, "[fd00::9]:4000", "[fd00::1]:53", "[fd00::2]:53")).unwrap();
        assert_eq!((v6.to, v6.server), (at("[fd00::1]:53"), at("[fd00::2]:53")));
        let whole = entry(IPPROTO_UDP, "10.0.0.9:4000", "10.96.0.1:53", "10.0.0.2:5353");
        for cut in 0..whole.len() {
            assert_eq!(flow(&whole[..cut]), None);
        }
    }

    #[test]
    fn only_flows_without_a_serving_endpoint_are_stale() {
        let servers = |all: &[&str]| all.iter().map(|s| at(s)).collect::<BTreeSet<_>>();
        let targets = UdpTargets {
            addresses: BTreeMap::from([
                (at("10.96.0.1:53"), servers(&["10.0.0.2:53", "10.0.0.3:53"])),
                (at("192.0.2.1:53"), servers(&["10.0.0.4:53"])),
            ]),
            local_ports: BTreeMap::from([(53, servers(&["10.0.0.5:53"])), (99, servers(&[]))]),
        };
        let stale = |to, server| {
            let flow = Flow { to: at(to), server: at(server) };
            targets.is_stale(&flow, |ip| ip.is_loopback() || ip.to_string().starts_with("192.0.2."))
        };
        assert!(!stale("10.96.0.1:53", "10.0.0.3:53"));
        assert!(stale("10.96.0.1:53", "10.0.0.9:53"), "the endpoint is gone");
        assert!(stale("10.96.0.1:53", "10.0.0.2:5353"), "the endpoint serves another port");
        assert!(stale("10.96.0.1:53", "10.96.0.1:53"), "it began before there was an endpoint");
        assert!(!stale("10.96.0.1:54", "10.0.0.9:53"), "another port of the same address");
        assert!(
            !stale("192.0.2.1:53", "10.0.0.4:53"),
            "a specific address takes precedence over a port on all addresses"
        );
        assert!(stale("192.0.2.2:53", "10.0.0.4:53"));
        assert!(!stale("127.0.0.1:53", "10.0.0.5:53"));
        assert!(stale("127.0.0.1:99", "127.0.0.1:99"));
        assert!(!stale("198.51.100.1:53", "198.51.100.1:53"), "a port of another host");
    }
}
