//! A pod's interface: a veth pair between the bridge and the pod's network namespace.

use super::{
    Bridge, EEXIST, LinkError, code, find, host_interface, index_of, ipv6, mac_address, netlink, remove,
    set_hairpin, system,
};
use crate::cidr::PodAddresses;
use futures::TryStreamExt;
use ipnet::Ipv4Net;
use nix::sched::{CloneFlags, setns};
use orlop_apimachinery::ErrorChain;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute};
use rtnetlink::{Handle, LinkMessageBuilder, LinkUnspec, RouteMessageBuilder, new_connection};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::path::Path;

/// Name of the interface in the pod.
pub(crate) const POD_INTERFACE: &str = "eth0";

const LOOPBACK: u32 = 1;

/// Opens a netlink connection in the network namespace at `netns`.
///
/// A socket belongs to the namespace of the thread that creates it, so this thread enters the namespace and returns.
/// Only the network thread may call this.
fn connect_into(
    netns: &File,
    home: &File,
    has_ipv6: bool,
) -> Result<(impl Future<Output = ()> + use<>, Handle), LinkError> {
    setns(netns, CloneFlags::CLONE_NEWNET)
        .map_err(|e| system("enter the pod's network namespace")(e.into()))?;
    let connection = new_connection();
    crate::sysctl::confine_ipv6(has_ipv6);
    if let Err(error) = setns(home, CloneFlags::CLONE_NEWNET) {
        // Any further work of this thread would happen in the wrong namespace.
        tracing::error!(error = %ErrorChain(&error), "cannot return from a pod's network namespace; aborting");
        std::process::abort();
    }
    let (connection, handle, _) = connection.map_err(system("open a netlink socket in the pod"))?;
    Ok((connection, handle))
}

/// Creates a pod's interface, replacing leftovers of an earlier attempt.
pub(crate) async fn attach(
    handle: &Handle,
    home: &File,
    bridge: &Bridge,
    pod: &str,
    netns: &Path,
    address: Ipv4Addr,
    cidr: Ipv4Net,
) -> Result<(), LinkError> {
    let target =
        File::open(netns).map_err(system(format!("open the network namespace {}", netns.display())))?;
    let (connection, inside) = connect_into(&target, home, bridge.ipv6.is_some())?;
    let work = async {
        let name = host_interface(pod);
        let new_pair = || {
            let peer = LinkMessageBuilder::<LinkUnspec>::new()
                .name(POD_INTERFACE.to_owned())
                .address(mac_address(address))
                .mtu(bridge.mtu)
                .setns_by_fd(target.as_raw_fd())
                .build();
            LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Veth)
                .name(name.clone())
                .set_info_data(InfoData::Veth(InfoVeth::Peer(peer)))
                .mtu(bridge.mtu)
                .controller(bridge.index)
                .up()
                .build()
        };
        if let Err(error) = handle.link().add(new_pair()).execute().await {
            if code(&error) != EEXIST {
                return Err(netlink(format!("create the veth pair {name}"))(error));
            }
            remove(handle, &name).await?;
            if find(&inside, POD_INTERFACE).await?.is_some() {
                remove(&inside, POD_INTERFACE).await?;
            }
            handle
                .link()
                .add(new_pair())
                .execute()
                .await
                .map_err(netlink(format!("create the veth pair {name}")))?;
        }
        set_hairpin(handle, &name).await?;
        let up = |index| LinkUnspec::new_with_index(index).up().build();
        inside
            .link()
            .set(up(LOOPBACK))
            .execute()
            .await
            .map_err(netlink("bring up the pod's loopback interface"))?;
        let index = index_of(&inside, POD_INTERFACE).await?;
        let give = inside.address().add(index, IpAddr::V4(address), cidr.prefix_len());
        give.execute().await.map_err(netlink(format!("assign {address} to the pod")))?;
        inside.link().set(up(index)).execute().await.map_err(netlink("bring up the pod's interface"))?;
        if let Some(prefix) = bridge.ipv6 {
            ipv6::add_address(&inside, index, prefix, address, cidr).await?;
            ipv6::add_route(&inside, index, ipnet::Ipv6Net::default(), Some(prefix.of(cidr.gateway())))
                .await?;
        }
        let route =
            RouteMessageBuilder::<Ipv4Addr>::new().gateway(cidr.gateway()).output_interface(index).build();
        inside.route().add(route).execute().await.map_err(netlink("set the pod's default route"))
    };
    tokio::select! {
        done = work => done,
        () = connection => Err(system("communicate over netlink")(io::ErrorKind::ConnectionAborted.into())),
    }
}

/// Returns whether the pod at `netns` has its expected address.
pub(crate) async fn is_attached(
    handle: &Handle,
    home: &File,
    bridge: &Bridge,
    pod: &str,
    netns: &Path,
    address: Ipv4Addr,
) -> Result<bool, LinkError> {
    let Some(link) = find(handle, &host_interface(pod)).await? else { return Ok(false) };
    if !link.attributes.iter().any(|a| matches!(a, LinkAttribute::Controller(c) if *c == bridge.index)) {
        return Ok(false);
    }
    let target =
        File::open(netns).map_err(system(format!("open the network namespace {}", netns.display())))?;
    let (connection, inside) = connect_into(&target, home, bridge.ipv6.is_some())?;
    let work = async {
        let Some(link) = find(&inside, POD_INTERFACE).await? else { return Ok(false) };
        let has = inside
            .address()
            .get()
            .set_link_index_filter(link.header.index)
            .set_address_filter(IpAddr::V4(address));
        let found = has.execute().try_next().await.map_err(netlink("read the pod's addresses"))?;
        let mut routes = inside.route().get(RouteMessageBuilder::<Ipv4Addr>::new().build()).execute();
        // The default route is added last, so its presence means that the setup is complete.
        while let Some(route) = routes.try_next().await.map_err(netlink("read the pod's routes"))? {
            if route.header.destination_prefix_length == 0 {
                return Ok(found.is_some());
            }
        }
        Ok(false)
    };
    tokio::select! {
        done = work => done,
        () = connection => Err(system("communicate over netlink")(io::ErrorKind::ConnectionAborted.into())),
    }
}
