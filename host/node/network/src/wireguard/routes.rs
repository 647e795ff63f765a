//! Routes whole cluster CIDRs to the WireGuard device, which selects the peer.

use crate::fib::PROTOCOL;
use crate::links::{EEXIST, LinkError, code, netlink};
use futures::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteType};
use rtnetlink::{Handle, RouteMessageBuilder};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The metric of the routes through the device. The bridge's route wins if a cluster CIDR has room for only one node.
const METRIC: u32 = 1024;

/// Adds a route through a device, or an `unreachable` route with a lower priority.
async fn add_one(handle: &Handle, to: IpNet, device: Option<u32>) -> Result<(), LinkError> {
    let mut route = match to {
        IpNet::V4(to) => {
            RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to.addr(), to.prefix_len()).build()
        }
        IpNet::V6(to) => {
            RouteMessageBuilder::<Ipv6Addr>::new().destination_prefix(to.addr(), to.prefix_len()).build()
        }
    };
    route.header.protocol = PROTOCOL;
    route.attributes.push(RouteAttribute::Priority(METRIC + u32::from(device.is_none())));
    match device {
        Some(index) => route.attributes.push(RouteAttribute::Oif(index)),
        None => route.header.kind = RouteType::Unreachable,
    }
    match handle.route().add(route).execute().await {
        Err(error) if code(&error) != EEXIST => Err(netlink(format!("add a route to {to}"))(error)),
        _ => Ok(()),
    }
}

pub(super) async fn add(handle: &Handle, device: u32, networks: &[IpNet]) -> Result<(), LinkError> {
    for to in networks {
        add_one(handle, *to, Some(device)).await?;
    }
    Ok(())
}

/// Keeps packets for these networks from taking the default route, unencrypted, while the device is missing.
pub(super) async fn block_plaintext(handle: &Handle, networks: &[IpNet]) -> Result<(), LinkError> {
    for to in networks {
        add_one(handle, *to, None).await?;
    }
    Ok(())
}

pub(super) async fn unblock_plaintext(handle: &Handle) -> Result<(), LinkError> {
    remove_if(handle, |route| route.header.kind == RouteType::Unreachable).await
}

/// Removes our routes to all other networks.
pub(super) async fn retain(handle: &Handle, networks: &[IpNet]) -> Result<(), LinkError> {
    remove_if(handle, |route| destination(route).is_some_and(|to| !networks.contains(&to))).await
}

fn destination(route: &RouteMessage) -> Option<IpNet> {
    let address = route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet(ip)) => Some(IpAddr::V4(*ip)),
        RouteAttribute::Destination(RouteAddress::Inet6(ip)) => Some(IpAddr::V6(*ip)),
        _ => None,
    });
    IpNet::new(address?, route.header.destination_prefix_length).ok()
}

async fn remove_if(handle: &Handle, is_unwanted: impl Fn(&RouteMessage) -> bool) -> Result<(), LinkError> {
    let all = handle.route().get(RouteMessage::default()).execute();
    let unwanted =
        all.try_filter(|route| std::future::ready(route.header.protocol == PROTOCOL && is_unwanted(route)));
    for route in unwanted.try_collect::<Vec<_>>().await.map_err(netlink("read the routes"))? {
        handle.route().del(route).execute().await.map_err(netlink("remove a route"))?;
    }
    Ok(())
}
