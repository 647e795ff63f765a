//! The pod network's iptables rules. A pure function renders them, and [`orlop_netfilter::OwnedRules`] keeps them in
//! place.

mod nodes;
mod source_ports;

use crate::Mode;
use crate::addresses::{Lease, Protocol};
use ipnet::Ipv4Net;
use orlop_netfilter::{
    AddressMapping, Family, Jump, NetfilterError, OwnedRules, Owner, Position, UNPUBLISHED_MARK, UdpTargets,
};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

const MASQUERADE: &str = "ORLOP-MASQUERADE";
const HOST_PORTS: &str = "ORLOP-HOSTPORTS";
/// The name of one chain in `filter` and one in `mangle`.
const FORWARD: &str = "ORLOP-FORWARD";
const INPUT: &str = "ORLOP-INPUT";
/// `orlop doctor` reads from this chain and from [`INPUT`] which packets the rest of the firewall must let pass.
const OWN_PORTS: &str = "ORLOP-OWN-PORTS";

/// The mark of a connection that the Service proxy masquerades.
const PROXY_MARK_BIT: u32 = 0x4000;
/// The ICMPv6 types of Neighbor Solicitation and Neighbor Advertisement.
const NEIGHBOR_DISCOVERY: [u8; 2] = [135, 136];

const fn jump(table: &'static str, chain: &'static str, target: &'static str) -> Jump {
    Jump::new(table, chain, target, Position::Last)
}

const COMMENT: &str = "orlop pod network";

/// Packets to any address of the host.
const TO_HOST: &[&str] = &["-m", "addrtype", "--dst-type", "LOCAL"];

const NEW: &[&str] = &["-m", "conntrack", "--ctstate", "NEW"];

static OWNER: Owner = Owner {
    canary: "ORLOP-CANARY",
    jumps: &[
        jump("nat", "POSTROUTING", MASQUERADE).comment(COMMENT),
        jump("nat", "PREROUTING", HOST_PORTS).matching(TO_HOST),
        jump("nat", "OUTPUT", HOST_PORTS).matching(TO_HOST),
        jump("filter", "FORWARD", FORWARD).comment(COMMENT),
        Jump::new("filter", "INPUT", INPUT, Position::First).comment(COMMENT),
        jump("filter", "INPUT", OWN_PORTS).comment(COMMENT),
        Jump::new("nat", "POSTROUTING", source_ports::OUTGOING, Position::First).comment(COMMENT),
        Jump::new("nat", "INPUT", source_ports::INCOMING, Position::First).comment(COMMENT),
        Jump::new("mangle", "FORWARD", FORWARD, Position::First).matching(NEW).comment(COMMENT),
    ],
    non_empty: &[("nat", MASQUERADE), ("filter", FORWARD), ("mangle", FORWARD)],
};

const TABLES: [&str; 3] = ["nat", "filter", "mangle"];

/// Returns a handle to this network's rules that assumes nothing about existing rules.
pub(crate) const fn owned(family: Family) -> OwnedRules {
    OwnedRules::new(&OWNER, family)
}

/// The inputs of the rules other than the pods.
pub(crate) struct Networks<'a> {
    pub(crate) bridge: &'a str,
    /// The VXLAN or WireGuard device, if any.
    pub(crate) tunnel: Option<&'a str>,
    pub(crate) mode: Mode,
    /// The address and port at which this node receives VXLAN packets, in that mode.
    pub(crate) vxlan: Option<SocketAddrV4>,
    /// The addresses of the other nodes, in the modes that have a route to each.
    pub(crate) nodes: &'a BTreeSet<Ipv4Addr>,
    /// The CIDRs of this node's pods.
    pub(crate) own: &'a [Ipv4Net],
    /// The networks that pods reach without masquerading.
    pub(crate) direct: &'a [Ipv4Net],
    /// The address at which the node serves DNS to itself and its pods.
    pub(crate) dns: Option<SocketAddrV4>,
    /// The interfaces on which DNS queries of pods arrive.
    pub(crate) dns_from: &'a str,
    /// The TCP ports on which the node serves its pods. `None` if another network plugin connects them.
    pub(crate) own_ports: Option<BTreeSet<u16>>,
}

