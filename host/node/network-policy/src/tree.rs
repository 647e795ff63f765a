//! Chains that find an address among many.
//!
//! A chain with more than [`WIDTH`] addresses becomes one that leads to the parts of its network, and so on: the first chain to
//! networks of 16 bits, of which a cluster has few, and each further one by four bits. A change rewrites only the chains on one
//! way down. What they look like follows from the addresses alone, not from the order in which these came.
//!
//! A tree is at most five chains deep: a packet passes two of them, and nf_tables refuses a way of more than 15 chains.

use crate::ruleset::{Ruleset, chain_name};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

/// Most addresses of one chain.
const WIDTH: usize = 16;

/// Bits of the largest parts.
const FIRST_STEP: u8 = 16;

/// Bits by which any other part is smaller than its whole.
const STEP: u8 = 4;

/// Which address of a packet is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Source,
    Destination,
}

impl Side {
    /// As iptables spells it.
    pub(crate) const fn option(self) -> &'static str {
        match self {
            Self::Source => "-s",
            Self::Destination => "-d",
        }
    }
}

/// A network. The whole comes before its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Network {
    first: u32,
    bits: u8,
}

impl Network {
    const ALL: Self = Self { first: 0, bits: 0 };

    fn last(self) -> u32 {
        self.first | u32::MAX.checked_shr(self.bits.into()).unwrap_or(0)
    }

    /// The part that has `address`.
    fn part(self, address: u32) -> Self {
        let bits = FIRST_STEP.max(self.bits + STEP);
        Self { first: address & (u32::MAX << (32 - bits)), bits }
    }
}

/// Addresses, each with what becomes of its packets.
pub(crate) struct Tree {
    /// Of the first chain.
    name: Box<str>,
    side: Side,
    /// Ends of rules by address, with how often each was put there.
    entries: BTreeMap<u32, BTreeMap<Box<str>, usize>>,
    /// The chains that there are, and whether each leads to its parts.
    chains: BTreeMap<Network, bool>,
}

impl Tree {
    pub(crate) fn new(name: &str, side: Side, rules: &mut Ruleset) -> Self {
        rules.set(name, String::new());
        Self { name: name.into(), side, entries: BTreeMap::new(), chains: [(Network::ALL, false)].into() }
    }

    /// Lets packets with this address come to `end`, such as `-j DROP`.
    pub(crate) fn insert(&mut self, address: Ipv4Addr, end: &str, rules: &mut Ruleset) {
        let ends = self.entries.entry(address.to_bits()).or_default();
        let count = ends.entry(end.into()).or_insert(0);
        *count += 1;
        if *count == 1 {
            self.update(address.to_bits(), rules);
        }
    }

    /// Takes back one [`Self::insert`].
    pub(crate) fn remove(&mut self, address: Ipv4Addr, end: &str, rules: &mut Ruleset) {
        let Some(ends) = self.entries.get_mut(&address.to_bits()) else { return };
        let Some(count) = ends.get_mut(end) else { return };
        *count -= 1;
        if *count > 0 {
            return;
        }
        ends.remove(end);
        if ends.is_empty() {
            self.entries.remove(&address.to_bits());
        }
        self.update(address.to_bits(), rules);
    }

    /// Removes all chains.
    pub(crate) fn clear(self, rules: &mut Ruleset) {
        for network in self.chains.keys() {
            rules.remove(&self.chain(*network));
        }
    }

    fn chain(&self, network: Network) -> Box<str> {
        match network {
            Network::ALL => self.name.clone(),
            Network { first, bits } => chain_name(&format!("{} {first}/{bits}", self.name)),
        }
    }

    fn has(&self, network: Network) -> bool {
        self.entries.range(network.first..=network.last()).next().is_some()
    }

    /// The parts of a network that have an address.
    fn parts(&self, of: Network) -> Vec<Network> {
        let from = |first: u32| {
            self.entries.range(first..).next().filter(|(at, _)| **at <= of.last()).map(|(at, _)| of.part(*at))
        };
        std::iter::successors(from(of.first), |part| from(part.last().checked_add(1)?)).collect()
    }

