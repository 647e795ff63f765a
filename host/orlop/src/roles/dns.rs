//! Whom the pods of this node ask for names, and the DNS that answers them.

use super::Tasks;
use super::settings::{ClusterSettings, NodeSettings, families};
use crate::cli::dns::{DnsArgs, NameServers};
use anyhow::Result;
use orlop_client::{Cache, Delta};
use orlop_dns::Dns;
use orlop_network::Cidr;
use orlop_proxy::Observer;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

/// What the flags and the cluster say together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterDns {
    /// The servers in the `resolv.conf` of pods; none where pods have those of their node.
    pub(super) servers: Vec<IpAddr>,
    pub(super) domain: String,
    /// Where each node answers itself; `None` where others do.
    pub(super) own: Option<SocketAddrV4>,
}

/// The address that clusters give to their DNS; `None` where there is no such one.
fn tenth(services: &str) -> Option<Ipv4Addr> {
    let services: Cidr = families(services).0.parse().ok()?;
    let tenth = Ipv4Addr::from(u32::from(services.base()) + 10);
    services.number(tenth).map(|_| tenth)
}

impl ClusterDns {
    /// Flags come first.
    pub(super) fn new(args: &DnsArgs, cluster: &ClusterSettings) -> Self {
        let recorded = || cluster.cluster_dns.as_ref().and_then(|text| text.parse::<NameServers>().ok());
        let chosen = args.cluster_dns.clone().map_or_else(recorded, |choice| choice.0);
        let domain = args.cluster_domain.as_ref().or(cluster.cluster_domain.as_ref());
        let own = match chosen {
            Some(_) => None,
            None => tenth(&cluster.service_cidr).map(|ip| SocketAddrV4::new(ip, orlop_dns::PORT)),
        };
        Self {
            servers: chosen.map_or_else(|| own.map(|at| (*at.ip()).into()).into_iter().collect(), |c| c.0),
            domain: domain.map_or("cluster.local", String::as_str).to_owned(),
            own,
        }
    }

    /// What machines that join must know of it: their names in `kube-public/cluster-info`.
    pub(super) fn published(&self) -> impl Iterator<Item = (String, String)> {
        let servers = self.own.is_none().then(|| NameServers(self.servers.clone()).to_string());
        let domain = ("cluster-domain".to_owned(), self.domain.clone());
        std::iter::once(domain).chain(servers.map(|servers| ("cluster-dns".to_owned(), servers)))
    }

    /// Starts answering, by what the node knew last, if it is this node's job.
    ///
    /// # Errors
    /// Where the domain is none.
    pub(super) fn start(
        &self,
        settings: &NodeSettings,
        cluster: &ClusterSettings,
        tasks: &Tasks,
    ) -> Result<Option<Dns>> {
        let Some(listen) = self.own else {
            if self.servers.is_empty() {
                tracing::info!("pods have the name servers of their node, and no names of Services");
            }
            return Ok(None);
        };
        let networks = [&cluster.service_cidr, &cluster.cluster_cidr].into_iter();
        let networks = networks.filter_map(|cidr| families(cidr).0.parse::<Cidr>().ok());
        let dns = Dns::new(orlop_dns::Config {
            listen,
            domain: self.domain.clone(),
            networks: networks.map(|cidr| (cidr.base(), cidr.prefix())).collect(),
            resolv_conf: settings.args.resolv_conf.clone().into(),
            checkpoint: settings.layout.dns(),
        })?;
        tasks.tracker.spawn(dns.clone().run(tasks.cancel.clone()));
        Ok(Some(dns))
    }
}

/// Tells the DNS what the proxy sees.
pub(super) struct Told(pub(super) Dns);

impl Observer for Told {
    fn service(&self, delta: &Delta) {
        self.0.service(delta);
    }

    fn slice(&self, delta: &Delta) {
        self.0.slice(delta);
    }

    fn complete(&self, services: Cache, slices: Cache) {
        self.0.complete(services, slices);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_come_before_the_cluster() {
        let mut cluster = ClusterSettings {
            service_cidr: "10.96.0.0/16".to_owned(),
            cluster_cidr: "10.244.0.0/16".to_owned(),
            network: "vxlan".to_owned(),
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

        cluster.cluster_dns = Some("none".to_owned());
        cluster.cluster_domain = Some("a.example".to_owned());
        let dns = ClusterDns::new(&args, &cluster);
        assert_eq!((dns.own, dns.servers.len()), (None, 0));
        assert_eq!(published(&dns), "cluster-domain=a.example cluster-dns=none");

        // Somebody else answers at the usual address.
        args.cluster_dns = Some("10.96.0.10".parse().unwrap());
        args.cluster_domain = Some("b.example".to_owned());
        let dns = ClusterDns::new(&args, &cluster);
        assert_eq!((dns.own, dns.domain.as_str()), (None, "b.example"));
        assert_eq!(dns.servers, [IpAddr::from([10, 96, 0, 10])]);

        cluster.service_cidr = "10.96.0.0/29".to_owned();
        assert_eq!(tenth(&cluster.service_cidr), None);
    }
}