impl Networks<'_> {
    /// Returns the interfaces that lead only to pods.
    fn interfaces(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.bridge).chain(self.tunnel)
    }
}

/// Renders our chains.
pub(crate) fn render<'a>(
    networks: &Networks<'_>,
    mapping: AddressMapping,
    leases: impl Iterator<Item = (Ipv4Addr, &'a Lease)>,
) -> String {
    let Networks { bridge, tunnel, mode, own, direct, dns, dns_from, .. } = networks;
    let is_v4 = mapping.family() == Family::V4;
    let (dns, spell) =
        (dns.filter(|_| is_v4), |range: &Ipv4Net| mapping.network(range.network(), range.prefix_len()));
    let mut masquerade = String::new();
    let mut ports = String::new();
    for (address, lease) in leases {
        if lease.host_ports.is_empty() {
            continue;
        }
        // A pod that reaches itself through a host port must get the response from the host's address.
        let pod = mapping.network(address, 32);
        let _ = writeln!(masquerade, "-A {MASQUERADE} -s {pod} -d {pod} -j MASQUERADE");
        for port in lease.host_ports.iter().filter(|port| is_v4 || port.address().is_none()) {
            let protocol = port.protocol.lower();
            let to = port.address().map_or_else(String::new, |ip| format!(" -d {ip}/32"));
            let _ = writeln!(
                ports,
                "-A {HOST_PORTS}{to} -p {protocol} -m {protocol} --dport {} -j DNAT --to-destination {}",
                port.host_port,
                SocketAddr::new(mapping.address(address), port.container_port)
            );
        }
    }
    let mut out = format!("*nat\n:{MASQUERADE} - [0:0]\n:{HOST_PORTS} - [0:0]\n");
    // Under another CNI plugin, the mark may have another meaning.
    let ingress = own
        .first()
        .filter(|_| dns_from == bridge)
        .map(|cidr| mapping.address(orlop_netfilter::ingress::source(cidr.network(), cidr.prefix_len())));
    if let Some(source) = ingress {
        let mark = orlop_netfilter::ingress::MARK;
        let _ = writeln!(
            out,
            "-A {MASQUERADE} ! -o {bridge} -p tcp -m mark --mark {mark:#x} -j SNAT --to-source {source}"
        );
    }
    out.push_str(&masquerade);
    if is_v4 {
        let _ = writeln!(out, "-A {MASQUERADE} -s 127.0.0.0/8 -o {bridge} -j MASQUERADE");
    } else {
        // Packets from `::1` cannot be forwarded. Refusing the connection lets clients fall back to 127.0.0.1.
        let _ = writeln!(out, "-A {HOST_PORTS} -d ::1 -j RETURN");
    }
    let multicast = if is_v4 { "224.0.0.0/4" } else { "ff00::/8" };
    for pods in own.iter().map(spell) {
        for to in own.iter().chain(*direct).map(spell) {
            let _ = writeln!(out, "-A {MASQUERADE} -s {pods} -d {to} -j RETURN");
        }
        let _ = writeln!(out, "-A {MASQUERADE} -s {pods} -d {multicast} -j RETURN");
        let _ = writeln!(out, "-A {MASQUERADE} -s {pods} ! -o {bridge} -j MASQUERADE --random-fully");
    }
    if let Some(tunnel) = tunnel {
        // A master relays the traffic of workers behind NAT, which keeps its source address.
        for pods in direct.iter().filter(|_| *mode == Mode::WireGuard).map(spell) {
            let _ = writeln!(out, "-A {MASQUERADE} -s {pods} -o {tunnel} -j RETURN");
        }
        // Replies to other sources, such as another address of the host, would bypass the tunnel, and many hosts drop
        // such packets.
        let _ = writeln!(out, "-A {MASQUERADE} -o {tunnel} -j MASQUERADE --random-fully");
    }
    out.push_str(&ports);
    if let Some(dns) = dns {
        // Service rules match first, so another DNS server behind the Service takes precedence.
        for protocol in ["udp", "tcp"] {
            let _ = writeln!(
                out,
                "-A {HOST_PORTS} -d {}/32 -p {protocol} -m {protocol} --dport 53 -j DNAT --to-destination {dns}",
                dns.ip()
            );
        }
    }
    out.push_str(&source_ports::nat(networks, mapping));
    let _ = writeln!(out, "COMMIT\n*filter\n:{FORWARD} - [0:0]\n:{INPUT} - [0:0]\n:{OWN_PORTS} - [0:0]");
    if let Some(vxlan) = networks.vxlan.filter(|_| is_v4) {
        out.push_str(&nodes::vxlan(networks, vxlan.port(), *vxlan.ip()));
    }
    if let Some(dns) = dns {
        // This applies regardless of what else the host accepts. The host's other servers listen on this address too.
        let rule = format!("-A {INPUT} -d {}/32", dns.ip());
        for protocol in ["udp", "tcp"] {
            let _ = writeln!(
                out,
                "{rule} -i {dns_from} -p {protocol} -m {protocol} --dport {} -j ACCEPT",
                dns.port()
            );
        }
        let _ = writeln!(out, "{rule} -i {dns_from} -j RETURN\n{rule} ! -i lo -j DROP");
    }
    out.push_str(&own_ports(networks, mapping));
    // The connections of the ingress start on this host, so these packets are forged.
    out.extend(ingress.map(|source| format!("-A {FORWARD} -s {source} -j DROP\n")));
    out.push_str(&forward(networks, mapping));
    let _ = writeln!(out, "COMMIT\n*mangle\n:{FORWARD} - [0:0]\n{}COMMIT", leaving(networks, mapping));
    out
}

