//! Describes dropped flows, and writes the commands that admit them and nothing else. Pure.

use super::chains::{BaseChain, Table, Tool};
use super::flows::{BRIDGE, Flow, Kind};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the network of nodes whose addresses are unknown.
const NODE_CIDR: &str = "NODE_CIDR";
/// The maximum number of nodes that one finding has rules for.
const MAX_NODES: usize = 8;
/// The bit of the packet mark with which the proxy flags an outside connection to a cluster IP.
const UNPUBLISHED_MARK: &str = "0x800";
const FIREWALLD: &str = "inet firewalld";

/// What one rule admits.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Opening<'a> {
    PodPorts { interface: &'a str, protocol: &'a str },
    From { interface: &'a str },
    Replies,
    Published { interface: &'a str },
    ToBridge,
    NodePorts { source: String, protocol: &'a str },
    To { interface: &'a str },
    Tunnel,
    IngressPorts,
}

/// Groups flows by the rule that admits them, with its ports.
fn openings<'a>(flows: &[&'a Flow]) -> BTreeMap<Opening<'a>, BTreeSet<u16>> {
    let mut openings: BTreeMap<_, BTreeSet<u16>> = BTreeMap::new();
    let mut sources = BTreeSet::new();

    for Flow { kind, packet, .. } in flows {
        let interface = packet.in_interface.as_deref().unwrap_or_default();
        let out_interface = packet.out_interface.as_deref().unwrap_or_default();
        let protocol = packet.protocol;
        let opening = match kind {
            Kind::PodToNode => Opening::PodPorts { interface, protocol },
            Kind::FromPod => Opening::From { interface },
            Kind::ReplyToPod => Opening::Replies,
            Kind::Published => Opening::Published { interface: out_interface },
            Kind::RoutedToPod => Opening::ToBridge,
            Kind::NodeToPod => Opening::To { interface: out_interface },
            Kind::ToTunnel => Opening::Tunnel,
            Kind::ClientToIngress => Opening::IngressPorts,
            Kind::NodeToNode if sources.len() == MAX_NODES && !sources.contains(&packet.source) => continue,
            Kind::NodeToNode => {
                sources.insert(packet.source);
                let source = packet.source.map_or_else(|| NODE_CIDR.to_owned(), |it| it.to_string());
                Opening::NodePorts { source, protocol }
            }
        };
        openings.entry(opening).or_default().insert(packet.port);
    }
    openings
}

fn join(ports: &BTreeSet<u16>, separator: &str) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(separator)
}

/// Returns whether a rule can admit the flow. firewalld forwards published ports unless it is explicitly told not to.
pub(super) fn exists(table: &Table, flow: &Flow) -> bool {
    flow.kind != Kind::Published || !matches!(&table.tool, Tool::Nftables(name) if name == FIREWALLD)
}

pub(super) fn cause(table: &Table, base: &BaseChain, flows: &[&Flow]) -> String {
    let chain = match &table.tool {
        Tool::Iptables(program) => format!("the {program} chain {}", base.name),
        Tool::Nftables(table) => format!("the nftables chain {table} {}", base.name),
    };

    let ports = |kind| {
        let packets = flows.iter().filter(|flow| flow.kind == kind).map(|flow| &flow.packet);
        let ports: BTreeSet<_> = packets.map(|packet| (packet.port, packet.protocol)).collect();
        ports.iter().map(|(port, protocol)| format!("{port}/{protocol}")).collect::<Vec<_>>().join(", ")
    };
    let mut traffic = Vec::new();
    for (kind, route) in [
        (Kind::PodToNode, "pods to"),
        (Kind::NodeToNode, "other nodes to"),
        (Kind::ClientToIngress, "clients to the ingress on"),
        (Kind::ToTunnel, "this node to other nodes on"),
    ] {
        let ports = ports(kind);
        traffic.extend((!ports.is_empty()).then(|| format!("traffic from {route} {ports}")));
    }
    if flows.iter().any(|flow| flow.kind == Kind::NodeToPod) {
        traffic.push("traffic from this node to pods, which probes and the ingress need".to_owned());
    }
    if flows.iter().any(|flow| matches!(flow.kind, Kind::FromPod | Kind::ReplyToPod | Kind::RoutedToPod)) {
        traffic.push("the forwarded traffic of pods".to_owned());
    }
    if flows.iter().any(|flow| flow.kind == Kind::Published) {
        traffic.push("traffic from clients to node ports, host ports and load balancers".to_owned());
    }

    format!("{chain} of the host firewall drops {}", traffic.join(", and "))
}

