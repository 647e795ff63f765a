//! Renders the rules that recognize the cluster's other nodes by their source address. Pure.

use super::{INPUT, Networks};
use ipnet::Ipv4Net;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

/// `orlop doctor` skips this chain, because it is no part of the host's firewall.
pub(super) const VXLAN: &str = "ORLOP-VXLAN";
/// The chain that looks up the source address, and the prefix of its buckets.
pub(super) const NODES: &str = "ORLOP-NODES";

/// A longer list is split into 16 buckets, by the next four bits from the end of the address.
const MAX_FLAT: usize = 32;
const MAX_BITS: u32 = 8;

/// Renders the chains that drop all VXLAN packets except those from another node to this node's address.
pub(super) fn vxlan(networks: &Networks<'_>, port: u16, own_address: Ipv4Addr) -> String {
    let mut out = format!(":{VXLAN} - [0:0]\n");
    out.push_str(&lookup(networks.nodes, "RETURN", "DROP"));
    let _ = writeln!(out, "-A {INPUT} -p udp -m udp --dport {port} -j {VXLAN}");

    // A pod with raw sockets can send from any address.
    for interface in networks.interfaces() {
        let _ = writeln!(out, "-A {VXLAN} -i {interface} -j DROP");
    }
    let _ = writeln!(out, "-A {VXLAN} ! -d {own_address}/32 -j DROP\n-A {VXLAN} -g {NODES}");
    out
}

/// Renders [`NODES`], which gives a packet from one of `nodes` the target `found`, and any other the target `otherwise`.
pub(super) fn lookup(nodes: &BTreeSet<Ipv4Addr>, found: &str, otherwise: &str) -> String {
    let mut out = String::new();
    bucket(&mut out, NODES, &Vec::from_iter(nodes.iter().copied()), 0, [found, otherwise]);
    out
}

/// Renders the chain for addresses whose last `bits` are equal. It is declared before any rule refers to it.
fn bucket(out: &mut String, chain: &str, nodes: &[Ipv4Addr], bits: u32, targets: [&str; 2]) {
    let [found, otherwise] = targets;
    let _ = writeln!(out, ":{chain} - [0:0]");

    if nodes.len() <= MAX_FLAT || bits == MAX_BITS {
        for node in nodes {
            let _ = writeln!(out, "-A {chain} -s {} -j {found}", Ipv4Net::from(*node));
        }
    } else {
        let mask = Ipv4Addr::from_bits((1 << (bits + 4)) - 1);
        let mut buckets: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>> = BTreeMap::new();
        for node in nodes {
            buckets.entry(node & mask).or_default().push(*node);
        }

        for (suffix, nodes) in buckets {
            let name = format!("{chain}-{:x}", suffix.to_bits() >> bits);
            bucket(out, &name, &nodes, bits + 4, targets);
            let _ = writeln!(out, "-A {chain} -s {suffix}/{mask} -g {name}");
        }
    }
    let _ = writeln!(out, "-A {chain} -j {otherwise}");
}
