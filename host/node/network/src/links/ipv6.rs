//! Netlink: what the bridge and the pods have of IPv6.

use super::{EEXIST, LinkError, code, netlink};
use crate::{Cidr, Embedding};
use ipnet::Ipv6Net;
use rtnetlink::packet_route::address::AddressHeaderFlags;
use rtnetlink::{Handle, RouteMessageBuilder};
use std::net::{Ipv4Addr, Ipv6Addr};

/// Gives an interface the twin of an address, for use at once: nobody else can have it.
pub(crate) async fn add_address(
    handle: &Handle,
    index: u32,
    prefix: Embedding,
    address: Ipv4Addr,
    range: Cidr,
) -> Result<(), LinkError> {
    let mut request = handle.address().add(index, prefix.of(address).into(), 96 + range.prefix());
    request.message_mut().header.flags = AddressHeaderFlags::Nodad;
    match request.execute().await {
        Err(e) if code(&e) != EEXIST => Err(netlink(format!(
            "give an interface the address {}; is IPv6 switched off?",
            prefix.of(address)
        ))(e)),
        _ => Ok(()),
    }
}

/// Routes a network through an interface; that may be so already.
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
        Err(e) if code(&e) != EEXIST => Err(netlink(format!("route {to}"))(e)),
        _ => Ok(()),
    }
}
