//! A dispatch chain that all Services share. When it grows long, it is split into a tree of 16 × 16 buckets by the last
//! byte of the address or by the port, so a packet traverses few rules and a change rewrites few.

use crate::chains::short_hash;
use crate::model::{Protocol, ServiceKey};
use crate::rule::{Chains, Match, Rule, Shared, Target};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The maximum number of Services in a chain that is not split.
const MAX_FLAT_SERVICES: usize = 32;
/// Each bucket covers 16 ports, starting here. The first and last buckets also take the ports outside the range.
const FIRST_PORT: u16 = 30_000;

/// A bucket: the protocol if it is selected by port, or `None` if by address, and its number.
type Bucket = (Option<Protocol>, u8);

fn bucket_of(rule: &Rule) -> Bucket {
    match rule.matches.first() {
        Some(Match::To(IpAddr::V4(ip))) => (None, ip.octets()[3]),
        Some(Match::To(IpAddr::V6(ip))) => (None, ip.octets()[15]),
        Some(Match::Ports(protocol, port, _)) => {
            (Some(*protocol), u8::try_from(port.saturating_sub(FIRST_PORT) / 16).unwrap_or(u8::MAX))
        }
        _ => (None, 0),
    }
}

/// Matches the packets of all buckets whose numbers are equal under `mask`.
fn packets((protocol, number): Bucket, mask: u8) -> Match {
    let Some(protocol) = protocol else { return Match::ToLastByte(number & mask, mask) };
    let first = match number & mask {
        0 => 0,
        n => FIRST_PORT + u16::from(n) * 16,
    };
    let last = match number | !mask {
        u8::MAX => u16::MAX,
        n => FIRST_PORT + u16::from(n) * 16 + 15,
    };
    Match::Ports(protocol, first, last)
}

/// The rules of one shared chain, grouped into buckets.
#[derive(Clone, Debug)]
pub(crate) struct Dispatch {
    chain: Shared,
    parts: BTreeMap<Bucket, BTreeMap<ServiceKey, Vec<Rule>>>,
    /// The rules that follow those of the Services.
    pub(crate) last: Vec<Rule>,
    /// The chains as of the last call of `take`, without the rules of the leaves.
    taken: BTreeMap<String, Vec<Rule>>,
    touched: BTreeSet<Bucket>,
}

impl Dispatch {
    pub(crate) const fn new(chain: Shared) -> Self {
        Self {
            chain,
            parts: BTreeMap::new(),
            last: Vec::new(),
            taken: BTreeMap::new(),
            touched: BTreeSet::new(),
        }
    }

    /// Replaces a Service's rules in this chain.
    pub(crate) fn set(&mut self, key: &ServiceKey, old: &[(Shared, Rule)], new: &[(Shared, Rule)]) {
        let chain = self.chain;
        let [old, new] =
            [old, new].map(|all| all.iter().filter(move |(of, _)| *of == chain).map(|(_, rule)| rule));
        if old.clone().eq(new.clone()) {
            return;
        }
        self.touched.extend(old.clone().chain(new.clone()).map(bucket_of));
        for rule in old {
            self.parts.entry(bucket_of(rule)).or_default().remove(key);
        }
        for rule in new {
            self.parts.entry(bucket_of(rule)).or_default().entry(key.clone()).or_default().push(rule.clone());
        }
    }

    /// Adds the chains that changed since the last call to `out`, or all chains if `all` is set.
    pub(crate) fn take(&mut self, all: bool, out: &mut Chains) {
        let touched = std::mem::take(&mut self.touched);
        if !all && touched.is_empty() {
            return;
        }
        self.parts.retain(|_, services| !services.is_empty());
        let (table, top) = self.chain;
        let (is_flat, stem) =
            (self.parts.values().map(BTreeMap::len).sum::<usize>() <= MAX_FLAT_SERVICES, short_hash(top));
        let name = |(protocol, number): Bucket, mask: u8| {
            format!(
                "KUBE-PART-{stem:.4}-{}-{:02x}-{mask:x}",
                protocol.map_or("ip", Protocol::lower),
                number & mask
            )
        };
        let down = |part, mask| Rule {
            comment: String::new(),
            matches: vec![packets(part, mask)],
            target: Target::Jump(name(part, mask)),
        };
        let (mut root, mut chains) = (Vec::new(), BTreeMap::<String, Vec<Rule>>::new());
        for (&part, services) in &self.parts {
            let rules = services.values().flatten().cloned();
            if is_flat {
                root.extend(rules);
                continue;
            }
            let branch = chains.entry(name(part, 0xf0)).or_default();
            if branch.is_empty() {
                root.push(down(part, 0xf0));
            }
            branch.push(down(part, 0xff));
            let leaf = name(part, 0xff);
            if all || touched.contains(&part) || !self.taken.contains_key(&leaf) {
                out.insert((table, leaf.clone()), Some(rules.collect()));
            }
            chains.insert(leaf, Vec::new());
        }
        root.extend(self.last.iter().cloned());
        chains.insert(top.to_owned(), root);
        for (name, rules) in chains.iter().filter(|(name, rules)| all || self.taken.get(*name) != Some(rules))
        {
            out.entry((table, name.clone())).or_insert_with(|| Some(rules.clone()));
        }
        out.extend(
            self.taken
                .keys()
                .filter(|name| !chains.contains_key(*name))
                .map(|gone| ((table, gone.clone()), None)),
        );
        self.taken = chains;
    }
}
