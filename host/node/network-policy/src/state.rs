//! What is known of policies and pods, and the chains that follow from it.
//!
//! A change costs what it concerns: a pod elsewhere its entries among the peers that this node asks for, a policy the pods of
//! this node in its namespace.

use crate::model::{Labels, Pod, Policy};
use crate::peers::{PeerSet, Scope};
use crate::render::{Direction, isolate};
use crate::ruleset::{FROM, Ruleset, TO, chain_name};
use crate::tree::{Side, Tree};
use orlop_netfilter::Spelling;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;

/// Namespace and name.
pub(crate) type Key = (Box<str>, Box<str>);

/// Beyond so many namespaces the pods of all are watched at once.
const MAX_NAMESPACES: usize = 16;

/// Longest comment of a rule.
const MAX_COMMENT: usize = 255;

/// Which pods of the cluster the rules of this node need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Needed {
    All,
    Of(BTreeSet<Box<str>>),
}

/// The address that a pod of this node has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Address {
    /// The one that the API says: the pod ran before this process.
    #[default]
    Told,
    /// Its sandbox got one.
    Given {
        sandbox: Box<str>,
        address: Ipv4Addr,
    },
    Taken,
}

/// A pod of this node.
#[derive(Default)]
struct Local {
    /// `None` before the API tells of it.
    pod: Option<Pod>,
    address: Address,
    /// The revision that last concerned it.
    revision: u64,
    isolated: Vec<Isolated>,
}

/// What a pod has in the rules for one direction.
struct Isolated {
    side: Side,
    address: Ipv4Addr,
    /// The end of the rule that leads to its chain.
    end: String,
    chains: BTreeSet<Box<str>>,
    peers: BTreeSet<Box<str>>,
}

/// All of it.
pub(crate) struct State {
    policies: BTreeMap<Box<str>, BTreeMap<Box<str>, Policy>>,
    namespaces: HashMap<Box<str>, Labels>,
    /// Pods of the cluster by namespace.
    pods: HashMap<Box<str>, HashMap<Box<str>, Pod>>,
    local: BTreeMap<Key, Local>,
    /// Pods of this node whose chains are to be rendered anew.
    dirty: BTreeSet<Key>,
    peers: BTreeMap<Box<str>, PeerSet>,
    from: Tree,
    to: Tree,
    pub(crate) rules: Ruleset,
    /// Grows with each change.
    revision: u64,
    /// Whether all policies, and all that they need, have been heard of.
    pub(crate) is_complete: bool,
}

impl State {
    /// Nothing is known.
    pub(crate) fn new(spelling: Spelling) -> Self {
        let mut rules = Ruleset::new(spelling);
        Self {
            policies: BTreeMap::new(),
            namespaces: HashMap::new(),
            pods: HashMap::new(),
            local: BTreeMap::new(),
            dirty: BTreeSet::new(),
            peers: BTreeMap::new(),
            from: Tree::new(FROM, Side::Source, &mut rules),
            to: Tree::new(TO, Side::Destination, &mut rules),
            rules,
            revision: 0,
            is_complete: false,
        }
    }

    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether there is any policy.
    pub(crate) fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    /// A policy is new, changed or gone. Whether that makes a difference.
    pub(crate) fn set_policy(&mut self, (namespace, name): Key, policy: Option<Policy>) -> bool {
        let all = self.policies.entry(namespace.clone()).or_default();
        let is_same = all.get(&name) == policy.as_ref();
        match policy {
            Some(policy) => all.insert(name, policy),
            None => all.remove(&name),
        };
        if all.is_empty() {
            self.policies.remove(&namespace);
        }
        if !is_same {
            let here = (namespace.clone(), Box::from(""))..;
            let concerned = self.local.range(here).map(|(key, _)| key).take_while(|key| key.0 == namespace);
            let concerned: Vec<Key> = concerned.cloned().collect();
            self.concern(concerned);
        }
        !is_same
    }

    fn concern(&mut self, pods: impl IntoIterator<Item = Key>) {
        self.revision += 1;
        for key in pods {
            if let Some(local) = self.local.get_mut(&key) {
                local.revision = self.revision;
                self.dirty.insert(key);
            }
        }
    }

