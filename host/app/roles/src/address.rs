//! The node's address if `--node-ip` does not set it.

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

/// How often the host's addresses are checked.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interfaces whose addresses belong to a pod network or to Services, and not to the host.
const CLUSTER_INTERFACES: [&str; 7] = ["orlop", "cni", "flannel", "cali", "cilium_", "kube-", "nodelocaldns"];

/// An address of this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detected {
    pub ip: IpAddr,
    /// Whether it is the source address of the default route.
    is_routed: bool,
}

/// The IPv4 addresses that the host has at one moment.
pub struct Addresses {
    usable: Vec<IpAddr>,
    route_source: Option<IpAddr>,
}

impl Addresses {
    /// Leaves out `virtual_ip`, which a master that was killed may still have on its interface.
    pub fn read(virtual_ip: Option<Ipv4Addr>) -> Self {
        let is_up = |flags: InterfaceFlags| flags.contains(InterfaceFlags::IFF_UP);
        let all = getifaddrs().into_iter().flatten().filter(|it| is_up(it.flags)).filter_map(|it| {
            let is_loopback = it.flags.contains(InterfaceFlags::IFF_LOOPBACK);
            Some((it.interface_name, it.address?.as_sockaddr_in()?.ip(), is_loopback))
        });
        Self::new(all, route_source(), virtual_ip)
    }

    /// `all` has the interface, the address, and whether that is the loopback interface.
    fn new(
        all: impl Iterator<Item = (String, Ipv4Addr, bool)>,
        route_source: Option<IpAddr>,
        virtual_ip: Option<Ipv4Addr>,
    ) -> Self {
        let usable: Vec<IpAddr> = all
            .filter(|(name, ip, is_loopback)| {
                // Hosts that route by BGP have their address on the loopback interface.
                (!is_loopback || route_source == Some(IpAddr::V4(*ip)))
                    && !ip.is_loopback()
                    && Some(*ip) != virtual_ip
                    && !CLUSTER_INTERFACES.iter().any(|prefix| name.starts_with(prefix))
            })
            .map(|(_, ip, _)| ip.into())
            .collect();
        Self { route_source: route_source.filter(|ip| usable.contains(ip)), usable }
    }

    /// Returns the source address of the default route, or else any address, or else loopback, which is enough for a
    /// single-node cluster.
    pub fn best(&self) -> Detected {
        let ip = self.route_source.or(self.usable.first().copied()).unwrap_or(Ipv4Addr::LOCALHOST.into());
        Detected { ip, is_routed: self.route_source.is_some() }
    }

    /// Returns a replacement for `current` if that address is gone, or was chosen before there was a default route. A
    /// new default route alone, such as a VPN's, changes nothing, and neither does a network outage.
    fn replacement(&self, current: Detected) -> Option<IpAddr> {
        let best = self.best();
        let is_gone = !self.usable.contains(&current.ip);
        let is_outdated = match current.is_routed {
            true => is_gone && best.is_routed,
            false => is_gone || best.is_routed,
        };
        (is_outdated && best.ip != current.ip && !best.ip.is_loopback()).then_some(best.ip)
    }
}

/// Returns the address that should replace `current`, once two checks in a row agree on it.
pub(crate) async fn changed(mut current: Detected, virtual_ip: Option<Ipv4Addr>) -> IpAddr {
    let mut previous = None;
    loop {
        orlop_polling::tick(POLL_INTERVAL).await;
        let addresses = Addresses::read(virtual_ip);
        current.is_routed |= addresses.route_source == Some(current.ip);
        match addresses.replacement(current) {
            Some(ip) if previous == Some(ip) => return ip,
            other => previous = other,
        }
    }
}

/// Connecting a datagram socket sends nothing, but makes the kernel choose a source address. The destination is in a
/// range reserved for documentation (RFC 5737).
fn route_source() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host that ran a master before, with `more` addresses.
    fn host(more: &[(&str, &str)], route_source: Option<&str>) -> Addresses {
        let left_over =
            [("lo", "127.0.0.1"), ("orlop0", "10.96.0.10"), ("orlop0", "10.244.0.1"), ("eth0", "10.9.0.200")];
        let all = left_over
            .iter()
            .chain(more)
            .map(|(name, ip)| ((*name).to_owned(), ip.parse().unwrap(), *name == "lo"));
        Addresses::new(all, route_source.map(|ip| ip.parse().unwrap()), "10.9.0.200".parse().ok())
    }

    #[test]
    fn the_addresses_of_the_cluster_are_never_chosen() {
        assert!(host(&[], None).best().ip.is_loopback());
        assert!(host(&[], Some("10.96.0.10")).best().ip.is_loopback());
        assert_eq!(host(&[("eth0", "10.9.0.2")], None).best().ip.to_string(), "10.9.0.2");
        assert_eq!(host(&[("lo", "10.9.0.2")], Some("10.9.0.2")).best().ip.to_string(), "10.9.0.2");
    }

    #[test]
    fn an_address_is_replaced_if_it_is_gone_or_was_a_fallback() {
        let (docker, eth0) = (("docker0", "172.17.0.1"), ("eth0", "10.9.0.2"));
        let (offline, early, online) =
            (host(&[], None), host(&[docker], None), host(&[docker, eth0], Some(eth0.1)));
        let renumbered = host(&[("eth0", "10.9.0.3")], Some("10.9.0.3"));
        let vpn = host(&[eth0, ("tun0", "10.8.0.2")], Some("10.8.0.2"));
        let next = |from: &Addresses, to: &Addresses| to.replacement(from.best()).map(|ip| ip.to_string());
        assert_eq!(next(&offline, &online).as_deref(), Some(eth0.1));
        assert_eq!(next(&early, &online).as_deref(), Some(eth0.1));
        assert_eq!(next(&online, &renumbered).as_deref(), Some("10.9.0.3"));
        assert_eq!([next(&online, &vpn), next(&online, &offline), next(&online, &early)], [None, None, None]);
    }
}
