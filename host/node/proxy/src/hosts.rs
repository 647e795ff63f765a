//! Finds which external IPs are node addresses, and which ports this node uses itself.

use crate::external_ips::Port;
use crate::model::Protocol;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{ApiClient, Cache, Informer, ListOptions};
use orlop_types::core::v1::NodeAddress;
use orlop_types::resources::{NODES, PODS};
use orlop_types::{Decode, kind, nullable};
use serde::Deserialize;
use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// How long the rules of all Services wait for the first list of nodes.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// `TCP_LISTEN` and `TCP_CLOSE` in `/proc/net`. The second is the state of a UDP socket that is not connected.
const LISTENING: &str = "0A";
const UNCONNECTED: &str = "07";

/// A port that is bound on one address, or on all.
type Bound = (Option<IpAddr>, Port);

/// A snapshot of the owners of some external IPs.
#[derive(Debug, Default)]
pub(crate) struct Hosts {
    /// The addresses that were looked up.
    pub(crate) probed: HashSet<IpAddr>,
    /// The probed addresses that this node has.
    pub(crate) local: HashSet<IpAddr>,
    /// The probed addresses that another node has.
    pub(crate) remote: HashSet<IpAddr>,
    /// Listening sockets and host ports of this node.
    pub(crate) ports: BTreeSet<Bound>,
}

impl Hosts {
    pub(crate) fn is_in_use(&self, ip: IpAddr, port: Port) -> bool {
        self.ports.contains(&(None, port)) || self.ports.contains(&(Some(ip), port))
    }

    /// Returns everything known about an address, for comparing two snapshots.
    pub(crate) fn facts(&self, ip: IpAddr) -> (bool, bool, Option<BTreeSet<Bound>>) {
        (
            self.probed.contains(&ip),
            self.remote.contains(&ip),
            self.local.contains(&ip).then(|| self.ports.clone()),
        )
    }
}

