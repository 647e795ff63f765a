//! Manages the bridge, its ports, addresses and routes over netlink.

pub(crate) mod ipv6;
pub(crate) mod pod;

use crate::cidr::PodAddresses;
use futures::TryStreamExt;
use ipnet::Ipv4Net;
use rtnetlink::packet_route::address::{AddressAttribute, AddressScope};
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use rtnetlink::packet_route::route::RouteAttribute;
use rtnetlink::{Handle, LinkBridge, LinkBridgePort, LinkUnspec, RouteMessageBuilder};
use sha2::{Digest, Sha256};
use std::io;
use std::net::{IpAddr, Ipv4Addr};

pub(crate) const EEXIST: i32 = -17;
pub(crate) const ENODEV: i32 = -19;
pub(crate) const ENOENT: i32 = -2;

/// Why a change to an interface failed.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// A netlink request failed.
    #[error("cannot {what}")]
    Netlink {
        /// The attempted operation.
        what: String,
        /// The cause.
        #[source]
        source: rtnetlink::Error,
    },
    /// A system call failed.
    #[error("cannot {what}")]
    System {
        /// The attempted operation.
        what: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// An expected interface is missing.
    #[error("the interface {name} does not exist")]
    Missing {
        /// The interface's name.
        name: String,
    },
    /// Another kind of interface has the bridge's name.
    #[error("{name} exists and is not a bridge; give the pod network another bridge name")]
    NotABridge {
        /// The interface's name.
        name: String,
    },
    /// Another kind of interface has the VXLAN device's name.
    #[error("{name} exists and is not a VXLAN device; remove or rename it")]
    NotVxlan {
        /// The interface's name.
        name: String,
    },
}

pub(crate) fn netlink(what: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> LinkError {
    move |source| LinkError::Netlink { what: what.into(), source }
}

fn system(what: impl Into<String>) -> impl FnOnce(io::Error) -> LinkError {
    move |source| LinkError::System { what: what.into(), source }
}

/// Returns the kernel's negative errno, or 0 for other errors.
pub(crate) fn code(error: &rtnetlink::Error) -> i32 {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.raw_code(),
        _ => 0,
    }
}

/// Returns the name of the host end of a pod's veth pair. It is always the same for the same pod.
pub(crate) fn host_interface(pod: &str) -> String {
    let hash = hex::encode(Sha256::digest(pod.as_bytes()));
    format!("veth{}", hash.get(..11).unwrap_or(&hash))
}

/// Derives a MAC address from an IP address, so that ARP caches stay valid when an address is reused.
fn mac_address(address: Ipv4Addr) -> Vec<u8> {
    let [a, b, c, d] = address.octets();
    vec![0x0a, 0x58, a, b, c, d]
}

pub(crate) async fn find(handle: &Handle, name: &str) -> Result<Option<LinkMessage>, LinkError> {
    let mut links = handle.link().get().match_name(name.to_owned()).execute();
    match links.try_next().await {
        Ok(link) => Ok(link),
        Err(e) if matches!(code(&e), ENODEV | ENOENT) => Ok(None),
        Err(source) => Err(netlink(format!("look up the interface {name}"))(source)),
    }
}

async fn index_of(handle: &Handle, name: &str) -> Result<u32, LinkError> {
    let link = find(handle, name).await?.ok_or_else(|| LinkError::Missing { name: name.to_owned() })?;
    Ok(link.header.index)
}

/// Returns whether an interface is of this kind.
pub(crate) fn is_kind(link: &LinkMessage, kind: &InfoKind) -> bool {
    let has = |infos: &[LinkInfo]| infos.iter().any(|i| matches!(i, LinkInfo::Kind(k) if k == kind));
    link.attributes.iter().any(|a| matches!(a, LinkAttribute::LinkInfo(infos) if has(infos)))
}

pub(crate) fn is_up(link: &LinkMessage) -> bool {
    link.header.flags.contains(LinkFlags::Up)
}

pub(crate) fn mtu_of(link: &LinkMessage) -> Option<u32> {
    link.attributes.iter().find_map(|a| if let LinkAttribute::Mtu(mtu) = a { Some(*mtu) } else { None })
}

/// Returns the IPv4 addresses of an interface with their prefix lengths.
pub(crate) async fn addresses(handle: &Handle, index: u32) -> Result<Vec<(Ipv4Addr, u8)>, LinkError> {
    let mut found = Vec::new();
    let mut all = handle.address().get().set_link_index_filter(index).execute();
    while let Some(address) = all.try_next().await.map_err(netlink("read the addresses"))? {
        found.extend(address.attributes.iter().find_map(|a| match a {
            AddressAttribute::Local(IpAddr::V4(ip)) => Some((*ip, address.header.prefix_len)),
            _ => None,
        }));
    }
    Ok(found)
}

