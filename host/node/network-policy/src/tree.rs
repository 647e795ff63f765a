//! A tree of chains that looks up one address among many.
//!
//! A chain with more than [`WIDTH`] addresses is split into chains for its subnets, recursively. The root splits into
//! /16 networks, of which a cluster has few, and each further level adds four bits. A change rewrites only the chains
//! on one path. The shape depends only on the addresses, not on their insertion order.
//!
//! A tree is at most five chains deep, because a packet traverses two trees and nf_tables rejects paths of more than 15
//! chains.

use crate::ruleset::{Ruleset, chain_name};
use ipnet::Ipv4Net;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::ops::Bound::{Excluded, Included};

/// The maximum number of addresses in one chain.
const WIDTH: usize = 16;

/// The prefix length of the root's children.
const FIRST_STEP: u8 = 16;

/// The number of prefix bits that each further level adds.
const STEP: u8 = 4;

/// Which address of a packet is matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Source,
    Destination,
}

impl Side {
    /// Returns the iptables option.
    pub(crate) const fn option(self) -> &'static str {
        match self {
            Self::Source => "-s",
            Self::Destination => "-d",
        }
    }
}

/// The root of the tree. `Ipv4Net` sorts a network before its subnets, which range queries here rely on.
const ALL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 0);

/// Returns the child of `network` in the tree that contains `address`.
fn child(network: Ipv4Net, address: Ipv4Addr) -> Ipv4Net {
    Ipv4Net::new_assert(address, FIRST_STEP.max(network.prefix_len() + STEP)).trunc()
}

/// A set of addresses, each with the actions for its packets.
pub(crate) struct Tree {
    /// The name of the root chain.
    name: Box<str>,
    side: Side,
    /// The rule tails of each address, with reference counts.
    entries: BTreeMap<Ipv4Addr, BTreeMap<Box<str>, usize>>,
    /// The existing chains, and whether each is split into subnets.
    chains: BTreeMap<Ipv4Net, bool>,
}

impl Tree {
    pub(crate) fn new(name: &str, side: Side, rules: &mut Ruleset) -> Self {
        rules.set(name, String::new());
        Self { name: name.into(), side, entries: BTreeMap::new(), chains: [(ALL, false)].into() }
    }

    /// Adds a rule for this address with the tail `end`, such as `-j DROP`.
    pub(crate) fn insert(&mut self, address: Ipv4Addr, end: &str, rules: &mut Ruleset) {
        let ends = self.entries.entry(address).or_default();
        let count = ends.entry(end.into()).or_insert(0);
        *count += 1;
        if *count == 1 {
            self.update(address, rules);
        }
    }

    /// Undoes one [`Self::insert`].
    pub(crate) fn remove(&mut self, address: Ipv4Addr, end: &str, rules: &mut Ruleset) {
        let Some(ends) = self.entries.get_mut(&address) else { return };
        let Some(count) = ends.get_mut(end) else { return };
        *count -= 1;
        if *count > 0 {
            return;
        }
        ends.remove(end);
        if ends.is_empty() {
            self.entries.remove(&address);
        }
        self.update(address, rules);
    }

    /// Removes all chains.
    pub(crate) fn clear(self, rules: &mut Ruleset) {
        for network in self.chains.keys() {
            rules.remove(&self.chain(*network));
        }
    }

    fn chain(&self, network: Ipv4Net) -> Box<str> {
        if network == ALL {
            return self.name.clone();
        }
        chain_name(&format!("{} {}/{}", self.name, network.network().to_bits(), network.prefix_len()))
    }

    fn has(&self, network: Ipv4Net) -> bool {
        self.entries.range(network.network()..=network.broadcast()).next().is_some()
    }

    /// Returns the children of a network that contain an address.
    fn parts(&self, of: Ipv4Net) -> Vec<Ipv4Net> {
        let from = |first: Ipv4Addr| {
            self.entries
                .range(first..)
                .next()
                .filter(|(at, _)| of.contains(*at))
                .map(|(at, _)| child(of, *at))
        };
        std::iter::successors(from(of.network()), |part| {
            from(part.broadcast().to_bits().checked_add(1)?.into())
        })
        .collect()
    }

    /// Rewrites the chains on the path to an address.
    fn update(&mut self, address: Ipv4Addr, rules: &mut Ruleset) {
        let mut here = ALL;
        loop {
            let before = self.chains.get(&here).copied();
            if !self.write(here, rules) {
                if before == Some(true) {
                    self.remove_parts(here, rules);
                }
                return;
            }
            if before != Some(true) {
                self.parts(here).into_iter().for_each(|part| self.grow(part, rules));
                return;
            }
            let part = child(here, address);
            if !self.has(part) {
                self.remove_parts(part, rules);
                if self.chains.remove(&part).is_some() {
                    rules.remove(&self.chain(part));
                }
                return;
            }
            here = part;
        }
    }

    /// Writes the chain of a new subtree and all chains below it.
    fn grow(&mut self, network: Ipv4Net, rules: &mut Ruleset) {
        if self.write(network, rules) {
            self.parts(network).into_iter().for_each(|part| self.grow(part, rules));
        }
    }