/// Watches all Nodes and this node's pods. It exists only while some Service has an external IP.
pub(crate) struct HostWatch {
    node: String,
    nodes: Cache,
    pods: Cache,
    _stop: DropGuard,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    containers: Vec<Container>,
    init_containers: Vec<Container>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Container {
    ports: Vec<ContainerPort>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct ContainerPort {
    protocol: Protocol,
    host_port: u16,
    #[serde(rename = "hostIP")]
    host_ip: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Pod {
    spec: PodSpec,
}

/// The addresses of a Node.
#[derive(Deserialize, Default)]
#[serde(default)]
struct NodeAddresses {
    status: NodeStatus,
}

kind!(NodeAddresses, NODES);

#[derive(Deserialize, Default)]
#[serde(default)]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<NodeAddress>,
}

fn node_addresses(node: &Object) -> Vec<String> {
    let NodeAddresses { status } = NodeAddresses::decode(node).unwrap_or_else(|error| {
        tracing::warn!(error = %ErrorChain(&error), "cannot parse the addresses of a node");
        NodeAddresses::default()
    });
    status.addresses.iter().filter_map(|it| Some(it.address.parse::<IpAddr>().ok()?.to_string())).collect()
}

fn host_ports(pod: &Object) -> impl Iterator<Item = Bound> + use<> {
    let Pod { spec } = pod.parse().unwrap_or_else(|error| {
        tracing::warn!(namespace = pod.namespace(), name = pod.name(), %error, "cannot parse the host ports of a pod");
        Pod::default()
    });
    let ports = spec.containers.into_iter().chain(spec.init_containers).flat_map(|container| container.ports);
    ports.filter(|port| port.host_port != 0).map(|port| {
        (
            port.host_ip.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified()),
            (port.protocol, port.host_port),
        )
    })
}

impl HostWatch {
    /// Starts the watches, and waits a limited time for their first lists.
    pub(crate) async fn start(
        client: &Arc<dyn ApiClient>,
        node: &str,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Self {
        let cancel = cancel.child_token();
        let (nodes, run) = Informer::new(client.clone(), NODES.clone(), ListOptions::default())
            .with_index("address", Box::new(node_addresses))
            .start(cancel.clone());
        tracker.spawn(run);
        let own = ListOptions { field_selector: format!("spec.nodeName={node}"), ..ListOptions::default() };
        let (pods, run) = Informer::new(client.clone(), PODS.clone(), own).start(cancel.clone());
        tracker.spawn(run);
        if tokio::time::timeout(SYNC_TIMEOUT, async { nodes.synced().await && pods.synced().await })
            .await
            .is_err()
        {
            tracing::warn!(
                "cannot list Nodes and this node's pods yet; external IPs get no rules until then"
            );
        }
        Self { node: node.to_owned(), nodes, pods, _stop: cancel.drop_guard() }
    }

    /// Looks up the owners of `addresses`. `floating` are addresses that move between nodes. Returns `None` until the
    /// initial lists have arrived.
    pub(crate) async fn probe(&self, addresses: HashSet<IpAddr>, floating: &[IpAddr]) -> Option<Hosts> {
        if self.nodes.resource_version() == 0 || self.pods.resource_version() == 0 {
            return None;
        }
        let (node, nodes, pods, floating) =
            (self.node.clone(), self.nodes.clone(), self.pods.clone(), floating.to_vec());
        let probe = move || {
            let mut hosts = Hosts::default();
            for ip in addresses {
                let owners = nodes.by_index("address", &ip.to_string());
                let is_others = owners.iter().any(|owner| owner.name() != node);
                // With `ip_nonlocal_bind`, any address can be bound, so check the Node objects first.
                if owners.iter().any(|owner| owner.name() == node)
                    || !is_others && UdpSocket::bind((ip, 0)).is_ok()
                {
                    hosts.local.insert(ip);
                } else if is_others || floating.contains(&ip) {
                    hosts.remote.insert(ip);
                }
                hosts.probed.insert(ip);
            }
            if !hosts.local.is_empty() {
                hosts.ports =
                    listening_sockets().chain(pods.list().iter().flat_map(|pod| host_ports(pod))).collect();
            }
            hosts
        };
        tokio::task::spawn_blocking(probe).await.ok()
    }
}

fn listening_sockets() -> impl Iterator<Item = Bound> {
    let tables =
        [("tcp", Protocol::Tcp), ("tcp6", Protocol::Tcp), ("udp", Protocol::Udp), ("udp6", Protocol::Udp)];
    tables.into_iter().flat_map(|(table, protocol)| {
        let file = File::open(format!("/proc/thread-self/net/{table}")).into_iter();
        let lines = file.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok).skip(1));
        let sockets = lines.map(move |line| parse_socket(&line, protocol));
        // The kernel lists TCP listeners first, so the connections need not be read.
        sockets.take_while(move |socket| socket.is_some() || protocol != Protocol::Tcp).flatten()
    })
}

/// Parses a line of `/proc/net/tcp` or its siblings; `None` for a connected socket.
fn parse_socket(line: &str, protocol: Protocol) -> Option<Bound> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    fields
        .nth(1)
        .filter(|state| *state == if protocol == Protocol::Tcp { LISTENING } else { UNCONNECTED })?;
    // The address is printed as 32-bit words in the host's byte order.
    let word =
        |at: usize| Some(u32::from_str_radix(address.get(at * 8..at * 8 + 8)?, 16).ok()?.to_ne_bytes());
    let ip = match word(1) {
        None => IpAddr::from(word(0)?),
        Some(second) => {
            IpAddr::from(<[u8; 16]>::try_from([word(0)?, second, word(2)?, word(3)?].concat()).ok()?)
        }
    };
    let ip = Some(ip.to_canonical()).filter(|ip| !ip.is_unspecified());
    Some((ip, (protocol, u16::from_str_radix(port, 16).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_sockets_are_found() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let found: BTreeSet<Bound> = listening_sockets().collect();
        for (protocol, at) in
            [(Protocol::Tcp, tcp.local_addr().unwrap()), (Protocol::Udp, udp.local_addr().unwrap())]
        {
            assert!(found.contains(&(Some(at.ip()), (protocol, at.port()))), "{at} is not in {found:?}");
        }
        let everywhere = format!("0: {0}:192B {0}:0000 0A 0:0", "0".repeat(32));
        assert_eq!(parse_socket(&everywhere, Protocol::Tcp), Some((None, (Protocol::Tcp, 6443))));
    }
}
