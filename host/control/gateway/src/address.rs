//! The addresses that a named endpoint can have.
//!
//! The HTTP client connects only to the addresses that the resolver here returns, so a DNS answer cannot change between
//! the check and the connection.

use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::kind;
use orlop_types::resources::SERVICES;
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use serde::Deserialize;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The instance metadata services of cloud providers that are outside the link-local ranges.
const METADATA: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// A DNS query cannot be cancelled, so this limits the threads that one endpoint can block.
const MAX_DNS_QUERIES: usize = 4;

#[derive(Debug, thiserror::Error)]
enum ResolveError {
    #[error(transparent)]
    Dns(#[from] io::Error),
    #[error("cannot read the Service")]
    Service(#[source] ApiError),
    #[error("the Service has no cluster IP")]
    NoClusterIp,
    #[error(
        "the name resolves only to loopback, link-local or other reserved addresses; for a server on the master \
         itself, grant localhost or 127.0.0.1"
    )]
    Reserved,
}

/// Whether this is an ordinary unicast address, in a public or a private network.
fn is_routable(address: IpAddr) -> bool {
    if METADATA.contains(&address) || address.is_loopback() || address.is_multicast() {
        return false;
    }

    let embedded = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into();
    match address {
        IpAddr::V4(address) => {
            !(address.is_link_local() || address.is_broadcast() || address.octets()[0] == 0)
        }
        IpAddr::V6(address) => match address.segments() {
            // Unspecified, IPv4-mapped and IPv4-compatible.
            [0, ..] => false,
            // NAT64 and 6to4.
            [0x64, 0xff9b, .., high, low] | [0x2002, high, low, ..] => is_routable(embedded(high, low)),
            _ => !address.is_unicast_link_local(),
        },
    }
}

/// Whether the URL's host is a name, or an address that an operator may grant.
pub(crate) fn is_grantable(url: &Url) -> bool {
    let address = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
    address.is_none_or(|address| address.is_loopback() || is_routable(address))
}

fn may_resolve_to(name: &str, address: IpAddr) -> bool {
    if name == "localhost" { address.is_loopback() } else { is_routable(address) }
}

/// Returns the namespace and the name of the Service that a host name refers to.
pub(crate) fn service(host: &str) -> Option<(&str, &str)> {
    match host.split('.').collect::<Vec<_>>()[..] {
        [name, namespace, "svc"] | [name, namespace, "svc", "cluster", "local"] => Some((namespace, name)),
        _ => None,
    }
}

/// A Service without its status, in which kube-apiserver accepts times that cannot be read.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ServiceAddress {
    spec: ServiceSpec,
}

kind!(ServiceAddress, SERVICES);

#[derive(Default, Deserialize)]
struct ServiceSpec {
    #[serde(rename = "clusterIP")]
    cluster_ip: Option<String>,
}

/// Resolves the names of one endpoint.
#[derive(Clone)]
pub(crate) struct Resolver {
    api: Arc<dyn ApiClient>,
    queries: Arc<Semaphore>,
}

impl Resolver {
    pub(crate) fn new(api: Arc<dyn ApiClient>) -> Self {
        Self { api, queries: Arc::new(Semaphore::new(MAX_DNS_QUERIES)) }
    }

    async fn allowed_addresses(&self, name: &str) -> Result<Vec<IpAddr>, ResolveError> {
        // Masters do not use the cluster's DNS.
        let mut addresses = match service(name) {
            Some((namespace, service)) => vec![self.cluster_ip(namespace, service).await?],
            None => self.query(name.to_owned()).await?,
        };

        addresses.retain(|address| may_resolve_to(name, *address));
        if addresses.is_empty() {
            return Err(ResolveError::Reserved);
        }
        Ok(addresses)
    }

    async fn cluster_ip(&self, namespace: &str, name: &str) -> Result<IpAddr, ResolveError> {
        let service = Api::<ServiceAddress>::namespaced(&*self.api, namespace)
            .get(name)
            .await
            .map_err(ResolveError::Service)?;
        service.spec.cluster_ip.and_then(|text| text.parse().ok()).ok_or(ResolveError::NoClusterIp)
    }

    async fn query(&self, name: String) -> io::Result<Vec<IpAddr>> {
        let permit = self.queries.clone().acquire_owned().await;
        let query = move || {
            let _permit = permit;
            Ok((name, 0).to_socket_addrs()?.map(|address| address.ip()).collect())
        };
        tokio::task::spawn_blocking(query).await?
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let addresses = resolver.allowed_addresses(name.as_str()).await?;
            Ok(Box::new(addresses.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_resolve_only_to_public_and_private_networks() {
        let allowed = "10.0.0.1 192.168.1.1 100.64.0.1 203.0.113.1 fd00::1 2001:db8::1 64:ff9b::203.0.113.1";
        for address in allowed.split(' ') {
            assert!(may_resolve_to("a.example", address.parse().unwrap()), "{address}");
            assert!(!may_resolve_to("localhost", address.parse().unwrap()), "{address}");
        }

        let refused = "127.0.1.1 0.0.0.0 169.254.1.1 224.0.0.1 255.255.255.255 :: ::1 fe80::1 ff02::1 ::127.0.0.1 \
                       ::ffff:127.0.0.1 ::ffff:169.254.1.1 64:ff9b::169.254.1.1 2002:7f00:1:: fd00:ec2::254";
        for address in refused.split(' ') {
            assert!(!may_resolve_to("a.example", address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn loopback_can_be_granted_but_link_local_cannot() {
        let check = |host: &str| is_grantable(&format!("https://{host}").parse().unwrap());
        assert!(["127.0.0.1", "[::1]", "localhost", "10.0.0.1"].into_iter().all(check));
        assert!(!["169.254.1.1", "0xa9fe0101", "[::ffff:169.254.1.1]", "0"].into_iter().any(check));
    }
}
