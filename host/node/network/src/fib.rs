//! Reads and writes routes, neighbor entries and FDB entries as [`Entry`]s over netlink.
//!
//! Our routes have their own protocol number. Other routes are never changed.

use crate::links::{EEXIST, ENODEV, ENOENT, LinkError, code, netlink};
use crate::routing::Entry;
use crate::{Embedding, Ipv4Net};
use futures::TryStreamExt;
use rtnetlink::packet_core::{NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::{Handle, RouteMessageBuilder};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The protocol number that identifies our routes. No other software is known to use it.
pub(crate) const PROTOCOL: RouteProtocol = RouteProtocol::Other(79);

const ESRCH: i32 = -3;

/// The placeholder value of an entry that differs from the ones that we create.
const FOREIGN: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

/// Returns the MAC address of a node's VXLAN device. It is derived from the node's IP address, so it need not be
/// published.
pub(crate) fn mac_address(node: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = node.octets();
    [0x0a, 0x6f, a, b, c, d]
}

fn node_of(mac_address: &[u8]) -> Option<Ipv4Addr> {
    match mac_address {
        [0x0a, 0x6f, a, b, c, d] => Some(Ipv4Addr::new(*a, *b, *c, *d)),
        _ => None,
    }
}

/// A notification from the kernel.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// An entry has this value now, or was deleted.
    Entry(Entry, Option<Ipv4Addr>),
    /// The interface with this index came up. When it went down, its routes were deleted without notifications.
    Up(u32),
    /// The socket buffer overflowed, so notifications were lost.
    Lost,
}

/// Returns the destination, next hop and interface of a route in the main table, or `None` if the destination cannot be
/// a pod CIDR.
fn route(message: &RouteMessage) -> Option<(Entry, Option<Ipv4Addr>, Option<u32>)> {
    if message.header.table != RouteHeader::RT_TABLE_MAIN {
        return None;
    }
    let (mut destination, mut gateway, mut interface) = (None, None, None);
    let bits = message.header.destination_prefix_length;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(ip)) => {
                destination = crate::usable_cidr(*ip, bits).map(Entry::Route)
            }
            RouteAttribute::Destination(RouteAddress::Inet6(ip)) => {
                let (prefix, ip) = Embedding::split(*ip);
                destination =
                    crate::usable_cidr(ip, bits.checked_sub(96)?).map(|to| Entry::Route6(prefix, to));
            }
            RouteAttribute::Gateway(RouteAddress::Inet6(ip)) => gateway = Some(Embedding::split(*ip).1),
            RouteAttribute::Gateway(RouteAddress::Inet(ip)) => gateway = Some(*ip),
            RouteAttribute::Oif(index) => interface = Some(*index),
            _ => {}
        }
    }
    Some((destination?, gateway, interface))
}

/// Parses a neighbor or FDB entry of the VXLAN device, and its value.
fn neighbour(message: &NeighbourMessage, device: Option<u32>) -> Option<(Entry, Ipv4Addr)> {
    if Some(message.header.ifindex) != device {
        return None;
    }
    let (mut destination, mut node) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) => destination = Some(*ip),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => {
                destination = Some(Embedding::split(*ip).1)
            }
            NeighbourAttribute::Destination(NeighbourAddress::Other(ip)) => {
                destination = <[u8; 4]>::try_from(ip.as_slice()).ok().map(Ipv4Addr::from);
            }
            NeighbourAttribute::LinkLayerAddress(address) => node = node_of(address),
            _ => {}
        }
    }
    let lasts = message.header.state == NeighbourState::Permanent;
    match message.header.family {
        AddressFamily::Bridge => {
            Some((Entry::Forwarding(node?), destination.filter(|_| lasts).unwrap_or(FOREIGN)))
        }
        AddressFamily::Inet6 => {
            Some((Entry::Neighbour6(destination?), node.filter(|_| lasts).unwrap_or(FOREIGN)))
        }
        AddressFamily::Inet => {
            Some((Entry::Neighbour(destination?), node.filter(|_| lasts).unwrap_or(FOREIGN)))
        }
        _ => None,
    }
}

