//! The nftables backend: one table for each family, updated in one transaction.

use crate::model::{Family, Protocol};
use crate::rule::{Chains, Match, Rule, Table, Target, UNPUBLISHED};
use orlop_netfilter::{NetfilterError, new_mark, rules_generation, run};
use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

const TABLE: &str = "orlop-proxy";

/// The chains that do not depend on Services, with their hooks. They run before those of iptables.
const FIXED: [(&str, &str, &[&str]); 8] = [
    ("KUBE-MARK-MASQ", "", &["meta mark set meta mark | 0x4000"]),
    (UNPUBLISHED, "", &["meta mark set meta mark | 0x4800"]),
    ("nat-prerouting", "nat hook prerouting priority -110", &["jump KUBE-SERVICES"]),
    ("nat-output", "nat hook output priority -110", &["jump KUBE-SERVICES"]),
    (
        "nat-postrouting",
        "nat hook postrouting priority 90",
        &["meta mark & 0x4000 != 0 meta mark set meta mark & 0xffffb7ff masquerade fully-random"],
    ),
    ("filter-input", "filter hook input priority -10", &[FIREWALL, EXTERNAL]),
    (
        "filter-forward",
        "filter hook forward priority -10",
        &["ct state established accept", "ct state invalid drop", FIREWALL, REFUSED, EXTERNAL],
    ),
    ("filter-output", "filter hook output priority -10", &[FIREWALL, REFUSED]),
];
const FIREWALL: &str = "ct state new jump filter-KUBE-PROXY-FIREWALL";
const EXTERNAL: &str = "ct state new jump filter-KUBE-EXTERNAL-SERVICES";
const REFUSED: &str = "ct state new jump filter-KUBE-SERVICES";
/// Without this rule, `route_localnet` would let other hosts reach services on 127.0.0.1.
const LOCALNET: &str =
    "ip daddr 127.0.0.0/8 ip saddr != 127.0.0.0/8 ct state new,invalid,untracked ct status & dnat == 0 drop";

/// The state of one family's table.
pub(crate) struct Nftables {
    family: Family,
    /// The chains with session affinity. Each stores its clients in a set of the same name.
    sets: BTreeSet<String>,
    /// An empty chain whose name changes with each write, to detect that an older copy of the table was restored.
    mark: String,
    /// The nf_tables generation at which the table was last found intact.
    seen: Option<u32>,
}

async fn nft(text: &str) -> Result<String, NetfilterError> {
    run("nft", &["-f", "-"], Some(text)).await
}

impl Nftables {
    pub(crate) const fn new(family: Family) -> Self {
        Self { family, sets: BTreeSet::new(), mark: String::new(), seen: None }
    }