/// Renders the rules that forward the traffic of pods and of published ports, ahead of a host firewall's default
/// verdict. That verdict applies to other hosts that connect to a pod's address or to a cluster IP.
fn forward(networks: &Networks<'_>, mapping: AddressMapping) -> String {
    let Networks { bridge, mode, direct, .. } = networks;
    let cluster = || direct.iter().map(|range| mapping.network(range.network(), range.prefix_len()));
    let mut rules = Vec::from_iter(networks.interfaces().map(|name| format!("-i {name} -j ACCEPT")));

    // With a tunnel, a pod's address on any other interface is forged.
    match mode {
        Mode::WireGuard => rules.extend(cluster().map(|pods| format!("-s {pods} -j DROP"))),
        Mode::Vxlan => rules.extend(cluster().map(|pods| format!("-s {pods} -j RETURN"))),
        Mode::HostGw | Mode::None => {}
    }

    let established = "-m conntrack --ctstate RELATED,ESTABLISHED";
    let translated = "-m conntrack --ctstate DNAT";
    rules.extend(networks.interfaces().map(|name| format!("-o {name} {established} -j ACCEPT")));
    rules.push(format!("{established} {translated} -j ACCEPT"));

    // Host ports, node ports, external IPs and load balancers.
    rules.push(format!("-m mark --mark {UNPUBLISHED_MARK:#x}/{UNPUBLISHED_MARK:#x} -j RETURN"));
    rules.extend(networks.interfaces().map(|name| format!("-o {name} {translated} -j ACCEPT")));
    // A Service may lead from outside to an endpoint on another node. In nftables mode, the proxy cannot accept that here.
    rules.push(format!("-m mark --mark {PROXY_MARK_BIT:#x}/{PROXY_MARK_BIT:#x} -j ACCEPT"));

    // Without a tunnel, other nodes and their pods arrive on the same interface as any host.
    let mut out = String::new();
    match mode {
        Mode::HostGw if mapping.family() == Family::V4 => {
            out = nodes::lookup(networks.nodes, "ACCEPT", "RETURN");
            rules.extend(cluster().map(|pods| format!("-s {pods} -o {bridge} -j ACCEPT")));
            rules.push(format!("-o {bridge} -j {}", nodes::NODES));
        }
        // The administrator's routes decide who reaches the pods.
        Mode::None => rules.push(format!("-o {bridge} -j ACCEPT")),
        Mode::HostGw | Mode::Vxlan | Mode::WireGuard => {}
    }

    out.extend(rules.iter().map(|rule| format!("-A {FORWARD} {rule}\n")));
    out
}

