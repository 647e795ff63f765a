//! Renders chains as input for `iptables-restore --noflush`.

use crate::model::{Family, Protocol};
use crate::rule::{Chains, MASQUERADE, Match, Rule, Table, Target, UNPUBLISHED};
use std::fmt::{self, Write as _};

/// With this order, a Service that gets its first endpoint always has a rule.
pub(super) const TABLES: [(Table, &str); 2] = [(Table::Nat, "nat"), (Table::Filter, "filter")];

pub(super) const FIXED: [(&str, &str); 5] = [
    ("filter", "KUBE-FIREWALL"),
    ("filter", "KUBE-FORWARD"),
    ("nat", MASQUERADE),
    ("nat", UNPUBLISHED),
    ("nat", "KUBE-POSTROUTING"),
];

/// Returns the rules of the chains that do not depend on Services.
fn fixed(family: Family, table: &str, chain: &str) -> &'static str {
    match (table, chain) {
        // Drop external packets to 127.0.0.0/8, which `route_localnet` would otherwise admit (CVE-2020-8558).
        ("filter", "KUBE-FIREWALL") if family == Family::V4 => {
            "-A KUBE-FIREWALL -m comment --comment \"block incoming localnet connections\" -d 127.0.0.0/8 \
             ! -s 127.0.0.0/8 -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP\n"
        }
        ("filter", "KUBE-FORWARD") => {
            "-A KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP\n\
             -A KUBE-FORWARD -m comment --comment \"kubernetes forwarding rules\" -m mark --mark 0x4000/0x4800 -j ACCEPT\n\
             -A KUBE-FORWARD -m comment --comment \"kubernetes forwarding conntrack rule\" -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n"
        }
        ("nat", "KUBE-MARK-MASQ") => "-A KUBE-MARK-MASQ -j MARK --or-mark 0x4000\n",
        ("nat", UNPUBLISHED) => "-A ORLOP-MARK-UNPUBLISHED -j MARK --or-mark 0x4800\n",
        ("nat", "KUBE-POSTROUTING") => {
            "-A KUBE-POSTROUTING -m mark ! --mark 0x4000/0x4000 -j RETURN\n\
             -A KUBE-POSTROUTING -j MARK --set-xmark 0x0/0x4800\n\
             -A KUBE-POSTROUTING -m comment --comment \"kubernetes service traffic requiring SNAT\" -j MASQUERADE --random-fully\n"
        }
        _ => "",
    }
}

/// Renders the input that writes these chains. With `whole`, it includes the chains that do not depend on Services.
#[must_use]
pub fn iptables_text(family: Family, chains: &Chains, whole: bool) -> String {
    let mut out = String::new();
    for (table, called) in TABLES {
        let (mut declared, mut lines, mut removed) = (String::new(), String::new(), String::new());
        for (_, name) in FIXED.iter().filter(|(of, _)| whole && *of == called) {
            let _ = writeln!(declared, ":{name} - [0:0]");
            lines.push_str(fixed(family, called, name));
        }
        for ((_, name), rules) in chains.iter().filter(|((of, _), _)| *of == table) {
            // Declaring a chain flushes it, and only an empty chain can be deleted.
            let _ = writeln!(declared, ":{name} - [0:0]");
            let _ = match rules {
                Some(rules) => rules.iter().try_for_each(|rule| line(&mut lines, family, name, rule)),
                None => writeln!(removed, "-X {name}"),
            };
        }
        if !declared.is_empty() {
            let _ = writeln!(out, "*{called}\n{declared}{lines}{removed}COMMIT");
        }
    }
    out
}

fn line(out: &mut String, family: Family, chain: &str, rule: &Rule) -> fmt::Result {
    write!(out, "-A {chain}")?;
    if !rule.comment.is_empty() {
        write!(out, " -m comment --comment \"{:.255}\"", rule.comment)?;
    }
    for one in &rule.matches {
        match one {
            Match::To(ip) => write!(out, " -d {ip}"),
            Match::Within(range) => write!(out, " -d {range} -m addrtype ! --dst-type LOCAL"),
            Match::ToRange(range) => write!(out, " -d {range}"),
            Match::ToLastByte(value, mask) => {
                write!(out, " -d {}/{}", family.with_last_byte(*value), family.with_last_byte(*mask))
            }
            Match::ToLocal => write!(out, " -m addrtype --dst-type LOCAL"),
            Match::Protocol(protocol) => write!(out, " -p {}", protocol.lower()),
            Match::Ports(protocol, first, last) if first == last => {
                write!(out, " -p {0} -m {0} --dport {first}", protocol.lower())
            }
            Match::Ports(protocol, first, last) => {
                write!(out, " -p {0} -m {0} --dport {first}:{last}", protocol.lower())
            }
            Match::From(range) => write!(out, " -s {range}"),
            Match::NotFrom(range) => write!(out, " ! -s {range}"),
            Match::FromLocal => write!(out, " -m addrtype --src-type LOCAL"),
            Match::OneIn(n) => {
                write!(out, " -m statistic --mode random --probability {:.10}", 1.0 / *n as f64)
            }
            Match::HasAffinity(by, seconds) => {
                write!(out, " -m recent --name {by} --rcheck --seconds {seconds} --reap")
            }
            Match::RecordAffinity(_) => write!(out, " -m recent --name {chain} --set"),
        }?;
    }
    match &rule.target {
        Target::Jump(chain) => writeln!(out, " -j {chain}"),
        Target::Dnat(to) => writeln!(out, " -j DNAT --to-destination {to}"),
        Target::Accept => writeln!(out, " -j ACCEPT"),
        Target::Drop => writeln!(out, " -j DROP"),
        Target::Reject(Protocol::Tcp) => writeln!(out, " -j REJECT --reject-with tcp-reset"),
        Target::Reject(_) => writeln!(out, " -j REJECT"),
    }
}
