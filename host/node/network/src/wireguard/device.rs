//! Creates the WireGuard device: in the kernel if it can, and otherwise with `wireguard-go`.

use super::WireGuardError;
use super::wg::{self, Dump};
use crate::links::{self, LinkError, netlink};
use crate::routing::Local;
use crate::sysctl;
use orlop_apimachinery::node_network::WIREGUARD_PORT;
use rtnetlink::packet_route::link::LinkMessage;
use rtnetlink::{Handle, LinkUnspec, LinkWireguard};

const EOPNOTSUPP: i32 = -95;

pub(super) struct Device {
    pub(super) name: String,
    pub(super) mtu: u32,
}

impl Device {
    async fn create(&self, handle: &Handle) -> Result<LinkMessage, WireGuardError> {
        let name = &self.name;
        match handle.link().add(LinkWireguard::new(name).build()).execute().await {
            Err(error) if links::code(&error) == EOPNOTSUPP => {
                wg::run("wireguard-go", &[name], "").await.map_err(WireGuardError::Unavailable)?;
                tracing::info!("the kernel has no WireGuard; using wireguard-go, which is slower");
            }
            other => other.map_err(netlink(format!("create the WireGuard device {name}")))?,
        }
        Ok(links::find(handle, name).await?.ok_or_else(|| LinkError::Missing { name: name.clone() })?)
    }

    /// Creates or adopts the device, with its key, port and addresses. Idempotent. Returns its index and its state.
    pub(super) async fn ensure(&self, handle: &Handle, local: &Local) -> Result<(u32, Dump), WireGuardError> {
        let name = &self.name;
        let link = match links::find(handle, name).await? {
            Some(link) => link,
            None => self.create(handle).await?,
        };
        let (index, address) = (link.header.index, local.pod_cidr.network());
        if !links::is_up(&link) || links::mtu_of(&link) != Some(self.mtu) {
            let message = LinkUnspec::new_with_index(index).mtu(self.mtu).up().build();
            let what =
                format!("bring up the WireGuard device {name}; check that UDP port {WIREGUARD_PORT} is free");
            handle.link().set(message).execute().await.map_err(netlink(what))?;
            sysctl::loosen_reverse_path(name);
        }
        links::set_only_address(handle, index, address).await?;
        if let Some(prefix) = local.ipv6 {
            links::ipv6::add_address(handle, index, prefix, address, address.into()).await?;
        }
        let dump = wg::dump(name).await?;
        if dump.public_key.is_some() && dump.port == WIREGUARD_PORT {
            return Ok((index, dump));
        }
        let port = WIREGUARD_PORT.to_string();
        wg::run("wg", &["set", name, "listen-port", &port], "").await.map_err(WireGuardError::Listen)?;
        if dump.public_key.is_none() {
            let private_key = wg::run("wg", &["genkey"], "").await?;
            wg::run("wg", &["set", name, "private-key", "/dev/stdin"], &private_key).await?;
        }
        Ok((index, wg::dump(name).await?))
    }
}
