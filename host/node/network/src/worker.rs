//! The state of the network thread: the node's pods, its rules, and the routes to other nodes.

mod backend;
mod pod_cidrs;

use crate::addresses::{Addresses, Lease};
use crate::cidr::PodAddresses;
use crate::jobs::Job;
use crate::links::{self, Bridge, LinkError, pod as interface};
use crate::routing::{Local, Mode};
use crate::rules::{self, Networks};
use crate::wireguard::{self, WireGuardStatus};
use crate::{Attachment, Config, HostPort, Ipv4Net, NetworkError, io, sysctl, vxlan};
use backend::Backend;
use orlop_apimachinery::ErrorChain;
use orlop_netfilter::{AddressMapping, Family, NetfilterError, OwnedRules, UdpTargets, delete_stale_flows};
use orlop_polling::Backoff;
use rtnetlink::Handle;
use rtnetlink::packet_core::NetlinkMessage;
use rtnetlink::packet_route::RouteNetlinkMessage;
use std::collections::HashSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The maximum backoff between attempts to write the rules.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The standard Ethernet MTU.
const ETHERNET_MTU: u32 = 1500;

fn pod_mtu(config: &Config, underlay: u32) -> u32 {
    let mtu = match config.mode {
        Mode::Vxlan => underlay.saturating_sub(vxlan::OVERHEAD),
        Mode::WireGuard => underlay.saturating_sub(wireguard::OVERHEAD),
        Mode::HostGw | Mode::None => underlay,
    };

    let limit = config.max_mtu.unwrap_or(mtu);
    if limit > mtu {
        tracing::warn!(mtu, limit, "pods get a smaller MTU than --pod-mtu, to fit the node's interface");
    }
    mtu.min(limit)
}

pub(crate) struct Worker {
    config: Config,
    handle: Handle,
    /// The thread's own network namespace.
    home: File,
    /// This node's podCIDR, and previous ones in which pods still have addresses.
    ranges: Vec<Ipv4Net>,
    mtu: u32,
    bridge: Bridge,
    addresses: Addresses,
    backend: Backend,
    owned: Vec<(AddressMapping, OwnedRules)>,
    /// Whether the rules of all leases, and the jumps to them, have been written.
    written: bool,
    /// After failures to write the rules.
    backoff: Backoff,
    /// When to check the rules next.
    next_check: Instant,
    /// Whether IP forwarding could be enabled.
    forwards: bool,
    /// Leases whose host ports were removed but may still have UDP flows.
    released: Vec<Lease>,
}

/// Describes this node for routing. Returns `None` if the mode has no routes to other nodes.
fn local(config: &Config, pod_cidr: Ipv4Net) -> Result<Option<Local>, NetworkError> {
    let address = match (config.mode, config.node_address) {
        (Mode::None, _) => return Ok(None),
        (_, Some(IpAddr::V4(address))) => address,
        (mode, address) => return Err(NetworkError::NodeAddress { mode, address }),
    };
    Ok(Some(Local {
        mode: config.mode,
        address,
        pod_cidr,
        cluster: config.direct.clone(),
        ipv6: config.ipv6,
    }))
}

