//! An authentication service that is not named as a Service.
//!
//! The author of an Ingress chooses its name, and the node connects from the host's network namespace. So the
//! resolved addresses are checked, and only checked addresses are connected to.

use crate::backends::{Backend, Protocol};
use crate::network_policy::{AccessCache, NetworkPolicies};
use crate::pool::Endpoint;
use arc_swap::ArcSwapOption;
use rustls::pki_types::ServerName;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long successful and failed DNS lookups are cached.
const TTL: Duration = Duration::from_secs(30);
const FAILURE_TTL: Duration = Duration::from_secs(2);
const MAX_ADDRESSES: usize = 16;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Whether an address is loopback, link-local, not unicast, or a cloud's metadata service.
pub(crate) fn is_forbidden(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => matches!(
            v4.octets(),
            // The last three are the metadata services of Alibaba, Oracle and Azure.
            [0 | 127 | 224..=255, ..]
                | [169, 254, ..]
                | [100, 100, 100, 200]
                | [192, 0, 0, 192]
                | [168, 63, 129, 16]
        ),
        IpAddr::V6(v6) => match v6.segments() {
            [0, 0, 0, 0, 0, 0, ..] | [0xfe80..=0xfebf | 0xff00..=0xffff, ..] => true,
            // The metadata services of AWS, Google, Oracle, Akamai and Scaleway.
            [0xfd00, 0xec2 | 0xc1 | 0xa9fe | 0x42, 0 | 0xa9fe, 0, 0, 0, ..]
            | [0xfd20, 0xce, 0, 0, 0, 0, ..] => true,
            // NAT64.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
                is_forbidden(Ipv4Addr::from((u32::from(high) << 16) | u32::from(low)).into())
            }
            _ => false,
        },
    }
}

/// A node's own addresses are reached over its loopback interface, past its firewall. Only the Ingress ports are public.
fn is_allowed(address: SocketAddr, own: &[IpAddr]) -> bool {
    !is_forbidden(address.ip())
        && (matches!(address.port(), 80 | 443) || !own.contains(&address.ip().to_canonical()))
}

fn own_addresses() -> std::io::Result<Vec<IpAddr>> {
    let ip = |address: nix::sys::socket::SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
    };
    Ok(nix::ifaddrs::getifaddrs()?.filter_map(|interface| ip(interface.address?)).collect())
}

/// Closes the idle connections of a backend for as long as it exists. The controller does that only for Services.
async fn sweep(backend: Weak<Backend>) {
    while backend.upgrade().inspect(|backend| backend.sweep()).is_some() {
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}

struct Resolved {
    backend: Arc<Backend>,
    expires: Instant,
}

/// A remote authentication service with its cached addresses.
pub(crate) struct Remote {
    pub(crate) host: String,
    port: u16,
    is_tls: bool,
    resolved: ArcSwapOption<Resolved>,
    resolving: Arc<tokio::sync::Mutex<()>>,
}

impl Remote {
    pub(crate) fn new(host: &str, port: u16, is_tls: bool) -> Arc<Self> {
        Arc::new(Self {
            host: host.to_owned(),
            port,
            is_tls,
            resolved: ArcSwapOption::default(),
            resolving: Arc::default(),
        })
    }

    pub(super) const fn has_default_port(&self) -> bool {
        self.port == if self.is_tls { 443 } else { 80 }
    }

    fn cached(&self) -> Option<Arc<Backend>> {
        self.resolved.load().as_ref().filter(|it| it.expires > Instant::now()).map(|it| it.backend.clone())
    }

    /// A backend whose endpoints are the allowed addresses of the host.
    pub(super) async fn backend(
        self: &Arc<Self>,
        policies: Option<&Arc<dyn NetworkPolicies>>,
    ) -> Option<Arc<Backend>> {
        if let Some(backend) = self.cached() {
            return Some(backend);
        }
        let (turn, this) = (self.resolving.clone().lock_owned().await, self.clone());
        if let Some(backend) = self.cached() {
            return Some(backend);
        }
        let policies = policies.cloned();
        let resolve = move || {
            let _turn = turn;
            this.resolve(policies.as_ref())
        };
        tokio::task::spawn_blocking(resolve).await.ok()
    }

    fn addresses(&self) -> std::io::Result<Vec<SocketAddr>> {
        let own = own_addresses()?;
        let all = (self.host.as_str(), self.port).to_socket_addrs()?;
        let allowed: Vec<_> = all.filter(|address| is_allowed(*address, &own)).take(MAX_ADDRESSES).collect();
        if allowed.is_empty() {
            return Err(std::io::Error::other(
                "it is a loopback, link-local, metadata or node address; use a Service",
            ));
        }
        Ok(allowed)
    }

    fn resolve(&self, policies: Option<&Arc<dyn NetworkPolicies>>) -> Arc<Backend> {
        let previous = self.resolved.load_full();
        let addresses = self.addresses().unwrap_or_else(|error| {
            if previous.as_ref().is_none_or(|it| !it.backend.endpoints.load().is_empty()) {
                tracing::warn!(host = self.host, %error, "cannot use the host of an Ingress's auth-url");
            }
            Vec::new()
        });
        let expires = Instant::now() + if addresses.is_empty() { FAILURE_TTL } else { TTL };
        let name =
            |at: SocketAddr| ServerName::try_from(self.host.clone()).unwrap_or_else(|_| at.ip().into());
        let backend = Arc::new(Backend::detached(Protocol { is_http2: false, is_tls: self.is_tls }));
        let access = || policies.map(|policies| AccessCache::new(policies.clone(), ""));
        let endpoint = |at| Arc::new(Endpoint::new(at, "", self.is_tls.then(|| name(at)), access()));
        backend.endpoints.store(Arc::new(addresses.into_iter().map(endpoint).collect()));
        tokio::spawn(sweep(Arc::downgrade(&backend)));
        self.resolved.store(Some(Arc::new(Resolved { backend: backend.clone(), expires })));
        backend
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_that_resolves_to_loopback_has_no_endpoints() {
        for (host, endpoints) in [("localhost", 0), ("127.1", 0), ("192.0.2.2", 1)] {
            let backend = Remote::new(host, 80, false).backend(None).await.unwrap();
            assert_eq!(backend.endpoints.load().len(), endpoints, "{host}");
        }
    }

    #[test]
    fn the_node_and_metadata_services_are_off_limits() {
        let allows = |at: &str| is_allowed(at.parse().unwrap(), &["192.0.2.1".parse().unwrap()]);
        let forbidden = "127.0.0.1:80 127.8.8.8:80 0.0.0.0:80 [::]:80 [::1]:80 [::ffff:127.0.0.1]:80 169.254.169.254:80 \
            [fe80::1]:80 [fd00:ec2::254]:80 [64:ff9b::a9fe:a9fe]:80 100.100.100.200:80 224.0.0.1:80 192.0.2.1:10250 \
            [::ffff:192.0.2.1]:22";
        for at in forbidden.split_whitespace() {
            assert!(!allows(at), "{at}");
        }
        for at in ["192.0.2.1:443", "192.0.2.2:9091", "10.96.0.7:80", "[2001:db8::1]:443", "[fd00:244::5]:80"]
        {
            assert!(allows(at), "{at}");
        }
    }
}
