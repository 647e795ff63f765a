//! Renders the rules that keep pods from connecting to anything but pods from a port below 1024. Pure.
//!
//! Servers such as NFS trust such a port, because only root can bind it on a host. Any process in a pod can bind it,
//! and masquerading would choose another port below 1024. So these connections get a higher port.

use super::{Networks, PROXY_MARK_BIT};
use crate::Mode;
use ipnet::Ipv4Net;
use orlop_netfilter::AddressMapping;
use std::fmt::Write as _;

/// The chain for connections that leave the node.
pub(super) const OUTGOING: &str = "ORLOP-SOURCE-PORTS";
/// The chain for connections to the node itself.
pub(super) const INCOMING: &str = "ORLOP-SOURCE-PORTS-IN";

const RESERVED: [&str; 2] = ["-p tcp -m tcp --sport 0:1023", "-p udp -m udp --sport 0:1023"];
const KEEP_ADDRESS: &str = "SNAT --to-source :1024-65535";
const MASQUERADE: &str = "MASQUERADE --to-ports 1024-65535 --random-fully";

fn for_reserved(out: &mut String, chain: &str, matches: &str, target: &str) {
    for ports in RESERVED {
        let _ = writeln!(out, "-A {chain} {matches} {ports} -j {target}");
    }
}

fn spell(ranges: &[Ipv4Net], mapping: AddressMapping) -> Vec<String> {
    ranges.iter().map(|range| mapping.network(range.network(), range.prefix_len())).collect()
}

/// Returns the ranges that contain only pods. Those of other nodes get here through a node port.
fn pod_ranges(networks: &Networks<'_>, mapping: AddressMapping) -> Vec<String> {
    let others = if networks.mode == Mode::None { &[] } else { networks.direct };
    spell(&Ipv4Net::aggregate(&[networks.own, others].concat()), mapping)
}

/// Renders both chains of the table `nat`.
pub(super) fn nat(networks: &Networks<'_>, mapping: AddressMapping) -> String {
    let pods = pod_ranges(networks, mapping);
    let mut out = format!(":{OUTGOING} - [0:0]\n:{INCOMING} - [0:0]\n");

    for interface in networks.interfaces() {
        let _ = writeln!(out, "-A {OUTGOING} -o {interface} -j RETURN");
        for_reserved(&mut out, INCOMING, &format!("-i {interface}"), KEEP_ADDRESS);
    }

    for cluster in spell(networks.direct, mapping) {
        match networks.mode {
            // Hosts may have addresses in the cluster CIDR, and cannot be told from the pods of other nodes.
            Mode::None => {
                for own in &pods {
                    for_reserved(&mut out, OUTGOING, &format!("-s {own} -d {cluster}"), KEEP_ADDRESS);
                }
            }
            Mode::HostGw => {
                let _ = writeln!(out, "-A {OUTGOING} -d {cluster} -j RETURN");
                for_reserved(&mut out, INCOMING, &format!("-s {cluster}"), KEEP_ADDRESS);
            }
            Mode::Vxlan | Mode::WireGuard => {}
        }
    }

    for range in &pods {
        for_reserved(&mut out, OUTGOING, &format!("-s {range}"), MASQUERADE);
    }
    out
}

/// Renders the end of a `chain` of the table `mangle`, which sees new connections that do not go to the pod network.
pub(super) fn mangle(networks: &Networks<'_>, mapping: AddressMapping, chain: &str) -> String {
    let mut out = String::new();

    // A Service can lead to an outside server. Without its mark, the proxy leaves the masquerading to `OUTGOING`.
    let unmark = format!("MARK --set-xmark 0x0/{PROXY_MARK_BIT:#x}");
    for range in pod_ranges(networks, mapping) {
        for_reserved(&mut out, chain, &format!("-s {range}"), &unmark);
    }

    // A forged source address would not be translated.
    for own in spell(networks.own, mapping) {
        let _ = writeln!(out, "-A {chain} -s {own} -j RETURN");
    }
    for_reserved(&mut out, chain, &format!("-i {}", networks.bridge), "DROP");
    out
}
