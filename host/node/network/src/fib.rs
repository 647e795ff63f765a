//! Netlink: routes, neighbours and forwarding entries as [`Entry`]s.
//!
//! Our routes carry a protocol number of their own. Those of others are never changed.

use crate::links::{EEXIST, ENODEV, ENOENT, LinkError, code, netlink};
use crate::routing::Entry;
use crate::{Cidr, Embedding};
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

/// Whose routes are ours: a number that nobody is known to use.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(79);

const ESRCH: i32 = -3;

/// What an entry holds that is not as we make them.
const FOREIGN: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

/// The hardware address of a node's VXLAN device. It follows from the node's address, so that nobody
/// has to publish it.
pub(crate) fn hardware(node: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = node.octets();
    [0x0a, 0x6f, a, b, c, d]
}

fn node_of(hardware: &[u8]) -> Option<Ipv4Addr> {
    match hardware {
        [0x0a, 0x6f, a, b, c, d] => Some(Ipv4Addr::new(*a, *b, *c, *d)),
        _ => None,
    }
}

/// Something that happened in the kernel.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// An entry holds this now, or is gone.
    Entry(Entry, Option<Ipv4Addr>),
    /// An interface (named by its index) came up. Before, it took its routes along without a word.
    Up(u32),
    /// There was more than we could be told.
    Lost,
}

/// A route of the main table: its destination, next hop and interface; `None` for one to nowhere or
/// everywhere.
fn route(message: &RouteMessage) -> Option<(Entry, Option<Ipv4Addr>, Option<u32>)> {
    if message.header.table != RouteHeader::RT_TABLE_MAIN {
        return None;
    }
    let (mut destination, mut gateway, mut interface) = (None, None, None);
    let bits = message.header.destination_prefix_length;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(ip)) => {
                destination = Cidr::of(*ip, bits).map(Entry::Route)
            }
            RouteAttribute::Destination(RouteAddress::Inet6(ip)) => {
                let (prefix, ip) = Embedding::split(*ip);
                destination = Cidr::of(ip, bits.checked_sub(96)?).map(|to| Entry::Route6(prefix, to));
            }
            RouteAttribute::Gateway(RouteAddress::Inet6(ip)) => gateway = Some(Embedding::split(*ip).1),
            RouteAttribute::Gateway(RouteAddress::Inet(ip)) => gateway = Some(*ip),
            RouteAttribute::Oif(index) => interface = Some(*index),
            _ => {}
        }
    }
    Some((destination?, gateway, interface))
}

/// A neighbour or forwarding entry of the VXLAN device, and what it holds.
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

/// Reads a notification; `None` where it is nobody's business. `device` is the VXLAN device.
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

/// All of our entries that are there, and what they hold. Routes must lead through `device`; without
/// one, through no matter what.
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
            // The first is heard for forwarding entries, the second for neighbours.
            request.message_mut().header.ifindex = index;
            if family != AddressFamily::Bridge {
                request.message_mut().attributes.push(NeighbourAttribute::IfIndex(index));
            }
            let mut entries = request.execute();
            while let Some(message) = entries.try_next().await.map_err(netlink("read the neighbours"))? {
                // Neighbours that the kernel looked for by itself and did not find.
                found.extend(
                    neighbour(&message, device)
                        .filter(|(entry, holds)| matches!(entry, Entry::Forwarding(_)) || *holds != FOREIGN),
                );
            }
        }
    }
    Ok(found)
}

/// Whether what was found is as we make it.
pub(crate) fn is_ours(holds: Ipv4Addr) -> bool {
    holds != FOREIGN
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The entry is as it should be.
    Done,
    /// Somebody else has a route to the same network.
    Occupied,
    /// No interface leads directly to the next hop.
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
        // An index that no interface has is an invalid argument for some kernels.
        ENODEV | ENETDOWN | EINVAL => Ok(Outcome::NoDevice),
        _ => Err(netlink(what())(error)),
    }
}

fn route_to(to: Cidr) -> RouteMessageBuilder<Ipv4Addr> {
    RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to.base(), to.prefix()).protocol(PROTOCOL)
}

fn route6_to(prefix: Embedding, to: Cidr) -> RouteMessageBuilder<Ipv6Addr> {
    RouteMessageBuilder::<Ipv6Addr>::new()
        .destination_prefix(prefix.of(to.base()), 96 + to.prefix())
        .protocol(PROTOCOL)
}

/// Whether the route to a network that is there is ours.
async fn is_our_route(handle: &Handle, to: Cidr) -> Result<bool, LinkError> {
    let mut question = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to.base(), 32).build();
    question.header.flags = RouteFlags::FibMatch;
    let mut answers = handle.route().get(question).execute();
    let answer = answers.try_next().await.map_err(netlink(format!("read the route to {to}")))?;
    Ok(answer.is_some_and(|route| route.header.protocol == PROTOCOL))
}

/// Makes an entry hold `target`, whatever it held. `device` is the VXLAN device, `None` for routes
/// between nodes on one link.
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
                handle.neighbours().add(index, IpAddr::V4(hop)).link_layer_address(&hardware(target));
            request.replace().execute().await
        }
        (Entry::Forwarding(node), Some(index)) => {
            let request =
                handle.neighbours().add_bridge(index, &hardware(node)).destination(IpAddr::V4(target));
            request.flags(NeighbourFlags::Own).replace().execute().await
        }
        (Entry::Neighbour6(hop), Some(index)) => {
            let request = handle.neighbours().add(index, Embedding::LINK_LOCAL.of(hop).into());
            request.link_layer_address(&hardware(target)).replace().execute().await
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

/// Removes an entry of ours; it may be gone already.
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
            message.attributes.push(NeighbourAttribute::LinkLayerAddress(hardware(node).to_vec()));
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
    fn hardware_addresses_name_their_node() {
        let node = Ipv4Addr::new(192, 0, 2, 200);
        assert_eq!(hardware(node)[0] & 3, 2, "one address, given by the administrator");
        assert_eq!(node_of(&hardware(node)), Some(node));
        assert_eq!(node_of(&[0x0a, 0x58, 192, 0, 2, 200]), None);
        assert_eq!(node_of(&[]), None);
    }
}