/// Adds an address to an interface, unless it is already there.
pub(crate) async fn add_address(
    handle: &Handle,
    index: u32,
    (address, prefix): (Ipv4Addr, u8),
) -> Result<(), LinkError> {
    match handle.address().add(index, IpAddr::V4(address), prefix).execute().await {
        Err(e) if code(&e) != EEXIST => Err(netlink(format!("add the address {address} to an interface"))(e)),
        _ => Ok(()),
    }
}

/// Makes a host address the only IPv4 address of an interface.
pub(crate) async fn set_only_address(
    handle: &Handle,
    index: u32,
    address: Ipv4Addr,
) -> Result<(), LinkError> {
    let (address, has) = ((address, 32), addresses(handle, index).await?);
    // Add before removing, because an interface loses its routes with its last address.
    if !has.contains(&address) {
        add_address(handle, index, address).await?;
    }
    for old in has.iter().filter(|has| **has != address) {
        remove_address(handle, index, *old).await?;
    }
    Ok(())
}

/// Adds an address that other nodes have too. It only receives packets: the host never selects it as a source address.
pub(crate) async fn add_own_address(
    handle: &Handle,
    bridge: &Bridge,
    address: Ipv4Addr,
) -> Result<(), LinkError> {
    let mut request = handle.address().add(bridge.index, IpAddr::V4(address), 32);
    request.message_mut().header.scope = AddressScope::Host;
    match request.execute().await {
        Err(e) if code(&e) != EEXIST => Err(netlink(format!("add the address {address} to the bridge"))(e)),
        _ => Ok(()),
    }
}

/// Removes an address from an interface, if it is there.
pub(crate) async fn remove_address(
    handle: &Handle,
    index: u32,
    (address, prefix): (Ipv4Addr, u8),
) -> Result<(), LinkError> {
    let mut all = handle.address().get().set_link_index_filter(index).execute();
    let mut found = None;
    while let Some(message) = all.try_next().await.map_err(netlink("read the addresses"))? {
        let is_it = AddressAttribute::Local(IpAddr::V4(address));
        if message.header.prefix_len == prefix && message.attributes.contains(&is_it) {
            found = Some(message);
        }
    }
    match found {
        Some(message) => {
            let removed = handle.address().del(message).execute().await;
            removed.map_err(netlink(format!("remove the address {address} from an interface")))
        }
        None => Ok(()),
    }
}

/// Routes the Service CIDR to the bridge if the host has no route to it, not even a default one, so that packets reach
/// the proxy's rules. The route is removed with the bridge.
pub(crate) async fn route_services(
    handle: &Handle,
    services: Ipv4Net,
    bridge: &Bridge,
) -> Result<(), LinkError> {
    let query = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(services.gateway(), 32).build();
    if handle.route().get(query).execute().try_next().await.is_ok_and(|route| route.is_some()) {
        return Ok(());
    }
    let route = RouteMessageBuilder::<Ipv4Addr>::new()
        .destination_prefix(services.network(), services.prefix_len())
        .output_interface(bridge.index)
        .build();
    match handle.route().add(route).execute().await {
        Err(e) if code(&e) != EEXIST => Err(netlink(format!("route {services} to the bridge"))(e)),
        _ => Ok(()),
    }
}

/// Returns the MTU of the interface that has `address`, or else of the default route's interface, so that pod packets
/// fit the uplink.
pub(crate) async fn underlay_mtu(handle: &Handle, address: Option<Ipv4Addr>) -> Option<u32> {
    let mut out = None;
    if let Some(address) = address {
        let mut all = handle.address().get().set_address_filter(IpAddr::V4(address)).execute();
        while let Ok(Some(found)) = all.try_next().await {
            out = out.or(Some(found.header.index));
        }
    }
    if out.is_none() {
        let mut routes = handle.route().get(RouteMessageBuilder::<Ipv4Addr>::new().build()).execute();
        while let Ok(Some(route)) = routes.try_next().await {
            if route.header.destination_prefix_length == 0 {
                out = out.or(route
                    .attributes
                    .iter()
                    .find_map(|a| if let RouteAttribute::Oif(i) = a { Some(*i) } else { None }));
            }
        }
    }
    let mut links = handle.link().get().match_index(out?).execute();
    mtu_of(&links.try_next().await.ok()??)
}

/// The bridge that pods are attached to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bridge {
    pub(crate) index: u32,
    mtu: u32,
    /// The IPv6 prefix of pods in a dual-stack cluster.
    pub(crate) ipv6: Option<crate::Embedding>,
}

