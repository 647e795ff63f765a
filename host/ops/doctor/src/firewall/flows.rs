//! The traffic that a node needs, as sample packets. Pure.
//!
//! The flows of pods follow from the rules that the node has written for them, so they have its interfaces, address
//! ranges, IP families and ports.

use super::chains::{Family, Field, Hook, Packet, Pattern, Rule, Table, Verdict, to_address};
use super::host::Firewall;
use super::peers::Peer;
use crate::notes::Run;
use orlop_apimachinery::node_network::WIREGUARD_PORT;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) const BRIDGE: &str = "orlop0";
const VXLAN_DEVICE: &str = "orlop-vxlan";
const VXLAN_PORT: u16 = 8473;
const DNS_PORT: u16 = 10053;
/// Stands for any port of a pod.
const POD_PORT: u16 = 8080;

/// The chains in which the pod network admits pods to the node's ports, and to its DNS server.
pub(super) const OWN_PORTS_CHAIN: &str = "ORLOP-OWN-PORTS";
const DNS_CHAIN: &str = "ORLOP-INPUT";

const NEW: &[&str] = &["new"];
/// A new connection to a Service.
const TRANSLATED: &[&str] = &["new", "dnat"];
const REPLY: &[&str] = &["established"];

#[derive(Clone, Debug)]
pub(super) struct Flow {
    pub(super) kind: Kind,
    pub(super) packet: Packet,
    pub(super) is_essential: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    PodToNode,
    /// Forwarded from an interface of the pod network.
    FromPod,
    /// The replies to a pod from outside the pod network.
    ReplyToPod,
    /// Forwarded from a node port, a host port or a load balancer to an interface of the pod network.
    Published,
    /// Forwarded to the bridge from another node, in a network without a tunnel.
    RoutedToPod,
    NodeToNode,
    /// Probes, and the requests of the ingress.
    NodeToPod,
    /// The outgoing packets of the tunnel to another node.
    ToTunnel,
    ClientToIngress,
}

/// Describes a node with the default ports.
pub(super) fn default_run(is_master: bool) -> Run {
    let ports =
        orlop_preflight::host::PORTS.iter().filter(|(_, flag)| is_master || *flag == "--kubelet-port");
    Run { ports: ports.map(|(port, flag)| ((*flag).to_owned(), *port)).collect(), ..Run::default() }
}

fn port(run: &Run, flag: &str) -> Option<u16> {
    run.ports.iter().find(|(name, _)| name == flag).map(|(_, port)| *port)
}

/// An interface on which the packets of pods arrive.
struct PodInterface {
    family: Family,
    name: String,
    /// The address of one of these pods.
    pod: Option<IpAddr>,
}

impl PodInterface {
    fn of_rule(table: &Table, rule: &Rule) -> Option<Self> {
        let Pattern::Name(name) = rule.required(Field::InInterface)? else { return None };
        // The first two addresses of a range belong to the node.
        let pod = first(rule, Field::Source).map(|network| to_address(network.saturating_add(2)));
        Some(Self { family: table.family?, name: name.clone(), pod })
    }

    fn packet(&self, hook: Hook, protocol: &'static str, port: u16) -> Packet {
        Packet {
            hook,
            family: self.family,
            in_interface: Some(self.name.clone()),
            out_interface: None,
            source: self.pod,
            destination: None,
            protocol,
            port,
            connection: NEW,
        }
    }

    /// The flow to a port of the node. Pods need the API and DNS, which they reach through a cluster IP.
    fn to_node(&self, run: &Run, protocol: &'static str, number: u16) -> Flow {
        let is_v4 = self.family == Family::V4;
        let is_essential = is_v4 && (number == DNS_PORT || Some(number) == port(run, "--listen"));

        let packet = Packet {
            destination: run.address.filter(|address| address.is_ipv4() == is_v4 && number != DNS_PORT),
            connection: if is_essential { TRANSLATED } else { NEW },
            ..self.packet(Hook::Input, protocol, number)
        };
        Flow { kind: Kind::PodToNode, packet, is_essential }
    }