/// Renders the rules for new connections that leave the pod network. They are in the table `mangle`, so that no rule of
/// `filter` can accept a packet first.
fn leaving(networks: &Networks<'_>, mapping: AddressMapping) -> String {
    let mut out: String =
        networks.interfaces().map(|name| format!("-A {FORWARD} -o {name} -j RETURN\n")).collect();

    // Once masqueraded, these packets would pass for this node's own VXLAN packets.
    if let Some(vxlan) = networks.vxlan.filter(|_| mapping.family() == Family::V4) {
        let rule = format!("-A {FORWARD} -p udp -m udp --dport {}", vxlan.port());
        let _ = writeln!(out, "{rule} -i {} -j DROP", networks.bridge);
        let _ = writeln!(out, "{rule} -m mark --mark {PROXY_MARK_BIT:#x}/{PROXY_MARK_BIT:#x} -j DROP");
    }

    out + &source_ports::mangle(networks, mapping, FORWARD)
}

/// Renders the rules that admit pods to the node's own ports, ahead of a host firewall's default verdict.
///
/// A pod is recognized by its interface as well as its address, which any host on the link could forge. Without a
/// tunnel, the pods of other nodes are therefore not admitted.
fn own_ports(networks: &Networks<'_>, mapping: AddressMapping) -> String {
    let Some(ports) = &networks.own_ports else { return String::new() };
    let tunnel = networks.tunnel.map(|tunnel| (tunnel, networks.direct));

    let mut out = String::new();
    for (interface, ranges) in std::iter::once((networks.bridge, networks.own)).chain(tunnel) {
        let rule = format!("-A {OWN_PORTS} -i {interface}");

        // Replies to probes and to the ingress.
        let _ = writeln!(out, "{rule} -m conntrack --ctstate RELATED,ESTABLISHED --ctdir REPLY -j ACCEPT");
        for kind in NEIGHBOR_DISCOVERY.iter().filter(|_| mapping.family() == Family::V6) {
            let _ = writeln!(out, "{rule} -p icmpv6 --icmpv6-type {kind} -j ACCEPT");
        }

        for range in ranges {
            let pods = mapping.network(range.network(), range.prefix_len());
            out.extend(
                ports.iter().map(|port| format!("{rule} -s {pods} -p tcp -m tcp --dport {port} -j ACCEPT\n")),
            );
        }
    }
    out
}

/// Adds a pod's UDP host ports to `targets`, with `server` as their endpoint or with none.
pub(crate) fn add_udp_targets(targets: &mut UdpTargets, lease: &Lease, server: Option<Ipv4Addr>) {
    for port in lease.host_ports.iter().filter(|p| p.protocol == Protocol::Udp) {
        let servers: &mut BTreeSet<SocketAddr> = match port.address() {
            Some(ip) => targets.addresses.entry(SocketAddr::new(IpAddr::V4(ip), port.host_port)).or_default(),
            None => targets.local_ports.entry(port.host_port).or_default(),
        };
        servers.extend(server.map(|ip| SocketAddr::new(IpAddr::V4(ip), port.container_port)));
    }
}

/// Removes all chains and rules of this module.
pub(crate) async fn remove() -> Result<(), NetfilterError> {
    let ours = |_: &str, chain: &str| {
        [MASQUERADE, HOST_PORTS, FORWARD, INPUT, OWN_PORTS, nodes::VXLAN].contains(&chain)
            || [source_ports::OUTGOING, source_ports::INCOMING].contains(&chain)
            || chain.starts_with(nodes::NODES)
    };
    // The kernel may not support IPv6.
    let _ = owned(Family::V6).clean_up(&TABLES, ours).await;
    owned(Family::V4).clean_up(&TABLES, ours).await
}