    fn remove_parts(&mut self, of: Ipv4Net, rules: &mut Ruleset) {
        let below = (Excluded(of), Included(Ipv4Net::from(of.broadcast())));
        let parts: Vec<Ipv4Net> = self.chains.range(below).map(|(part, _)| *part).collect();
        for part in parts {
            self.chains.remove(&part);
            rules.remove(&self.chain(part));
        }
    }

    /// Writes one chain. Returns whether it is split into subnets.
    fn write(&mut self, network: Ipv4Net, rules: &mut Ruleset) -> bool {
        let (chain, option) = (self.chain(network), self.side.option());
        let within = || self.entries.range(network.network()..=network.broadcast());
        let splits = within().take(WIDTH + 1).count() > WIDTH;
        let mut text = String::new();
        if splits {
            for part in self.parts(network) {
                let (within, next) =
                    (rules.mapping.network(part.network(), part.prefix_len()), self.chain(part));
                let _ = writeln!(text, "-A {chain} {option} {within} -g {next}");
            }
        } else {
            for (address, ends) in within() {
                for end in ends.keys() {
                    let _ =
                        writeln!(text, "-A {chain} {option} {} {end}", rules.mapping.network(*address, 32));
                }
            }
        }
        rules.set(&chain, text);
        self.chains.insert(network, splits);
        splits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn ip(n: u32) -> Ipv4Addr {
        Ipv4Addr::from(u32::from_be_bytes([10, 244, 0, 0]) + n)
    }

    fn non_empty(order: impl Iterator<Item = u32>) -> (Tree, Ruleset) {
        let mut rules = Ruleset::new(Default::default());
        let mut tree = Tree::new("T", Side::Source, &mut rules);
        order.for_each(|n| tree.insert(ip(n), "-j DROP", &mut rules));
        (tree, rules)
    }

    #[test]
    fn networks_have_bounds_children_and_an_order() {
        let network = |text: &str| text.parse::<Ipv4Net>().unwrap();
        assert_eq!(ALL.broadcast(), Ipv4Addr::BROADCAST);
        assert_eq!(network("10.0.0.0/8").broadcast().to_bits(), 0x0aff_ffff);
        assert_eq!(network("0.0.0.5/32").broadcast().to_bits(), 5);
        assert_eq!(child(network("0.0.0.16/28"), 0x13.into()), network("0.0.0.19/32"));
        assert_eq!(child(ALL, Ipv4Addr::BROADCAST), network("255.255.0.0/16"));
        assert!(["10.0.0.0/16", "10.0.0.0/20", "10.0.16.0/20", "10.1.0.0/16"].map(network).is_sorted());
    }

    #[test]
    fn few_addresses_are_one_chain() {
        let (mut tree, mut rules) = non_empty(0..2);
        let text = rules.difference();
        assert!(text.contains("-A T -s 10.244.0.0/32 -j DROP\n-A T -s 10.244.0.1/32 -j DROP\n"), "{text}");
        tree.insert(ip(1), "-j DROP", &mut rules);
        tree.remove(ip(1), "-j DROP", &mut rules);
        assert_eq!(rules.difference(), "", "it was there twice");
        tree.remove(ip(1), "-j DROP", &mut rules);
        assert_eq!(rules.difference(), "*mangle\n:T - [0:0]\n-A T -s 10.244.0.0/32 -j DROP\nCOMMIT\n");
    }

    #[test]
    fn the_chains_depend_only_on_the_addresses() {
        let none = BTreeSet::new();
        let scattered = |count: u32| (0..count).map(|n| n.wrapping_mul(7919) % 65536);
        let (_, mut all) = non_empty(scattered(600));
        let expected = all.full(&none);
        let backwards: Vec<u32> = scattered(600).collect();
        assert_eq!(non_empty(backwards.into_iter().rev()).1.full(&none), expected);
        let (mut tree, mut rules) = non_empty(scattered(900));
        for n in scattered(900).skip(600) {
            tree.remove(ip(n), "-j DROP", &mut rules);
        }
        assert_eq!(rules.full(&none), expected, "the chains of removed addresses are deleted");
        for n in scattered(600) {
            tree.remove(ip(n), "-j DROP", &mut rules);
        }
        assert_eq!(rules.full(&none), non_empty(0..0).1.full(&none));
    }

    #[test]
    fn one_change_rewrites_few_rules_of_a_large_tree() {
        let (mut tree, mut rules) = non_empty(0..20_000);
        rules.difference();
        tree.remove(ip(777), "-j DROP", &mut rules);
        let lines = rules.difference().lines().count();
        assert!(lines < 40, "{lines} lines");
        let whole = rules.full(&BTreeSet::new());
        let longest = whole.lines().filter_map(|line| line.strip_prefix("-A ")?.split(' ').next());
        let mut counts = BTreeMap::new();
        longest.for_each(|chain| *counts.entry(chain).or_insert(0) += 1);
        assert!(counts.values().all(|count| *count <= WIDTH), "no chain is longer than its width");
    }
}