impl Worker {
    pub(crate) async fn open(
        config: Config,
        cidr: Ipv4Net,
        handle: Handle,
        status: watch::Sender<WireGuardStatus>,
    ) -> Result<Self, NetworkError> {
        let home_path = Path::new("/proc/thread-self/ns/net");
        let home = File::open(home_path).map_err(io(home_path))?;
        let local = local(&config, cidr)?;
        let forwards = sysctl::forward();
        sysctl::bridge_netfilter().await;
        if config.ipv6.is_some() {
            sysctl::forward_ipv6();
        }
        let underlay = links::underlay_mtu(&handle, local.as_ref().map(|l| l.address)).await;
        let mtu = pod_mtu(&config, underlay.unwrap_or(ETHERNET_MTU));
        let mut ranges = links::ranges(&handle, &config.bridge).await?;
        ranges.retain(|range| *range != cidr);
        let mut addresses = Addresses::load(&config.state, cidr, &ranges).map_err(io(&config.state))?;
        ranges.insert(0, cidr);
        let bridge = set_up_bridge(&config, &handle, &ranges, mtu).await?;
        let present: HashSet<String> = links::ports(&handle, &bridge).await?.into_iter().collect();
        let pods: Vec<String> = addresses.iter().map(|(_, lease)| lease.pod.clone()).collect();
        let mut known = HashSet::new();
        for pod in pods {
            let name = links::host_interface(&pod);
            if present.contains(&name) {
                known.insert(name);
            } else {
                addresses.release(&pod).map_err(io(&config.state))?;
            }
        }
        for stray in present.difference(&known) {
            // Without a lease, its address would be allocated to another pod.
            tracing::warn!(interface = %stray, "removing an interface of the pod network that belongs to no pod");
            links::remove(&handle, stray).await?;
        }
        let backend = Backend::open(&config, &handle, local, mtu, status).await?;
        let owned = AddressMapping::all(config.ipv6)
            .map(|mapping| (mapping, rules::owned(mapping.family())))
            .collect();
        let mut worker = Self {
            config,
            handle,
            home,
            ranges,
            mtu,
            bridge,
            addresses,
            backend,
            owned,
            written: false,
            backoff: Backoff::new(Duration::from_secs(1), MAX_BACKOFF),
            next_check: Instant::now(),
            forwards,
            released: Vec::new(),
        };
        worker.retire_ranges().await?;
        match worker.write_rules().await {
            // Another process holds the xtables lock, which is common during boot. The write is retried.
            Err(error @ NetfilterError::Busy { .. }) => {
                tracing::warn!(error = %ErrorChain(&error), "failed to write the pod network's rules; retrying");
            }
            other => other?,
        }
        Ok(worker)
    }

    pub(crate) fn pod_cidr(&self) -> Ipv4Net {
        self.addresses.cidr()
    }

    /// Returns when [`Worker::repair`] should be called next.
    pub(crate) const fn next_check(&self) -> Instant {
        self.next_check
    }

    /// Returns whether [`Worker::step`] has work to do.
    pub(crate) fn has_work(&self) -> bool {
        self.backend.has_work()
    }

    /// Writes a batch of routes to other nodes.
    pub(crate) async fn step(&mut self) {
        self.backend.step().await;
    }

    /// Handles a kernel notification.
    pub(crate) fn note(&mut self, message: &NetlinkMessage<RouteNetlinkMessage>) {
        self.backend.note(message);
    }

    /// Restores everything that another tool has removed.
    pub(crate) async fn repair(&mut self) {
        self.next_check = Instant::now() + self.config.check;
        if self.forwards {
            self.forwards = sysctl::forward();
        }
        if let Err(error) = self.repair_bridge().await {
            tracing::warn!(error = %ErrorChain(&error), "failed to repair the pod network's bridge; retrying");
        }
        self.backend.repair().await;
        self.repair_rules().await;
    }

    async fn repair_bridge(&mut self) -> Result<(), LinkError> {
        if links::is_bridge_intact(&self.handle, &self.config.bridge, &self.bridge, &self.ranges).await? {
            return ensure_service_route(&self.config, &self.handle, &self.bridge).await;
        }
        tracing::warn!(
            bridge = self.config.bridge,
            "the pod network's bridge was changed by another process; repairing it"
        );
        self.bridge = set_up_bridge(&self.config, &self.handle, &self.ranges, self.mtu).await?;
        for (_, lease) in self.addresses.iter() {
            match links::attach_to_bridge(&self.handle, &self.bridge, &links::host_interface(&lease.pod))
                .await
            {
                // The pod is being removed.
                Err(LinkError::Missing { .. }) => {}
                other => other?,
            }
        }
        Ok(())
    }

