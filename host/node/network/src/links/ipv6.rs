//! Adds the IPv6 addresses and routes of the bridge and of pods over netlink.

use super::{EEXIST, LinkError, code, netlink};
use crate::{Embedding, Ipv4Net};
use ipnet::Ipv6Net;
use rtnetlink::packet_route::address::AddressHeaderFlags;
use rtnetlink::{Handle, RouteMessageBuilder};
use std::net::{Ipv4Addr, Ipv6Addr};

/// Adds the IPv6 counterpart of an address. It is usable immediately, because no other host can have it.
pub(crate) async fn add_address(
    handle: &Handle,
    index: u32,
    prefix: Embedding,
    address: Ipv4Addr,
    range: Ipv4Net,
) -> Result<(), LinkError> {
    let mut request = handle.address().add(index, prefix.of(address).into(), 96 + range.prefix_len());
    request.message_mut().header.flags = AddressHeaderFlags::Nodad;
    match request.execute().await {
        Err(e) if code(&e) != EEXIST => Err(netlink(format!(
            "add the address {} to an interface; check that IPv6 is enabled",
            prefix.of(address)
        ))(e)),
        _ => Ok(()),
    }
}

/// Routes a network through an interface, unless the route exists.
pub(crate) async fn add_route(
    handle: &Handle,
    index: u32,
    to: Ipv6Net,
    gateway: Option<Ipv6Addr>,
) -> Result<(), LinkError> {
    let mut route = RouteMessageBuilder::<Ipv6Addr>::new()
        .destination_prefix(to.network(), to.prefix_len())
        .output_interface(index);
    if let Some(gateway) = gateway {
        route = route.gateway(gateway);
    }
    match handle.route().add(route.build()).execute().await {
        Err(e) if code(&e) != EEXIST => Err(netlink(format!("add a route to {to}"))(e)),
        _ => Ok(()),
    }
}