    fn to_pods(&self) -> Flow {
        let packet = Packet {
            in_interface: None,
            out_interface: Some(self.name.clone()),
            source: None,
            destination: self.pod.filter(|_| self.name == BRIDGE),
            ..self.packet(Hook::Output, "tcp", POD_PORT)
        };
        Flow { kind: Kind::NodeToPod, packet, is_essential: true }
    }

    /// The flows to the pods of this node, and between them and the outside.
    fn forwarded(&self, firewall: &Firewall) -> Vec<Flow> {
        let flow = |kind, packet| Flow { kind, packet, is_essential: true };
        let request = self.packet(Hook::Forward, "tcp", 443);

        let to_pod =
            Packet { out_interface: Some(BRIDGE.to_owned()), destination: self.pod, ..request.clone() };
        let uplink = firewall.uplink(None);

        // An operator may close the published ports on purpose.
        let packet = Packet {
            in_interface: uplink.clone(),
            out_interface: Some(self.name.clone()),
            source: None,
            destination: self.pod,
            connection: TRANSLATED,
            ..self.packet(Hook::Forward, "tcp", POD_PORT)
        };
        let published = Flow { kind: Kind::Published, packet, is_essential: false };
        if self.name != BRIDGE {
            return vec![flow(Kind::FromPod, to_pod), published];
        }

        // The addresses are reserved for documentation.
        let outside = Some(match self.family {
            Family::V4 => Ipv4Addr::new(203, 0, 113, 1).into(),
            Family::V6 => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
        });
        let reply =
            Packet { in_interface: uplink.clone(), source: outside, connection: REPLY, ..to_pod.clone() };
        let to_outside = Packet { out_interface: uplink, destination: outside, ..request };
        let routed = Packet { connection: NEW, ..published.packet.clone() };

        let mut flows = vec![
            flow(Kind::FromPod, to_pod),
            flow(Kind::FromPod, to_outside),
            flow(Kind::ReplyToPod, reply),
            published,
        ];
        if self.family == Family::V4 && tunnel_port(firewall).is_none() {
            flows.push(flow(Kind::RoutedToPod, routed));
        }
        flows
    }
}

/// Returns the lowest port or address that a rule requires.
fn first(rule: &Rule, field: Field) -> Option<u128> {
    match rule.required(field)? {
        Pattern::Range(range) => Some(*range.start()),
        _ => None,
    }
}

/// A rule by which the node admits pods to one of its ports.
struct Admission {
    interface: PodInterface,
    destination: Option<IpAddr>,
    protocol: &'static str,
    port: u16,
}

fn admissions(firewall: &Firewall) -> impl Iterator<Item = Admission> {
    firewall.shared_tables().flat_map(|table| {
        let rules = [OWN_PORTS_CHAIN, DNS_CHAIN].into_iter().flat_map(|chain| table.rules(chain));
        rules.filter(|rule| rule.verdict == Verdict::Accept).filter_map(|rule| {
            let is_udp = matches!(rule.required(Field::Protocol)?, Pattern::Name(name) if name == "udp");
            Some(Admission {
                interface: PodInterface::of_rule(table, rule)?,
                destination: first(rule, Field::Destination).map(to_address),
                protocol: if is_udp { "udp" } else { "tcp" },
                port: first(rule, Field::Port)?.try_into().ok()?,
            })
        })
    })
}

/// The flows of the pods of a node that has written its rules. There are none with another CNI plugin.
pub(super) fn of_pods(firewall: &Firewall, run: &Run) -> Vec<Flow> {
    let mut flows = Vec::new();
    let mut interfaces: Vec<PodInterface> = Vec::new();

    for Admission { interface, destination, protocol, port } in admissions(firewall) {
        // The rules for DNS come last, and name no source.
        let known = interfaces.iter().find(|it| it.family == interface.family && it.name == interface.name);
        let mut flow = known.unwrap_or(&interface).to_node(run, protocol, port);
        flow.packet.destination = destination.or(flow.packet.destination);
        flows.push(flow);

        if known.is_none() {
            interfaces.push(interface);
        }
    }

    flows.extend(interfaces.iter().flat_map(|interface| interface.forwarded(firewall)));
    flows.extend(interfaces.iter().map(PodInterface::to_pods));
    flows
}

