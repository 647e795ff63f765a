//! Chooses the name servers of this node's pods, and starts the built-in DNS server.

use super::settings::{ClusterSettings, NodeSettings};
use crate::cidrs::ServiceCidrs;
use crate::flags::dns::{DnsArgs, NameServers};
use anyhow::{Context, Result};
use orlop_client::Persistence;
use orlop_dns::{Dns, SavedObjects, Standby};
use orlop_network::PodAddresses;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

/// The DNS settings that result from the flags and the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterDns {
    /// The servers in the `resolv.conf` of pods. Empty if pods use the node's name servers.
    pub(super) servers: Vec<IpAddr>,
    pub(super) domain: String,
    /// The address of the built-in DNS server on each node; `None` if another server is used.
    pub(super) own: Option<SocketAddrV4>,
}

/// Returns the conventional DNS address, the tenth of the Service CIDR, or `None` if the CIDR is too small.
fn tenth(services: &ServiceCidrs) -> Option<Ipv4Addr> {
    let services = services.routable_ipv4()?;
    let tenth = Ipv4Addr::from(u32::from(services.network()) + 10);
    services.pod_index(tenth).map(|_| tenth)
}

impl ClusterDns {
    /// The flags take precedence over the cluster's settings.
    pub(super) fn new(args: &DnsArgs, cluster: &ClusterSettings) -> Self {
        let recorded = || cluster.cluster_dns.clone();
        let chosen = args.cluster_dns.clone().map_or_else(recorded, |choice| choice.0);
        let domain = args.cluster_domain.as_ref().or(cluster.cluster_domain.as_ref());

        // In k3s, `cluster-dns` is the address of the bundled server. A Service that takes the address still replaces ours.
        let is_chosen = |ip: &Ipv4Addr| chosen.as_ref().is_none_or(|it| it.0.contains(&IpAddr::V4(*ip)));
        let own =
            tenth(&cluster.service_cidr).filter(is_chosen).map(|ip| SocketAddrV4::new(ip, orlop_dns::PORT));

        Self {
            servers: chosen.map_or_else(|| own.map(|at| (*at.ip()).into()).into_iter().collect(), |c| c.0),
            domain: domain.map_or("cluster.local", String::as_str).to_owned(),
            own,
        }
    }

    /// Returns the entries for `kube-public/cluster-info`, from which joining hosts learn the settings.
    pub(super) fn published(&self) -> impl Iterator<Item = (String, String)> {
        let is_default = self.own.is_some() && self.servers.len() == 1;
        let servers = (!is_default).then(|| NameServers(self.servers.clone()).to_string());
        let domain = ("cluster-domain".to_owned(), self.domain.clone());
        std::iter::once(domain).chain(servers.map(|servers| ("cluster-dns".to_owned(), servers)))
    }

    /// Creates the built-in DNS server with the saved objects, unless another server is used.
    ///
    /// # Errors
    /// If the domain is invalid.
    pub(super) fn server(
        &self,
        settings: &NodeSettings,
        cluster: &ClusterSettings,
        pod_ranges: Vec<ipnet::Ipv4Net>,
        persistence: &Persistence,
    ) -> Result<Option<Dns>> {
        let Some(listen) = self.own else {
            if self.servers.is_empty() {
                tracing::info!("pods use the node's name servers and cannot resolve Service names");
            }
            return Ok(None);
        };
        let networks = cluster.service_cidr.routable_ipv4().into_iter().chain(pod_ranges);
        let dns = Dns::new(orlop_dns::Config {
            listen,
            domain: self.domain.clone(),
            networks: networks.collect(),
            resolv_conf: settings.args.resolv_conf.clone().into(),
        })?;
        if let Some(saved) = SavedObjects::load(persistence) {
            dns.restore(saved);
        }

        let program = std::env::current_exe().context("cannot find this binary")?;
        let dns = dns.with_standby(Standby {
            command: vec![program.into(), "dns-standby".into()],
            saved_objects: settings.layout.dns(),
            token_file: settings.layout.dns_standby(),
            node_socket: settings.layout.image_socket(),
        });
        Ok(Some(dns))
    }
}

/// Answers the DNS queries of a stopped node's pods.
pub fn run_dns_standby() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(orlop_dns::run_standby(crate::last_known::dns_objects))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_the_cluster_settings() {
        let mut cluster = ClusterSettings {
            service_cidr: "10.96.0.0/16".parse().unwrap(),
            cluster_cidr: "10.244.0.0/16".parse().unwrap(),
            network: "vxlan".parse().unwrap(),
            cluster_dns: None,
            cluster_domain: None,
            virtual_ip: None,
            masters: Vec::new(),
            former_masters: Vec::new(),
        };
        let mut args = DnsArgs { cluster_dns: None, cluster_domain: None };
        let published = |dns: &ClusterDns| {
            dns.published().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
        };
        let dns = ClusterDns::new(&args, &cluster);
        assert_eq!(dns.own, Some("10.96.0.10:10053".parse().unwrap()));
        assert_eq!(dns.servers, [IpAddr::from([10, 96, 0, 10])]);
        assert_eq!(published(&dns), "cluster-domain=cluster.local");

        cluster.cluster_dns = Some("none".parse().unwrap());
        cluster.cluster_domain = Some("a.example".to_owned());
        let dns = ClusterDns::new(&args, &cluster);
        assert_eq!((dns.own, dns.servers.len()), (None, 0));
        assert_eq!(published(&dns), "cluster-domain=a.example cluster-dns=none");

        // The conventional address is that of the built-in server.
        args.cluster_dns = Some("10.96.0.10".parse().unwrap());
        args.cluster_domain = Some("b.example".to_owned());
        let dns = ClusterDns::new(&args, &cluster);
        assert_eq!((dns.own, dns.domain.as_str()), ("10.96.0.10:10053".parse().ok(), "b.example"));
        assert_eq!(dns.servers, [IpAddr::from([10, 96, 0, 10])]);

        args.cluster_dns = Some("10.96.0.10,192.0.2.53".parse().unwrap());
        let dns = ClusterDns::new(&args, &cluster);
        assert!(dns.own.is_some() && published(&dns).ends_with("cluster-dns=10.96.0.10,192.0.2.53"));
        args.cluster_dns = Some("10.96.0.53".parse().unwrap());
        assert_eq!(ClusterDns::new(&args, &cluster).own, None);

        cluster.service_cidr = "10.96.0.0/29".parse().unwrap();
        assert_eq!(tenth(&cluster.service_cidr), None);
    }
}