/// Parses a notification. Returns `None` if it is irrelevant. `device` is the VXLAN device.
pub(crate) fn event(message: &NetlinkMessage<RouteNetlinkMessage>, device: Option<u32>) -> Option<Event> {
    let NetlinkPayload::InnerMessage(message) = &message.payload else {
        return matches!(message.payload, NetlinkPayload::Overrun(_)).then_some(Event::Lost);
    };
    match message {
        RouteNetlinkMessage::NewRoute(new) => {
            if new.header.protocol == RouteProtocol::Kernel
                && new.header.address_family == AddressFamily::Inet
            {
                let interface = new.attributes.iter().find_map(|a| match a {
                    RouteAttribute::Oif(index) => Some(*index),
                    _ => None,
                });
                return interface.map(Event::Up);
            }
            let (to, gateway, _) = route(new)?;
            let ours = new.header.protocol == PROTOCOL;
            Some(Event::Entry(to, Some(gateway.filter(|_| ours).unwrap_or(FOREIGN))))
        }
        RouteNetlinkMessage::DelRoute(old) => Some(Event::Entry(route(old)?.0, None)),
        RouteNetlinkMessage::NewNeighbour(new) => {
            neighbour(new, device).map(|(entry, now)| Event::Entry(entry, Some(now)))
        }
        RouteNetlinkMessage::DelNeighbour(old) => {
            neighbour(old, device).map(|(entry, _)| Event::Entry(entry, None))
        }
        _ => None,
    }
}

/// Lists our existing entries with their values. If `device` is set, routes must go through it.
pub(crate) async fn read(
    handle: &Handle,
    device: Option<u32>,
) -> Result<BTreeMap<Entry, Ipv4Addr>, LinkError> {
    let mut found = BTreeMap::new();
    let mut routes = handle.route().get(RouteMessage::default()).execute();
    while let Some(message) = routes.try_next().await.map_err(netlink("read the routes"))? {
        if message.header.protocol != PROTOCOL {
            continue;
        }
        if let Some((to, gateway, interface)) = route(&message) {
            let fits = device.is_none() || device == interface;
            found.insert(to, gateway.filter(|_| fits).unwrap_or(FOREIGN));
        }
    }
    if let Some(index) = device {
        for family in [AddressFamily::Inet, AddressFamily::Inet6, AddressFamily::Bridge] {
            let mut request = handle.neighbours().get().set_address_family(family);
            // The kernel uses the first field for FDB entries and the second for neighbors.
            request.message_mut().header.ifindex = index;
            if family != AddressFamily::Bridge {
                request.message_mut().attributes.push(NeighbourAttribute::IfIndex(index));
            }
            let mut entries = request.execute();
            while let Some(message) =
                entries.try_next().await.map_err(netlink("read the neighbor entries"))?
            {
                // Skip neighbors that the kernel tried to resolve by itself without success.
                found.extend(
                    neighbour(&message, device)
                        .filter(|(entry, holds)| matches!(entry, Entry::Forwarding(_)) || *holds != FOREIGN),
                );
            }
        }
    }
    Ok(found)
}

/// Returns whether an entry has the form that we create.
pub(crate) fn is_ours(holds: Ipv4Addr) -> bool {
    holds != FOREIGN
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The entry is in the desired state.
    Done,
    /// Another tool has a route to the same network.
    Occupied,
    /// The next hop is not directly reachable on any interface.
    NoLink,
    /// The VXLAN device is gone or down.
    NoDevice,
}

fn outcome(error: rtnetlink::Error, what: impl FnOnce() -> String) -> Result<Outcome, LinkError> {
    const ENETDOWN: i32 = -100;
    const ENETUNREACH: i32 = -101;
    const EHOSTUNREACH: i32 = -113;
    const EINVAL: i32 = -22;
    match code(&error) {
        ENETUNREACH | EHOSTUNREACH => Ok(Outcome::NoLink),
        // Some kernels return `EINVAL` for an unknown interface index.
        ENODEV | ENETDOWN | EINVAL => Ok(Outcome::NoDevice),
        _ => Err(netlink(what())(error)),
    }
}

fn route_to(to: Ipv4Net) -> RouteMessageBuilder<Ipv4Addr> {
    RouteMessageBuilder::<Ipv4Addr>::new()
        .destination_prefix(to.network(), to.prefix_len())
        .protocol(PROTOCOL)
}

fn route6_to(prefix: Embedding, to: Ipv4Net) -> RouteMessageBuilder<Ipv6Addr> {
    RouteMessageBuilder::<Ipv6Addr>::new()
        .destination_prefix(prefix.of(to.network()), 96 + to.prefix_len())
        .protocol(PROTOCOL)
}

/// Returns whether the existing route to a network is ours.
async fn is_our_route(handle: &Handle, to: Ipv4Net) -> Result<bool, LinkError> {
    let mut query = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to.network(), 32).build();
    query.header.flags = RouteFlags::FibMatch;
    let mut answers = handle.route().get(query).execute();
    let answer = answers.try_next().await.map_err(netlink(format!("read the route to {to}")))?;
    Ok(answer.is_some_and(|route| route.header.protocol == PROTOCOL))
}