    /// A namespace is new, has other labels, or is gone. Whether that makes a difference.
    pub(crate) fn set_namespace(&mut self, name: &str, labels: Option<Labels>) -> bool {
        let old = match labels.clone() {
            Some(labels) => self.namespaces.insert(name.into(), labels),
            None => self.namespaces.remove(name),
        };
        if old == labels {
            return false;
        }
        self.revision += 1;
        let none = HashMap::new();
        let pods = self.pods.get(name).unwrap_or(&none);
        for set in self.peers.values_mut() {
            let (before, after) =
                (set.peers.scope.has(name, old.as_ref()), set.peers.scope.has(name, labels.as_ref()));
            match (before, after) {
                (false, true) => pods.values().for_each(|pod| set.insert(pod, &mut self.rules)),
                (true, false) => pods.values().for_each(|pod| set.remove(pod, &mut self.rules)),
                _ => {}
            }
        }
        true
    }

    /// A pod of the cluster is new, changed or gone. Whether that makes a difference.
    pub(crate) fn set_pod(&mut self, (namespace, name): Key, pod: Option<Pod>) -> bool {
        let all = self.pods.entry(namespace.clone()).or_default();
        let old = match pod.clone() {
            Some(pod) => all.insert(name, pod),
            None => all.remove(&name),
        };
        if all.is_empty() {
            self.pods.remove(&namespace);
        }
        if old == pod {
            return false;
        }
        self.revision += 1;
        let labels = self.namespaces.get(&namespace);
        for set in self.peers.values_mut().filter(|set| set.peers.scope.has(&namespace, labels)) {
            // In this order nothing that stays is removed in between.
            if let Some(pod) = &pod {
                set.insert(pod, &mut self.rules);
            }
            if let Some(old) = &old {
                set.remove(old, &mut self.rules);
            }
        }
        true
    }

    /// Forgets the pods of namespaces that nobody watches any more.
    pub(crate) fn keep_pods(&mut self, needed: &Needed) {
        let Needed::Of(needed) = needed else { return };
        let strange = self.pods.iter().filter(|(namespace, _)| !needed.contains(*namespace));
        let names =
            strange.flat_map(|(namespace, pods)| pods.keys().map(|name| (namespace.clone(), name.clone())));
        for key in names.collect::<Vec<Key>>() {
            self.set_pod(key, None);
        }
    }

    /// The API tells of a pod of this node. Whether that makes a difference.
    pub(crate) fn set_local(&mut self, key: Key, pod: Option<Pod>) -> bool {
        let local = self.local.entry(key.clone()).or_default();
        if local.pod == pod && pod.is_some() {
            return false;
        }
        local.pod = pod;
        self.concern([key]);
        true
    }

    /// The sandbox of a pod of this node got an address.
    pub(crate) fn give_address(&mut self, key: Key, sandbox: &str, address: Ipv4Addr) {
        self.local.entry(key.clone()).or_default().address =
            Address::Given { sandbox: sandbox.into(), address };
        self.concern([key]);
    }

    /// A sandbox lost its address. Another pod of the same name may have come after its pod, and keeps its own.
    pub(crate) fn take_address(&mut self, key: Key, sandbox: &str) {
        let Some(local) = self.local.get_mut(&key) else { return };
        if matches!(&local.address, Address::Given { sandbox: own, .. } if **own == *sandbox) {
            local.address = Address::Taken;
            self.concern([key]);
        }
    }

    /// Whether the policies of a pod hold when the rules of `applied` do. `None` where too little is known.
    pub(crate) fn holds(&self, key: &Key, applied: u64) -> Option<bool> {
        if !self.policies.contains_key(&key.0) {
            return self.is_complete.then_some(true);
        }
        self.local.get(key).filter(|local| local.pod.is_some()).map(|local| local.revision <= applied)
    }