pub(super) fn commands(table: &Table, base: &BaseChain, flows: &[&Flow]) -> String {
    let openings = openings(flows);
    let has_ufw =
        table.chains.contains_key("ufw-before-input") || table.chains.contains_key("ufw6-before-input");

    let mut commands = Vec::new();
    let is_saved = match &table.tool {
        Tool::Nftables(name) if name == FIREWALLD => {
            commands = firewalld(&openings);
            true
        }
        Tool::Nftables(name) => {
            for (opening, ports) in &openings {
                commands.push(format!(
                    "nft 'insert rule {name} {} {} accept'",
                    base.name,
                    nft(opening, ports)
                ));
            }
            false
        }
        Tool::Iptables(program) => {
            let mut is_saved = true;
            for (opening, ports) in &openings {
                let saved = ufw(opening, ports).filter(|_| has_ufw);
                is_saved &= saved.is_some();
                let unsaved = || format!("{program} -I {} {} -j ACCEPT", base.name, iptables(opening, ports));
                commands.push(saved.unwrap_or_else(unsaved));
            }
            is_saved
        }
    };

    let saving = if is_saved { "" } else { ", and add the same to the firewall's configuration" };
    format!("run `{}`{saving}", commands.join("; "))
}

fn nft(opening: &Opening<'_>, ports: &BTreeSet<u16>) -> String {
    let ports = join(ports, ", ");
    match opening {
        Opening::PodPorts { interface, protocol } => {
            format!("iifname \"{interface}\" {protocol} dport {{ {ports} }}")
        }
        Opening::From { interface } => format!("iifname \"{interface}\""),
        Opening::To { interface } => format!("oifname \"{interface}\""),
        Opening::Tunnel => format!("udp dport {{ {ports} }}"),
        Opening::IngressPorts => format!("tcp dport {{ {ports} }}"),
        Opening::Replies => format!("oifname \"{BRIDGE}\" ct state established,related"),
        Opening::Published { interface } => {
            format!("oifname \"{interface}\" ct status dnat meta mark & {UNPUBLISHED_MARK} == 0")
        }
        Opening::ToBridge => format!("oifname \"{BRIDGE}\""),
        Opening::NodePorts { source, protocol } => {
            format!("ip saddr {source} {protocol} dport {{ {ports} }}")
        }
    }
}

fn iptables(opening: &Opening<'_>, ports: &BTreeSet<u16>) -> String {
    let ports = format!("-m multiport --dports {}", join(ports, ","));
    match opening {
        Opening::PodPorts { interface, protocol } => format!("-i {interface} -p {protocol} {ports}"),
        Opening::From { interface } => format!("-i {interface}"),
        Opening::To { interface } => format!("-o {interface}"),
        Opening::Tunnel => format!("-p udp {ports}"),
        Opening::IngressPorts => format!("-p tcp {ports}"),
        Opening::Replies => format!("-o {BRIDGE} -m conntrack --ctstate RELATED,ESTABLISHED"),
        Opening::Published { interface } => {
            format!("-o {interface} -m conntrack --ctstate DNAT -m mark --mark 0/{UNPUBLISHED_MARK}")
        }
        Opening::ToBridge => format!("-o {BRIDGE}"),
        Opening::NodePorts { source, protocol } => format!("-s {source} -p {protocol} {ports}"),
    }
}

