//! Combines the rules of all Services and computes the chains that differ from the applied ones.
//!
//! This module is pure. A change touches only the changed Services and their buckets in the shared chains.

use crate::dispatch::Dispatch;
use crate::model::{Protocol, ServiceKey};
use crate::render::Fragment;
use crate::rule::{self, Chains, Match, Rule, SHARED, Shared, Table, Target, jump};
use ipnet::IpNet;
use orlop_netfilter::UdpTargets;
use std::collections::BTreeMap;

/// The rules of all Services of one family.
#[derive(Clone, Debug)]
pub struct Ruleset {
    fragments: BTreeMap<ServiceKey, Fragment>,
    shared: BTreeMap<Shared, Dispatch>,
}

impl Default for Ruleset {
    fn default() -> Self {
        Self { fragments: BTreeMap::new(), shared: SHARED.map(|chain| (chain, Dispatch::new(chain))).into() }
    }
}

impl Ruleset {
    /// Returns whether no Service has rules.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fragments.is_empty()
    }

    /// Returns the UDP endpoints of all Services.
    #[must_use]
    pub fn udp(&self) -> UdpTargets {
        let mut all = UdpTargets::default();
        self.fragments.values().for_each(|fragment| all.extend(&fragment.udp));
        all
    }

    /// Returns the rules of one Service.
    #[must_use]
    pub fn get(&self, key: &ServiceKey) -> Option<&Fragment> {
        self.fragments.get(key)
    }

    /// Returns all chains. Packets to `ranges` that match no Service are rejected.
    pub fn full(&mut self, ranges: &[IpNet]) -> Chains {
        let own = self.fragments.values().flat_map(|fragment| &fragment.chains);
        let mut out = own.map(|(name, rules)| ((Table::Nat, name.clone()), Some(rules.clone()))).collect();
        for (chain, dispatch) in &mut self.shared {
            dispatch.last = last_rules(*chain, ranges);
            dispatch.take(true, &mut out);
        }
        out
    }

    /// Replaces the rules of some Services, with an empty fragment for a deleted one. Returns the changed chains.
    pub fn update(&mut self, changes: Vec<(ServiceKey, Fragment)>) -> Chains {
        let mut out = Chains::new();
        for (key, new) in changes {
            let mut old = self.fragments.remove(&key).unwrap_or_default();
            self.shared.values_mut().for_each(|dispatch| dispatch.set(&key, &old.shared, &new.shared));
            for (name, rules) in &new.chains {
                if old.chains.remove(name).as_ref() != Some(rules) {
                    out.insert((Table::Nat, name.clone()), Some(rules.clone()));
                }
            }
            for gone in old.chains.into_keys() {
                out.entry((Table::Nat, gone)).or_insert(None);
            }
            if new != Fragment::default() {
                self.fragments.insert(key, new);
            }
        }
        self.shared.values_mut().for_each(|dispatch| dispatch.take(false, &mut out));
        out
    }
}

fn last_rules(chain: Shared, ranges: &[IpNet]) -> Vec<Rule> {
    let refuse = |matches, protocol| Rule {
        comment: "no such Service".to_owned(),
        matches,
        target: Target::Reject(protocol),
    };
    let both = |range: &IpNet| {
        [
            refuse(vec![Match::Within(*range), Match::Protocol(Protocol::Tcp)], Protocol::Tcp),
            refuse(vec![Match::Within(*range)], Protocol::Udp),
        ]
    };
    match chain {
        rule::SERVICES => vec![Rule {
            comment: "node ports".to_owned(),
            matches: vec![Match::ToLocal],
            target: jump(rule::NODE_PORTS.1),
        }],
        rule::REFUSED => ranges.iter().flat_map(both).collect(),
        _ => Vec::new(),
    }
}