    async fn repair_rules(&mut self) {
        if self.written {
            let each = futures::future::try_join_all(self.owned.iter_mut().map(|(_, owned)| owned.intact()));
            match each.await.map(|intact| !intact.contains(&false)) {
                Ok(true) => return,
                Ok(false) => {
                    tracing::warn!("the pod network's rules were removed by another process; rewriting them");
                    self.written = false;
                }
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), "failed to check the pod network's rules");
                    return;
                }
            }
        }
        self.update_rules().await;
    }

    /// Writes the rules, and leaves a failure to [`Worker::repair`].
    pub(crate) async fn update_rules(&mut self) {
        if let Err(error) = self.write_rules().await {
            tracing::warn!(error = %ErrorChain(&error), "failed to write the pod network's rules; retrying");
        }
    }

    /// Writes the rules, then deletes UDP flows that the previous rules created. [`Worker::repair`] retries
    /// failures.
    async fn write_rules(&mut self) -> Result<(), NetfilterError> {
        let all = !std::mem::replace(&mut self.written, false);
        let pause = self.backoff.next_delay();
        let due = std::mem::replace(&mut self.next_check, Instant::now() + pause);
        let networks = Networks {
            bridge: &self.config.bridge,
            tunnel: match self.config.mode {
                Mode::Vxlan => Some(&self.config.vxlan.device),
                Mode::WireGuard => Some(&self.config.wireguard_device),
                Mode::HostGw | Mode::None => None,
            },
            mode: self.config.mode,
            vxlan: match (self.config.mode, self.config.node_address) {
                (Mode::Vxlan, Some(IpAddr::V4(address))) => {
                    Some(SocketAddrV4::new(address, self.config.vxlan.port))
                }
                _ => None,
            },
            nodes: &self.backend.nodes(),
            own: &self.ranges,
            direct: &self.config.direct,
            dns: self.config.dns,
            dns_from: if self.config.foreign_pods { "+" } else { &self.config.bridge },
            own_ports: (!self.config.foreign_pods).then(|| self.config.own_ports.borrow().clone()),
        };
        for (mapping, owned) in &mut self.owned {
            let rules = rules::render(&networks, *mapping, self.addresses.iter());
            if all {
                owned.restore(&rules).await?;
            } else {
                owned.replace(&rules).await?;
            }
        }
        self.written = true;
        self.backoff.reset();
        // A stream of changes must not postpone the check of the jumps.
        self.next_check = if all { Instant::now() + self.config.check } else { due };
        let mut targets = UdpTargets::default();
        for lease in std::mem::take(&mut self.released) {
            rules::add_udp_targets(&mut targets, &lease, None);
        }
        for (address, lease) in self.addresses.iter() {
            rules::add_udp_targets(&mut targets, lease, Some(address));
        }
        if let Err(error) = delete_stale_flows(Family::V4, targets).await {
            tracing::warn!(error = %ErrorChain(&error), "failed to delete stale conntrack entries; UDP clients of host ports may get no response for a while");
        }
        Ok(())
    }

    /// Runs a job and sends its reply.
    pub(crate) async fn run(&mut self, job: Job) {
        match job {
            Job::Attach { pod, netns, reply } => {
                let _ = reply.send(self.attach(&pod, &netns).await);
            }
            Job::Detach { pod, reply } => {
                let _ = reply.send(self.detach(&pod).await);
            }
            Job::HostPorts { pod, ports, reply } => {
                let _ = reply.send(self.set_host_ports(&pod, ports).await);
            }
            Job::Retain { pods, reply } => {
                let _ = reply.send(self.retain(&pods).await);
            }
            Job::Attached { reply } => {
                let all = self.addresses.iter().map(|(a, l)| (l.pod.clone(), IpAddr::V4(a))).collect();
                let _ = reply.send(Ok(all));
            }
            Job::PodCidr { cidr, reply } => {
                let _ = reply.send(self.move_to(cidr).await);
            }
            Job::ClusterCidrs { cidrs, reply } => {
                let _ = reply.send(self.set_cluster_cidrs(cidrs).await);
            }
            Job::Reachability { own, reply } => {
                if let Backend::WireGuard(wireguard) = &mut self.backend {
                    wireguard.set_reachability(own);
                }
                let _ = reply.send(Ok(()));
            }
            Job::Peers { changes, complete, reply } => {
                let before = self.backend.nodes();
                self.backend.update(changes, complete);
                // This precedes the routes, so that a new node's replies are accepted from the start.
                if self.backend.nodes() != before {
                    self.update_rules().await;
                }
                let _ = reply.send(Ok(()));
            }
        }
    }

    async fn attach(&mut self, pod: &str, netns: &Path) -> Result<Attachment, NetworkError> {
        let cidr = self.addresses.cidr();
        let (handle, home, bridge) = (&self.handle, &self.home, &self.bridge);
        let mut known = self.addresses.of(pod);
        if let Some(address) = known {
            if interface::is_attached(handle, home, bridge, pod, netns, address).await? {
                let range = self.ranges.iter().copied().find(|range| range.contains(&address));
                return Ok(attachment(bridge, address, range.unwrap_or(cidr)));
            }
            // A recreated interface gets an address from the current podCIDR, which other nodes route to.
            if !cidr.contains(&address) {
                self.addresses.release(pod).map_err(io(&self.config.state))?;
                known = None;
            }
        }
        let taken = self.addresses.take(pod).map_err(io(&self.config.state))?;
        let address: Ipv4Addr = taken.ok_or(NetworkError::Exhausted { cidr })?;
        let done = interface::attach(handle, home, bridge, pod, netns, address, cidr).await;
        if let Err(error) = done {
            let _ = links::remove(handle, &links::host_interface(pod)).await;
            if known.is_none() {
                self.addresses.release(pod).map_err(io(&self.config.state))?;
            }
            return Err(error.into());
        }
        Ok(attachment(bridge, address, cidr))
    }

    async fn detach(&mut self, pod: &str) -> Result<(), NetworkError> {
        if self.addresses.of(pod).is_none() {
            return Ok(());
        }
        links::remove(&self.handle, &links::host_interface(pod)).await?;
        let lease = self.addresses.release(pod).map_err(io(&self.config.state))?;
        let retired = self.retire_ranges().await?;
        let lease = lease.filter(|lease| !lease.host_ports.is_empty());
        if retired || lease.is_some() {
            self.released.extend(lease);
            self.write_rules().await?;
        }
        Ok(())
    }

    async fn set_host_ports(&mut self, pod: &str, ports: Vec<HostPort>) -> Result<(), NetworkError> {
        let before = self.addresses.lease(pod).cloned();
        if !self.addresses.set_host_ports(pod, ports).map_err(io(&self.config.state))? {
            return Err(NetworkError::NotAttached { pod: pod.to_owned() });
        }
        self.released.extend(before.filter(|lease| !lease.host_ports.is_empty()));
        Ok(self.write_rules().await?)
    }

    async fn retain(&mut self, pods: &HashSet<String>) -> Result<Vec<String>, NetworkError> {
        let gone: Vec<String> =
            self.addresses.iter().map(|(_, l)| l.pod.clone()).filter(|pod| !pods.contains(pod)).collect();
        for pod in &gone {
            self.detach(pod).await?;
        }
        Ok(gone)
    }
}