    /// Which pods the rules need.
    pub(crate) fn needed(&self) -> Needed {
        let mut all = BTreeSet::new();
        for set in self.peers.values() {
            match &set.peers.scope {
                Scope::One(name) => {
                    all.insert(name.clone());
                }
                scope @ Scope::Matching(_) => {
                    let matching =
                        self.namespaces.iter().filter(|(name, labels)| scope.has(name, Some(labels)));
                    all.extend(matching.map(|(name, _)| name.clone()));
                }
            }
        }
        if all.len() > MAX_NAMESPACES { Needed::All } else { Needed::Of(all) }
    }

    /// Brings the rules up to date.
    pub(crate) fn settle(&mut self) {
        let dirty = std::mem::take(&mut self.dirty);
        if dirty.is_empty() {
            return;
        }
        for key in dirty {
            self.render(&key);
        }
        let used: BTreeSet<&Box<str>> =
            self.local.values().flat_map(|local| &local.isolated).flat_map(|one| &one.peers).collect();
        let unused: Vec<Box<str>> = self.peers.keys().filter(|name| !used.contains(name)).cloned().collect();
        for name in unused {
            if let Some(set) = self.peers.remove(&name) {
                set.clear(&mut self.rules);
            }
        }
    }

    fn render(&mut self, key: &Key) {
        let Some(local) = self.local.get_mut(key) else { return };
        let before = std::mem::take(&mut local.isolated);
        let address = match (&local.address, &local.pod) {
            (Address::Given { address, .. }, _) => Some(*address),
            (Address::Told, Some(pod)) => pod.address,
            (Address::Taken, _) | (Address::Told, None) => None,
        };
        let mut after = Vec::new();
        if let (Some(pod), Some(address)) = (&local.pod, address) {
            let policies = self.policies.get(&key.0).into_iter().flat_map(BTreeMap::values);
            let own: Vec<&Policy> = policies.filter(|policy| policy.pods.matches(&pod.labels)).collect();
            for direction in [Direction::Egress, Direction::Ingress] {
                let rules = own.iter().filter_map(|policy| match direction {
                    Direction::Egress => policy.egress.as_ref(),
                    Direction::Ingress => policy.ingress.as_ref(),
                });
                if rules.clone().next().is_none() {
                    continue;
                }
                let chain = chain_name(&format!("{direction:?} of {}/{}", key.0, key.1));
                let Some(all) =
                    isolate(&chain, direction, self.rules.spelling, (&key.0, pod, address), rules.flatten())
                else {
                    continue;
                };
                let comment = format!("{}/{}", key.0, key.1);
                let end = if comment.len() > MAX_COMMENT {
                    format!("-g {chain}")
                } else {
                    format!("-m comment --comment \"{comment}\" -g {chain}")
                };
                let (chains, peers) =
                    (all.chains.keys().cloned().collect(), all.peers.keys().cloned().collect());
                after.push(Isolated { side: direction.own(), address, end, chains, peers });
                all.chains.into_iter().for_each(|(name, rules)| self.rules.set(&name, rules));
                for (name, peers) in all.peers {
                    self.peers.entry(name).or_insert_with(|| {
                        let mut set = PeerSet::new(peers, &mut self.rules);
                        for (namespace, pods) in &self.pods {
                            if set.peers.scope.has(namespace, self.namespaces.get(namespace)) {
                                pods.values().for_each(|pod| set.insert(pod, &mut self.rules));
                            }
                        }
                        set
                    });
                }
            }
        }
        for one in &after {
            let tree = if one.side == Side::Source { &mut self.from } else { &mut self.to };
            tree.insert(one.address, &one.end, &mut self.rules);
        }
        for one in &before {
            let tree = if one.side == Side::Source { &mut self.from } else { &mut self.to };
            tree.remove(one.address, &one.end, &mut self.rules);
        }
        let kept: BTreeSet<&Box<str>> = after.iter().flat_map(|one| &one.chains).collect();
        for name in before.iter().flat_map(|one| &one.chains).filter(|name| !kept.contains(name)) {
            self.rules.remove(name);
        }
        if local.pod.is_none() && !matches!(local.address, Address::Given { .. }) {
            self.local.remove(key);
        } else {
            local.isolated = after;
        }
    }
}

#[cfg(test)]
mod tests;