/// Creates or replaces an entry with the value `target`. `device` is the VXLAN device, or `None` for routes between
/// nodes on one link.
pub(crate) async fn set(
    handle: &Handle,
    device: Option<u32>,
    entry: Entry,
    target: Ipv4Addr,
) -> Result<Outcome, LinkError> {
    let done = match (entry, device) {
        (Entry::Route(to), _) => {
            let message = || match device {
                Some(index) => route_to(to).gateway(target).output_interface(index).onlink().build(),
                None => route_to(to).gateway(target).build(),
            };
            match handle.route().add(message()).execute().await {
                Err(e) if code(&e) == EEXIST => {
                    if !is_our_route(handle, to).await? {
                        return Ok(Outcome::Occupied);
                    }
                    handle.route().add(message()).replace().execute().await
                }
                other => other,
            }
        }
        (Entry::Neighbour(hop), Some(index)) => {
            let request =
                handle.neighbours().add(index, IpAddr::V4(hop)).link_layer_address(&mac_address(target));
            request.replace().execute().await
        }
        (Entry::Forwarding(node), Some(index)) => {
            let request =
                handle.neighbours().add_bridge(index, &mac_address(node)).destination(IpAddr::V4(target));
            request.flags(NeighbourFlags::Own).replace().execute().await
        }
        (Entry::Neighbour6(hop), Some(index)) => {
            let request = handle.neighbours().add(index, Embedding::LINK_LOCAL.of(hop).into());
            request.link_layer_address(&mac_address(target)).replace().execute().await
        }
        (Entry::Route6(prefix, to), Some(index)) => {
            let route =
                route6_to(prefix, to).gateway(Embedding::LINK_LOCAL.of(target)).output_interface(index);
            handle.route().add(route.build()).replace().execute().await
        }
        (_, None) => return Ok(Outcome::NoDevice),
    };
    match done {
        Ok(()) => Ok(Outcome::Done),
        Err(error) => outcome(error, || format!("set {entry:?} to {target}")),
    }
}

/// Removes one of our entries, if it still exists.
pub(crate) async fn remove(handle: &Handle, device: Option<u32>, entry: Entry) -> Result<Outcome, LinkError> {
    let done = match (entry, device) {
        (Entry::Route(to), _) => handle.route().del(route_to(to).build()).execute().await,
        (Entry::Neighbour(hop), Some(index)) => {
            let mut message = NeighbourMessage::default();
            message.header.family = AddressFamily::Inet;
            message.header.ifindex = index;
            message.attributes.push(NeighbourAttribute::Destination(NeighbourAddress::Inet(hop)));
            handle.neighbours().del(message).execute().await
        }
        (Entry::Forwarding(node), Some(index)) => {
            let mut message = NeighbourMessage::default();
            message.header.family = AddressFamily::Bridge;
            message.header.ifindex = index;
            message.header.flags = NeighbourFlags::Own;
            message.attributes.push(NeighbourAttribute::LinkLayerAddress(mac_address(node).to_vec()));
            handle.neighbours().del(message).execute().await
        }
        (Entry::Route6(prefix, to), _) => handle.route().del(route6_to(prefix, to).build()).execute().await,
        (Entry::Neighbour6(hop), Some(index)) => {
            let message =
                handle.neighbours().add(index, Embedding::LINK_LOCAL.of(hop).into()).message_mut().clone();
            handle.neighbours().del(message).execute().await
        }
        (_, None) => return Ok(Outcome::Done),
    };
    match done {
        Err(e) if !matches!(code(&e), ESRCH | ENOENT | ENODEV) => outcome(e, || format!("remove {entry:?}")),
        _ => Ok(Outcome::Done),
    }
}

/// Removes all of our routes.
pub(crate) async fn remove_routes(handle: &Handle) -> Result<(), LinkError> {
    for entry in read(handle, None).await?.into_keys() {
        remove(handle, None, entry).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mac_addresses_encode_the_node_address() {
        let node = Ipv4Addr::new(192, 0, 2, 200);
        assert_eq!(mac_address(node)[0] & 3, 2, "one address, given by the administrator");
        assert_eq!(node_of(&mac_address(node)), Some(node));
        assert_eq!(node_of(&[0x0a, 0x58, 192, 0, 2, 200]), None);
        assert_eq!(node_of(&[]), None);
    }
}