fn attachment(bridge: &Bridge, address: Ipv4Addr, range: Ipv4Net) -> Attachment {
    Attachment {
        addresses: AddressMapping::all(bridge.ipv6).map(|mapping| mapping.address(address)).collect(),
        gateway: IpAddr::V4(range.gateway()),
        interface: interface::POD_INTERFACE,
    }
}

async fn ensure_service_route(config: &Config, handle: &Handle, bridge: &Bridge) -> Result<(), LinkError> {
    if let Some(dns) = config.dns {
        links::add_own_address(handle, bridge, *dns.ip()).await?;
    }
    match config.service_cidr {
        Some(services) => links::route_services(handle, services, bridge).await,
        None => Ok(()),
    }
}

async fn set_up_bridge(
    config: &Config,
    handle: &Handle,
    ranges: &[Ipv4Net],
    mtu: u32,
) -> Result<Bridge, LinkError> {
    let mut bridge = links::set_up_bridge(handle, &config.bridge, ranges, mtu).await?;
    bridge.ipv6 = config.ipv6;
    if let Some(prefix) = config.ipv6 {
        sysctl::set(
            &format!("ipv6/conf/{}/accept_dad", config.bridge),
            "0",
            "the first pod becomes reachable over IPv6 one second later",
        );
        sysctl::set(
            &format!("ipv6/conf/{}/accept_ra", config.bridge),
            "0",
            "a pod can impersonate the host's router",
        );
        for range in ranges {
            links::ipv6::add_address(handle, bridge.index, prefix, range.gateway(), *range).await?;
        }
    }
    if let Some(services) = config.service_cidr_ipv6 {
        links::ipv6::add_route(handle, bridge.index, services, None).await?;
    }
    ensure_service_route(config, handle, &bridge).await?;
    // For host ports on 127.0.0.1.
    let name = format!("ipv4/conf/{}/route_localnet", config.bridge);
    sysctl::set(&name, "1", "host ports are not reachable through 127.0.0.1");
    Ok(bridge)
}
