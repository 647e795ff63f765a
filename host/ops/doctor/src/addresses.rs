//! Finds the addresses that a host or a cluster still uses after it has moved to another network.

use crate::notes::{Member, Run};
use crate::views::NodeHealth;
use crate::{HERE, Report};
use orlop_types::orlop::AddressPool;
use orlop_types::prelude::*;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The code of the findings about this host's own address.
pub(crate) const CHANGED: &str = "address-changed";

/// The addresses of this host's interfaces, each with its netmask.
pub struct HostNetworks(Vec<(IpAddr, IpAddr)>);

impl HostNetworks {
    /// Reads the addresses that the host has now.
    #[must_use]
    pub fn read() -> Self {
        let ip = |address: nix::sys::socket::SockaddrStorage| -> Option<IpAddr> {
            let v4 = address.as_sockaddr_in().map(|v4| v4.ip().into());
            v4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
        };

        let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
        Self(all.filter_map(|it| Some((ip(it.address?)?, ip(it.netmask?)?))).collect())
    }

    /// Leaves out a floating address, which the host may hold on any network.
    #[must_use]
    pub fn without(mut self, floating: Ipv4Addr) -> Self {
        self.0.retain(|(address, _)| *address != floating);
        self
    }

    /// Returns whether the host has this address.
    #[must_use]
    pub fn has(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || self.0.iter().any(|(address, _)| *address == ip)
    }

    /// Returns whether one of the host's networks contains this address.
    #[must_use]
    pub fn is_on_link(&self, ip: IpAddr) -> bool {
        self.0.iter().any(|network| match (ip, *network) {
            (IpAddr::V4(ip), (IpAddr::V4(own), IpAddr::V4(mask))) => ip & mask == own & mask,
            (IpAddr::V6(ip), (IpAddr::V6(own), IpAddr::V6(mask))) => ip & mask == own & mask,
            _ => false,
        })
    }
}

/// Checks that the host has the address with which the node was last started.
pub(crate) fn check_node(run: &Run, host: &HostNetworks, report: &mut Report) {
    // The cluster never connects to the address of a worker behind NAT.
    let Some(address) = run.address.filter(|address| !host.has(*address) && !run.is_behind_nat) else {
        return;
    };

    let cause = format!("the node was started with the address {address}, which this host does not have");
    let remedy = "if the host has a new address, change or remove --node-ip and --listen, and restart the node; \
                  otherwise repair the host's network";
    report.error(CHANGED, HERE, &cause, remedy);
}

/// Checks that the store's members know this master at its present address. They do as soon as it reaches a majority.
pub(crate) fn check_master(run: &Run, voters: &[Member], report: &mut Report) {
    let Some(own) = run.own_api().map(|api| api.ip()) else { return };
    let is_own = |voter: &Member| voter.address.parse().is_ok_and(|address: SocketAddr| address.ip() == own);
    if voters.len() < 2 || voters.iter().any(is_own) || report.has(CHANGED) {
        return;
    }

    let known: Vec<_> = voters.iter().map(|voter| format!("{} at {}", voter.name, voter.address)).collect();
    let cause = format!(
        "this master's address has changed to {own}, and it has not found a majority of the masters since; it knows {}",
        known.join(", ")
    );
    let remedy = "start all masters. If the others have new addresses too, choose one master, and restart each of the \
                  others once with `--join https://NEW_ADDRESS:6443` of that master. This needs no token and loses no data";
    report.error(CHANGED, HERE, &cause, remedy);
}

/// Checks that the IPv4 addresses of the AddressPools are on the nodes' link.
pub(crate) fn check_pools(
    pools: &[AddressPool],
    nodes: &[NodeHealth],
    host: &HostNetworks,
    report: &mut Report,
) {
    let is_elsewhere = |address: &str| address.parse().is_ok_and(|ip: Ipv4Addr| !host.is_on_link(ip.into()));

    // A node on another link may be the one that announces a pool.
    let ready = nodes.iter().filter(|node| node.is_ready());
    if ready.flat_map(|node| node.addresses("InternalIP")).any(is_elsewhere) {
        return;
    }

    for pool in pools {
        let mut entries = pool.spec.addresses.iter();
        let Some(entry) = entries
            .find(|entry| entry.split(['-', '/']).next().is_some_and(|first| is_elsewhere(first.trim())))
        else {
            continue;
        };

        let name = pool.name();
        let cause = format!(
            "{entry} is on none of this host's networks, so clients reach it only through a route to the nodes"
        );
        let remedy = format!(
            "if the cluster has moved, run `kubectl edit addresspool {name}`; its Services then get new addresses"
        );
        report.warning("address-pool-off-link", &format!("addresspool {name}"), &cause, &remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn host() -> HostNetworks {
        HostNetworks(vec![(ip("10.2.0.1"), ip("255.255.255.0")), (ip("10.1.0.200"), ip("255.255.255.255"))])
    }

    fn causes(address: &str, voters: &[&str]) -> Vec<String> {
        let run = Run { api: "0.0.0.0:6443".parse().ok(), address: Some(ip(address)), ..Run::default() };
        let voter = |host: &&str| Member { address: format!("{host}:2380"), ..Member::default() };

        let mut report = Report::default();
        check_node(&run, &host(), &mut report);
        check_master(&run, &Vec::from_iter(voters.iter().map(voter)), &mut report);
        report.findings.into_iter().map(|finding| finding.cause).collect()
    }

    #[test]
    fn a_master_with_a_new_or_a_lost_address_gets_one_finding() {
        assert!(causes("10.2.0.1", &["10.2.0.1", "10.2.0.2"]).is_empty());
        assert!(causes("10.2.0.1", &["10.1.0.1"]).is_empty(), "a single master needs no other");

        let moved = causes("10.2.0.1", &["10.1.0.1", "10.1.0.2"]);
        assert!(matches!(&moved[..], [cause] if cause.contains("has changed to 10.2.0.1")), "{moved:?}");

        let stale = causes("10.1.0.1", &["10.1.0.1", "10.1.0.2"]);
        assert!(matches!(&stale[..], [cause] if cause.contains("does not have")), "{stale:?}");
    }

    #[test]
    fn holding_a_floating_address_does_not_put_it_on_the_link() {
        let host = host().without(Ipv4Addr::new(10, 1, 0, 200));
        assert!(!host.is_on_link(ip("10.1.0.200")) && host.is_on_link(ip("10.2.0.200")));
    }

    #[test]
    fn a_pool_is_reported_only_if_no_node_can_be_on_its_link() {
        for (entry, node, expected) in [
            ("10.2.0.240-10.2.0.250", "10.2.0.2", 0),
            ("2001:db8::100/120", "10.2.0.2", 0),
            ("10.1.0.240/28", "10.2.0.2", 1),
            ("10.1.0.240/28", "10.1.0.2", 0),
        ] {
            let pool = json!({"metadata": {"name": "lan"}, "spec": {"addresses": [entry]}});
            let node = json!({"status": {
                "addresses": [{"type": "InternalIP", "address": node}],
                "conditions": [{"type": "Ready", "status": "True"}],
            }});

            let mut report = Report::default();
            check_pools(&[decoded(pool)], &[decoded(node)], &host(), &mut report);
            assert_eq!(report.findings.len(), expected, "{entry}");
        }
    }
}
