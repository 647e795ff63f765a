//! The node's VXLAN device, without learning, flooding or multicast. [`crate::router`] writes its entries for other
//! nodes.
//!
//! It is not bound to an interface, so the host's routes decide how other nodes are reached.

use crate::fib::mac_address;
use crate::links::{self, EEXIST, LinkError, netlink};
use crate::sysctl;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkInfo, LinkMessage};
use rtnetlink::{Handle, LinkUnspec, LinkVxlan};
use std::net::Ipv4Addr;

/// The bytes that VXLAN adds to a packet: the Ethernet, VXLAN, UDP and IPv4 headers.
pub(crate) const OVERHEAD: u32 = 14 + 8 + 8 + 20;

/// The VXLAN settings, which must be the same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vxlan {
    /// Name of the device; at most 15 characters.
    pub device: String,
    /// The VXLAN network identifier, below 2^24.
    pub vni: u32,
    /// The UDP port on which nodes receive.
    pub port: u16,
}

impl Default for Vxlan {
    /// `orlop-vxlan`, VNI 6443, port 8473. These differ from the defaults of other networks, so that both can run on
    /// one host (flannel and k3s: VNI 1, port 8472; Calico: 4096, 4789).
    fn default() -> Self {
        Self { device: "orlop-vxlan".to_owned(), vni: 6443, port: 8473 }
    }
}

/// The device of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Device<'a> {
    pub(crate) settings: &'a Vxlan,
    /// The node's address.
    pub(crate) node: Ipv4Addr,
    /// The device's address, which the host uses as the source for traffic to the pods of other nodes.
    pub(crate) address: Ipv4Addr,
    pub(crate) mtu: u32,
}

impl Device<'_> {
    /// Returns whether an interface is this device, ignoring its MTU and IP address.
    fn is(&self, link: &LinkMessage) -> bool {
        let infos = link.attributes.iter().find_map(|a| match a {
            LinkAttribute::LinkInfo(infos) => Some(infos),
            _ => None,
        });
        let data = infos.into_iter().flatten().find_map(|i| match i {
            LinkInfo::Data(InfoData::Vxlan(data)) => Some(data),
            _ => None,
        });
        let expected = [
            InfoVxlan::Id(self.settings.vni),
            InfoVxlan::Port(self.settings.port),
            InfoVxlan::Local(self.node),
            InfoVxlan::Learning(false),
        ];
        data.is_some_and(|data| expected.iter().all(|e| data.contains(e)))
            && link.attributes.contains(&LinkAttribute::Address(mac_address(self.node).to_vec()))
    }

    /// Creates or adopts the device. Idempotent. Returns its index and whether it has been up the whole time; if not,
    /// its routes are gone.
    pub(crate) async fn ensure(&self, handle: &Handle) -> Result<(u32, bool), LinkError> {
        let Vxlan { device: name, vni, port } = self.settings;
        let mut link = links::find(handle, name).await?;
        if let Some(there) = &link
            && !self.is(there)
        {
            if !links::is_kind(there, &InfoKind::Vxlan) {
                return Err(LinkError::NotVxlan { name: name.clone() });
            }
            links::remove(handle, name).await?;
            link = None;
        }
        let link = match link {
            Some(link) => link,
            None => {
                let message = LinkVxlan::new(name, *vni)
                    .port(*port)
                    .local(self.node)
                    .learning(false)
                    .address(mac_address(self.node).to_vec())
                    .build();
                let what = format!(
                    "create the VXLAN device {name} (VNI {vni}, UDP port {port}); the vxlan kernel module \
                     must be available, and no other device may use this VNI and port"
                );
                match handle.link().add(message).execute().await {
                    Err(e) if links::code(&e) != EEXIST => return Err(netlink(what)(e)),
                    _ => {}
                }
                links::find(handle, name).await?.ok_or_else(|| LinkError::Missing { name: name.clone() })?
            }
        };
        let index = link.header.index;
        let stood = links::is_up(&link);
        if !stood || links::mtu_of(&link) != Some(self.mtu) {
            let message = LinkUnspec::new_with_index(index).mtu(self.mtu).up().build();
            let what = format!("bring up the VXLAN device {name}; check that UDP port {port} is free");
            handle.link().set(message).execute().await.map_err(netlink(what))?;
            // Replies to a host that sends from its node address through the tunnel bypass the tunnel.
            sysctl::loosen_reverse_path(name);
        }
        links::set_only_address(handle, index, self.address).await?;
        Ok((index, stood))
    }
}

/// Removes the device, if it exists.
pub(crate) async fn remove(handle: &Handle, settings: &Vxlan) -> Result<(), LinkError> {
    match links::find(handle, &settings.device).await? {
        Some(link) if links::is_kind(&link, &InfoKind::Vxlan) => {
            links::remove(handle, &settings.device).await
        }
        _ => Ok(()),
    }
}