    const fn ip(&self) -> &'static str {
        match self.family {
            Family::V4 => "ip",
            Family::V6 => "ip6",
        }
    }

    /// Removes the table, if it exists.
    pub(crate) async fn clean_up(&self) -> Result<(), NetfilterError> {
        nft(&self.removal()).await.map(drop)
    }

    fn removal(&self) -> String {
        format!("add table {0} {TABLE}\ndelete table {0} {TABLE}\n", self.ip())
    }

    /// Writes these chains. With `whole`, they replace the entire table.
    pub(crate) async fn write(&mut self, chains: &Chains, whole: bool) -> Result<(), NetfilterError> {
        let mut text = if whole { self.removal() } else { String::new() };
        let _ = self.translate(&mut text, chains, whole);
        nft(&text).await.map(drop)
    }

    pub(crate) async fn intact(&mut self) -> Result<bool, NetfilterError> {
        let generation =
            tokio::task::spawn_blocking(rules_generation).await.ok().and_then(Result::ok).flatten();
        if generation.is_some() && generation == self.seen {
            return Ok(true);
        }
        // `flush table` keeps the chains, but empties the canary.
        for (chain, wanted) in [("canary", "return"), (self.mark.as_str(), "chain")] {
            match run("nft", &["list", "chain", self.ip(), TABLE, chain], None).await {
                Ok(listed) if listed.contains(wanted) => {}
                Ok(_) | Err(NetfilterError::Failed { .. }) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.seen = generation;
        Ok(true)
    }

    fn translate(&mut self, out: &mut String, chains: &Chains, whole: bool) -> fmt::Result {
        let (table, mut lines, mut removed) =
            (format!("{} {TABLE}", self.ip()), String::new(), String::new());
        if whole {
            self.sets.clear();
            writeln!(out, "add table {table}\nadd chain {table} canary\nadd rule {table} canary return")?;
            for (name, hook, rules) in FIXED {
                let hook = if hook.is_empty() { String::new() } else { format!("{{ type {hook}; }}") };
                writeln!(out, "add chain {table} {name} {hook}")?;
                rules.iter().try_for_each(|rule| writeln!(lines, "add rule {table} {name} {rule}"))?;
            }
            if self.family == Family::V4 {
                writeln!(lines, "add rule {table} filter-input {LOCALNET}")?;
            }
        } else {
            // Fails the transaction if a saved copy has replaced the table: its other chains are out of date.
            writeln!(out, "delete chain {table} {}", self.mark)?;
        }
        self.mark = format!("canary-{}", new_mark());
        writeln!(out, "add chain {table} {}", self.mark)?;
        for ((of, name), rules) in chains {
            let prefix = if *of == Table::Filter { "filter-" } else { "" };
            let chain = format!("{table} {prefix}{name}");
            writeln!(out, "add chain {chain}")?;
            if !whole {
                writeln!(out, "flush chain {chain}")?;
            }
            let remembers = rules
                .iter()
                .flatten()
                .flat_map(|rule| &rule.matches)
                .any(|m| matches!(m, Match::RecordAffinity(_)));
            if remembers && self.sets.insert(name.clone()) {
                writeln!(out, "add set {chain} {{ typeof {} saddr; flags dynamic,timeout; }}", self.ip())?;
            } else if !remembers && self.sets.remove(name) {
                writeln!(removed, "delete set {chain}")?;
            }
            for rule in rules.iter().flatten() {
                write!(lines, "add rule {chain}")?;
                self.line(&mut lines, prefix, name, rule)?;
            }
            if rules.is_none() {
                writeln!(removed, "delete chain {chain}")?;
            }
        }
        write!(out, "{lines}{removed}")
    }

    fn line(&self, out: &mut String, prefix: &str, chain: &str, rule: &Rule) -> fmt::Result {
        let (ip, family) = (self.ip(), self.family);
        for one in &rule.matches {
            match one {
                Match::To(address) => write!(out, " {ip} daddr {address}"),
                Match::Within(range) => write!(out, " {ip} daddr {range} fib daddr type != local"),
                Match::ToRange(range) => write!(out, " {ip} daddr {range}"),
                Match::ToLastByte(value, mask) => {
                    write!(
                        out,
                        " {ip} daddr & {} == {}",
                        family.with_last_byte(*mask),
                        family.with_last_byte(*value)
                    )
                }
                Match::ToLocal => write!(out, " fib daddr type local"),
                Match::Protocol(protocol) => write!(out, " meta l4proto {}", protocol.number()),
                Match::Ports(protocol, first, last) if first == last => {
                    write!(out, " {} dport {first}", protocol.lower())
                }
                Match::Ports(protocol, first, last) => {
                    write!(out, " {} dport {first}-{last}", protocol.lower())
                }
                Match::From(range) => write!(out, " {ip} saddr {range}"),
                Match::NotFrom(range) => write!(out, " {ip} saddr != {range}"),
                Match::FromLocal => write!(out, " fib saddr type local"),
                Match::OneIn(n) => write!(out, " numgen random mod {n} == 0"),
                Match::HasAffinity(by, _) => write!(out, " {ip} saddr @{by}"),
                // Use a separate rule, because a full set would abort the rule that forwards the packet.
                Match::RecordAffinity(seconds) => write!(
                    out,
                    " update @{chain} {{ {ip} saddr timeout {seconds}s }}\nadd rule {ip} {TABLE} {chain}"
                ),
            }?;
        }
        match &rule.target {
            Target::Jump(chain) => write!(out, " jump {prefix}{chain}"),
            Target::Dnat(to) => write!(out, " dnat to {to}"),
            Target::Accept => write!(out, " accept"),
            Target::Drop => write!(out, " drop"),
            Target::Reject(Protocol::Tcp) => write!(out, " reject with tcp reset"),
            Target::Reject(_) => write!(out, " reject"),
        }?;
        if rule.comment.is_empty() {
            writeln!(out)
        } else {
            writeln!(out, " comment \"{:.127}\"", rule.comment)
        }
    }
}