/// The flows of pods with the default network, before the node has written its rules.
pub(super) fn of_future_pods(firewall: &Firewall, run: &Run) -> Vec<Flow> {
    let interface = |name: &str| PodInterface { family: Family::V4, name: name.to_owned(), pod: None };
    let mut flows =
        Vec::from(["tcp", "udp"].map(|protocol| interface(BRIDGE).to_node(run, protocol, DNS_PORT)));

    for interface in [BRIDGE, VXLAN_DEVICE].map(interface) {
        let ports = ["--listen", "--kubelet-port"].into_iter().filter_map(|flag| port(run, flag));
        flows.extend(ports.map(|port| interface.to_node(run, "tcp", port)));
        flows.extend(interface.forwarded(firewall));
        flows.push(interface.to_pods());
    }
    flows
}

/// Returns the UDP port of the tunnel between nodes, if the network has one.
fn tunnel_port(firewall: &Firewall) -> Option<u16> {
    if !firewall.has_own_rules() {
        return Some(VXLAN_PORT);
    }

    let tunnel = admissions(firewall).map(|it| it.interface).find(|it| it.name != BRIDGE)?;
    Some(if tunnel.name == VXLAN_DEVICE { VXLAN_PORT } else { WIREGUARD_PORT })
}

/// The flows to the ports on which the ingress listens, from any client. An operator may close them on purpose.
pub(super) fn of_clients(firewall: &Firewall, run: &Run) -> Vec<Flow> {
    if run.is_behind_nat {
        return Vec::new();
    }

    // The node admits its pods to the ports of its flags, of DNS and of the ingress.
    let is_of_ingress = |port: &u16| *port != DNS_PORT && run.ports.iter().all(|(_, other)| other != port);
    let ports: BTreeSet<u16> = admissions(firewall).map(|it| it.port).filter(is_of_ingress).collect();

    let flow = |port| {
        let packet = Packet {
            hook: Hook::Input,
            family: Family::V4,
            in_interface: firewall.uplink(None),
            out_interface: None,
            source: None,
            destination: None,
            protocol: "tcp",
            port,
            connection: NEW,
        };
        Flow { kind: Kind::ClientToIngress, packet, is_essential: false }
    };
    ports.into_iter().map(flow).collect()
}

/// The flows from other nodes, and the tunnel to them.
pub(super) fn of_nodes(firewall: &Firewall, run: &Run, peers: &[Peer]) -> Vec<Flow> {
    if run.is_behind_nat {
        return Vec::new();
    }
    let tunnel = tunnel_port(firewall).map(|port| ("udp", port));

    let mut flows = Vec::new();
    for peer in peers {
        let flags: &[&str] =
            if peer.is_master { &["--listen", "--peer-port", "--kubelet-port"] } else { &["--listen"] };
        let ports = flags.iter().filter_map(|flag| Some(("tcp", port(run, flag)?)));

        for (protocol, port) in ports.chain(tunnel) {
            let packet = Packet {
                hook: Hook::Input,
                family: Family::V4,
                in_interface: firewall.uplink(peer.address),
                out_interface: None,
                source: peer.address,
                destination: run.address,
                protocol,
                port,
                connection: NEW,
            };
            flows.push(Flow { kind: Kind::NodeToNode, packet, is_essential: true });
        }

        if let Some((protocol, port)) = tunnel {
            let packet = Packet {
                hook: Hook::Output,
                family: Family::V4,
                in_interface: None,
                out_interface: firewall.uplink(peer.address),
                source: run.address,
                destination: peer.address,
                protocol,
                port,
                connection: NEW,
            };
            flows.push(Flow { kind: Kind::ToTunnel, packet, is_essential: true });
        }
    }
    flows
}