/// Returns `None` for a rule that depends on the connection's state, which the command `ufw` cannot express.
fn ufw(opening: &Opening<'_>, ports: &BTreeSet<u16>) -> Option<String> {
    let ports = join(ports, ",");
    Some(match opening {
        Opening::Replies | Opening::Published { .. } => return None,
        Opening::PodPorts { interface, protocol } => {
            format!("ufw prepend allow in on {interface} to any port {ports} proto {protocol}")
        }
        Opening::From { interface } => format!("ufw route prepend allow in on {interface}"),
        Opening::To { interface } => format!("ufw prepend allow out on {interface}"),
        Opening::Tunnel => format!("ufw prepend allow out to any port {ports} proto udp"),
        Opening::IngressPorts => format!("ufw prepend allow in to any port {ports} proto tcp"),
        Opening::ToBridge => format!("ufw route prepend allow out on {BRIDGE}"),
        Opening::NodePorts { source, protocol } => {
            format!("ufw prepend allow from {source} to any port {ports} proto {protocol}")
        }
    })
}

/// The pods' interfaces get a zone of their own, because the zone `trusted` would open every port of the host to them.
fn firewalld(openings: &BTreeMap<Opening<'_>, BTreeSet<u16>>) -> Vec<String> {
    let mut zone = BTreeSet::new();
    let mut default_zone = Vec::new();
    let mut forwards = false;
    let mut from_host = BTreeSet::new();

    for (opening, ports) in openings {
        match opening {
            Opening::PodPorts { interface, protocol } => {
                zone.insert(format!("--add-interface={interface}"));
                zone.extend(ports.iter().map(|port| format!("--add-port={port}/{protocol}")));
            }
            Opening::From { interface } => {
                zone.insert(format!("--add-interface={interface}"));
                forwards = true;
            }
            Opening::To { interface } => {
                zone.insert(format!("--add-interface={interface}"));
                from_host.insert(("orlop-probes", "orlop", "--set-target=ACCEPT".to_owned()));
            }
            Opening::Tunnel => {
                from_host.extend(
                    ports.iter().map(|port| ("orlop-tunnel", "ANY", format!("--add-port={port}/udp"))),
                );
            }
            Opening::IngressPorts => {
                default_zone.extend(ports.iter().map(|port| format!("--add-port={port}/tcp")))
            }
            // firewalld accepts the replies of what it has let pass.
            Opening::Replies | Opening::Published { .. } | Opening::ToBridge => {}
            Opening::NodePorts { source, protocol } => default_zone.extend(ports.iter().map(|port| {
                let rule = format!("source address={source} port port={port} protocol={protocol}");
                format!("--add-rich-rule='rule family=ipv4 {rule} accept'")
            })),
        }
    }

    let mut changes = Vec::new();
    if !zone.is_empty() {
        changes.push("--new-zone=orlop".to_owned());
        changes.extend(zone.iter().map(|setting| format!("--zone=orlop {setting}")));
    }
    if forwards {
        let settings = ["--add-ingress-zone=orlop", "--add-egress-zone=ANY", "--set-target=ACCEPT"];
        changes.push("--new-policy=orlop-pods".to_owned());
        changes.extend(settings.map(|setting| format!("--policy=orlop-pods {setting}")));
    }
    for (policy, to, rule) in from_host {
        let egress = format!("--add-egress-zone={to}");
        let settings = ["--add-ingress-zone=HOST", &egress, "--set-priority=-100", &rule];
        changes.push(format!("--new-policy={policy}"));
        changes.extend(settings.map(|setting| format!("--policy={policy} {setting}")));
    }
    if !default_zone.is_empty() {
        changes.push(default_zone.join(" "));
    }

    let permanent = changes.iter().map(|change| format!("firewall-cmd --permanent {change}"));
    permanent.chain(["firewall-cmd --reload".to_owned()]).collect()
}
