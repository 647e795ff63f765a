//! Connects the runtime's `PodNetwork` to the built-in bridge and the network policies.

use async_trait::async_trait;
use orlop_container::cri::{self, NetworkError, PodKey, PodNetwork, PortMapping};
use orlop_network::{HostPort, Network, Protocol};
use orlop_network_policy::Isolation;
use std::net::IpAddr;
use std::path::Path;

/// The built-in bridge, as the container runtime's pod network.
pub(crate) struct PodBridge {
    network: Network,
    /// One for each IP family.
    isolation: Vec<Isolation>,
}

impl PodBridge {
    pub(crate) const fn new(network: Network, isolation: Vec<Isolation>) -> Self {
        Self { network, isolation }
    }
}

/// Leases are per sandbox, so a recreated sandbox gets a new one.
fn name(pod: &PodKey) -> String {
    pod.sandbox_id.clone()
}

fn refused(error: impl std::error::Error + Send + Sync + 'static) -> NetworkError {
    NetworkError { message: error.to_string(), source: Some(Box::new(error)) }
}

fn host_port(mapping: &PortMapping) -> Option<HostPort> {
    let protocol = match mapping.protocol {
        cri::Protocol::Tcp => Protocol::Tcp,
        cri::Protocol::Udp => Protocol::Udp,
        cri::Protocol::Sctp => Protocol::Sctp,
    };
    let host_ip = match mapping.host_ip {
        Some(IpAddr::V4(ip)) if !ip.is_unspecified() => Some(ip),
        Some(IpAddr::V6(_)) => return None,
        _ => None,
    };
    (mapping.host_port != 0).then_some(HostPort {
        protocol,
        host_ip,
        host_port: mapping.host_port,
        container_port: mapping.container_port,
    })
}

#[async_trait]
impl PodNetwork for PodBridge {
    async fn attach(
        &self,
        pod: &PodKey,
        netns: &Path,
        ports: &[PortMapping],
    ) -> Result<Vec<IpAddr>, NetworkError> {
        let attachment = self.network.attach(&name(pod), netns).await.map_err(refused)?;
        let ports: Vec<HostPort> = ports.iter().filter_map(host_port).collect();
        if !ports.is_empty() {
            self.network.set_host_ports(&name(pod), ports).await.map_err(refused)?;
        }
        let own = attachment.addresses.iter().find_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        });
        if let Some(address) = own {
            futures::future::try_join_all(
                self.isolation
                    .iter()
                    .map(|it| it.attached(&pod.namespace, &pod.name, &pod.sandbox_id, address)),
            )
            .await
            .map_err(refused)?;
        }
        Ok(attachment.addresses)
    }

    async fn detach(&self, pod: &PodKey, _netns: &Path) -> Result<(), NetworkError> {
        self.network.detach(&name(pod)).await.map_err(refused)?;
        self.isolation.iter().for_each(|it| it.detached(&pod.namespace, &pod.name, &pod.sandbox_id));
        Ok(())
    }
}