    /// Writes the chains that an address concerns.
    fn update(&mut self, address: u32, rules: &mut Ruleset) {
        let mut here = Network::ALL;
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
            let part = here.part(address);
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

    /// Writes the chain of a network that had none, and all below.
    fn grow(&mut self, network: Network, rules: &mut Ruleset) {
        if self.write(network, rules) {
            self.parts(network).into_iter().for_each(|part| self.grow(part, rules));
        }
    }

    fn remove_parts(&mut self, of: Network, rules: &mut Ruleset) {
        let below = Network { bits: of.bits + 1, ..of }..=Network { first: of.last(), bits: 32 };
        let parts: Vec<Network> = self.chains.range(below).map(|(part, _)| *part).collect();
        for part in parts {
            self.chains.remove(&part);
            rules.remove(&self.chain(part));
        }
    }

    /// Writes one chain; whether it leads to parts.
    fn write(&mut self, network: Network, rules: &mut Ruleset) -> bool {
        let (chain, option) = (self.chain(network), self.side.option());
        let within = || self.entries.range(network.first..=network.last());
        let splits = within().take(WIDTH + 1).count() > WIDTH;
        let mut text = String::new();
        if splits {
            for part in self.parts(network) {
                let (within, next) = (rules.spelling.network(part.first.into(), part.bits), self.chain(part));
                let _ = writeln!(text, "-A {chain} {option} {within} -g {next}");
            }
        } else {
            for (address, ends) in within() {
                for end in ends.keys() {
                    let _ = writeln!(
                        text,
                        "-A {chain} {option} {} {end}",
                        rules.spelling.network((*address).into(), 32)
                    );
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

    fn filled(order: impl Iterator<Item = u32>) -> (Tree, Ruleset) {
        let mut rules = Ruleset::new(Default::default());
        let mut tree = Tree::new("T", Side::Source, &mut rules);
        order.for_each(|n| tree.insert(ip(n), "-j DROP", &mut rules));
        (tree, rules)
    }

    #[test]
    fn networks_have_a_first_and_a_last() {
        assert_eq!(Network::ALL.last(), u32::MAX);
        assert_eq!(Network { first: 0x0a00_0000, bits: 8 }.last(), 0x0aff_ffff);
        assert_eq!(Network { first: 5, bits: 32 }.last(), 5);
        assert_eq!(Network { first: 0x10, bits: 28 }.part(0x13), Network { first: 0x13, bits: 32 });
        assert_eq!(Network::ALL.part(u32::MAX), Network { first: 0xffff_0000, bits: 16 });
    }

    #[test]
    fn few_addresses_are_one_chain() {
        let (mut tree, mut rules) = filled(0..2);
        let text = rules.difference();
        assert!(text.contains("-A T -s 10.244.0.0/32 -j DROP\n-A T -s 10.244.0.1/32 -j DROP\n"), "{text}");
        tree.insert(ip(1), "-j DROP", &mut rules);
        tree.remove(ip(1), "-j DROP", &mut rules);
        assert_eq!(rules.difference(), "", "it was there twice");
        tree.remove(ip(1), "-j DROP", &mut rules);
        assert_eq!(rules.difference(), "*mangle\n:T - [0:0]\n-A T -s 10.244.0.0/32 -j DROP\nCOMMIT\n");
    }

    #[test]
    fn the_chains_follow_from_the_addresses() {
        let none = BTreeSet::new();
        let scattered = |count: u32| (0..count).map(|n| n.wrapping_mul(7919) % 65536);
        let (_, mut all) = filled(scattered(600));
        let expected = all.full(&none);
        let backwards: Vec<u32> = scattered(600).collect();
        assert_eq!(filled(backwards.into_iter().rev()).1.full(&none), expected);
        let (mut tree, mut rules) = filled(scattered(900));
        for n in scattered(900).skip(600) {
            tree.remove(ip(n), "-j DROP", &mut rules);
        }
        assert_eq!(rules.full(&none), expected, "chains of those that have gone have gone too");
        for n in scattered(600) {
            tree.remove(ip(n), "-j DROP", &mut rules);
        }
        assert_eq!(rules.full(&none), filled(0..0).1.full(&none));
    }

    #[test]
    fn a_change_among_many_is_small() {
        let (mut tree, mut rules) = filled(0..20_000);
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