/// Creates or adopts the bridge, with the gateway addresses of `ranges`. Idempotent.
pub(crate) async fn set_up_bridge(
    handle: &Handle,
    name: &str,
    ranges: &[Ipv4Net],
    mtu: u32,
) -> Result<Bridge, LinkError> {
    if find(handle, name).await?.is_none() {
        let mut message = LinkBridge::new(name);
        if let Some(range) = ranges.first() {
            message = message.address(mac_address(range.gateway()));
        }
        match handle.link().add(message.build()).execute().await {
            Err(e) if code(&e) != EEXIST => return Err(netlink(format!("create the bridge {name}"))(e)),
            _ => {}
        }
    }
    let link = find(handle, name).await?.ok_or_else(|| LinkError::Missing { name: name.to_owned() })?;
    if !is_kind(&link, &InfoKind::Bridge) {
        return Err(LinkError::NotABridge { name: name.to_owned() });
    }
    let index = link.header.index;
    let message = LinkUnspec::new_with_index(index).mtu(mtu).up().build();
    handle.link().set(message).execute().await.map_err(netlink(format!("bring up the bridge {name}")))?;
    for range in ranges {
        add_address(handle, index, (range.gateway(), range.prefix_len())).await?;
    }
    Ok(Bridge { index, mtu, ipv6: None })
}

/// Returns whether the bridge is still as [`set_up_bridge`] left it.
pub(crate) async fn is_bridge_intact(
    handle: &Handle,
    name: &str,
    bridge: &Bridge,
    ranges: &[Ipv4Net],
) -> Result<bool, LinkError> {
    let Some(link) = find(handle, name).await? else { return Ok(false) };
    if link.header.index != bridge.index || !is_up(&link) {
        return Ok(false);
    }
    let has = addresses(handle, bridge.index).await?;
    Ok(ranges.iter().all(|range| has.contains(&(range.gateway(), range.prefix_len()))))
}

/// Returns the networks whose gateway address is on the named interface.
pub(crate) async fn ranges(handle: &Handle, name: &str) -> Result<Vec<Ipv4Net>, LinkError> {
    let Some(link) = find(handle, name).await? else { return Ok(Vec::new()) };
    let all = addresses(handle, link.header.index).await?.into_iter();
    let range = |(ip, prefix)| crate::usable_cidr(ip, prefix).filter(|range| range.gateway() == ip);
    Ok(all.filter_map(range).collect())
}

/// Enables hairpin mode, so that a pod can reach itself through a Service. `name` is the host end of its veth pair.
async fn set_hairpin(handle: &Handle, name: &str) -> Result<(), LinkError> {
    let hairpin = LinkBridgePort::new(index_of(handle, name).await?).hairpin(true).build();
    handle.link().set_port(hairpin).execute().await.map_err(netlink(format!("set hairpin mode on {name}")))
}

/// Reattaches the host end of a veth pair to a recreated bridge.
pub(crate) async fn attach_to_bridge(handle: &Handle, bridge: &Bridge, name: &str) -> Result<(), LinkError> {
    let index = index_of(handle, name).await?;
    let message = LinkUnspec::new_with_index(index).controller(bridge.index).up().build();
    handle.link().set(message).execute().await.map_err(netlink(format!("attach {name} to the bridge")))?;
    set_hairpin(handle, name).await
}

/// Returns the names of the interfaces on the bridge.
pub(crate) async fn ports(handle: &Handle, bridge: &Bridge) -> Result<Vec<String>, LinkError> {
    let mut links = handle.link().get().execute();
    let mut names = Vec::new();
    while let Some(link) = links.try_next().await.map_err(netlink("list the interfaces"))? {
        if link.attributes.iter().any(|a| matches!(a, LinkAttribute::Controller(c) if *c == bridge.index)) {
            names.extend(link.attributes.iter().find_map(|a| match a {
                LinkAttribute::IfName(name) => Some(name.clone()),
                _ => None,
            }));
        }
    }
    Ok(names)
}

/// Removes an interface, if it exists.
pub(crate) async fn remove(handle: &Handle, name: &str) -> Result<(), LinkError> {
    let Some(link) = find(handle, name).await? else { return Ok(()) };
    match handle.link().del(link.header.index).execute().await {
        Err(e) if !matches!(code(&e), ENODEV | ENOENT) => {
            Err(netlink(format!("remove the interface {name}"))(e))
        }
        _ => Ok(()),
    }
}

/// Removes the bridge and its ports, if it exists.
pub(crate) async fn remove_bridge(handle: &Handle, name: &str) -> Result<(), LinkError> {
    let Some(link) = find(handle, name).await? else { return Ok(()) };
    let bridge = Bridge { index: link.header.index, mtu: 0, ipv6: None };
    for port in ports(handle, &bridge).await? {
        remove(handle, &port).await?;
    }
    remove(handle, name).await
}
