//! The known policies and pods, and the chains derived from them.
//!
//! Updates are incremental. A change to a remote pod touches only its entries in the peer sets that this node uses. A
//! change to a policy touches only this node's pods in that namespace.

mod ingress;

use crate::barrier::Current;
use crate::ingress::IngressHost;
use crate::model::{Labels, Pod, Policy};
use crate::peers::{PeerSet, Scope};
use crate::render::{Direction, isolate};
use crate::ruleset::{FROM, Ruleset, TO, chain_name};
use crate::tree::{Side, Tree};
use orlop_netfilter::{AddressMapping, Guarded};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;

/// Namespace and name.
pub(crate) type Key = (Box<str>, Box<str>);

/// With more namespaces than this, one watch covers the pods of all namespaces.
const MAX_NAMESPACES: usize = 16;

/// The maximum length of a rule's comment.
const MAX_COMMENT: usize = 255;

/// Which pods of the cluster the rules of this node need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Needed {
    All,
    Of(BTreeSet<Box<str>>),
}

/// The source of a local pod's address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Address {
    /// The address comes from the API, because the pod started before this process.
    #[default]
    FromApi,
    /// The address was reported when the sandbox was attached.
    FromSandbox {
        sandbox: Box<str>,
        address: Ipv4Addr,
    },
    Taken,
}

/// A pod of this node.
#[derive(Default)]
struct Local {
    /// `None` until the API reports the pod.
    pod: Option<Pod>,
    address: Address,
    /// The last revision that affected the pod.
    revision: u64,
    isolated: Vec<Isolated>,
}

/// A pod's rules for one direction.
struct Isolated {
    side: Side,
    address: Ipv4Addr,
    /// The tail of the rule that jumps to the pod's chain.
    end: String,
    chains: BTreeSet<Box<str>>,
    peers: BTreeSet<Box<str>>,
}

/// All known policies, namespaces and pods, and the resulting rules.
pub(crate) struct State {
    policies: BTreeMap<Box<str>, BTreeMap<Box<str>, Policy>>,
    namespaces: HashMap<Box<str>, Labels>,
    /// Pods of the cluster by namespace.
    pods: HashMap<Box<str>, HashMap<Box<str>, Pod>>,
    /// The keys of `pods`.
    by_address: HashMap<Ipv4Addr, Vec<Key>>,
    /// The namespaces of the Services that this node's ingress controller routes to.
    backend_namespaces: BTreeSet<Box<str>>,
    /// This node, once a rule has needed the nodes.
    own_host: Option<IngressHost>,
    local: BTreeMap<Key, Local>,
    /// Local pods whose chains must be rendered again.
    dirty: BTreeSet<Key>,
    peers: BTreeMap<Box<str>, PeerSet>,
    from: Tree,
    to: Tree,
    pub(crate) rules: Ruleset,
    /// Increases with each change.
    revision: u64,
    /// Whether all policies and the objects that they depend on are known.
    pub(crate) is_complete: bool,
}

impl State {
    /// Creates an empty state.
    pub(crate) fn new(mapping: AddressMapping) -> Self {
        let mut rules = Ruleset::new(mapping);
        Self {
            policies: BTreeMap::new(),
            namespaces: HashMap::new(),
            pods: HashMap::new(),
            by_address: HashMap::new(),
            backend_namespaces: BTreeSet::new(),
            own_host: None,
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

    /// Returns whether any policy exists.
    pub(crate) fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    /// Adds, updates or removes a policy. Returns whether the state changed.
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
            self.mark_dirty(concerned);
        }
        !is_same
    }

    fn mark_dirty(&mut self, pods: impl IntoIterator<Item = Key>) {
        self.revision += 1;
        for key in pods {
            if let Some(local) = self.local.get_mut(&key) {
                local.revision = self.revision;
                self.dirty.insert(key);
            }
        }
    }

    /// Adds, relabels or removes a namespace. Returns whether the state changed.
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

    /// Adds, updates or removes a pod of the cluster. Returns whether the state changed.
    pub(crate) fn set_pod(&mut self, (namespace, name): Key, pod: Option<Pod>) -> bool {
        let all = self.pods.entry(namespace.clone()).or_default();
        let old = match pod.clone() {
            Some(pod) => all.insert(name.clone(), pod),
            None => all.remove(&name),
        };
        if all.is_empty() {
            self.pods.remove(&namespace);
        }
        if old == pod {
            return false;
        }
        self.revision += 1;
        self.index((namespace.clone(), name), old.as_ref(), pod.as_ref());
        let labels = self.namespaces.get(&namespace);
        for set in self.peers.values_mut().filter(|set| set.peers.scope.has(&namespace, labels)) {
            // Insert before removing, so that unchanged entries never disappear temporarily.
            if let Some(pod) = &pod {
                set.insert(pod, &mut self.rules);
            }
            if let Some(old) = &old {
                set.remove(old, &mut self.rules);
            }
        }
        true
    }

    /// Forgets the pods of namespaces that are no longer watched.
    pub(crate) fn keep_pods(&mut self, needed: &Needed) {
        let Needed::Of(needed) = needed else { return };
        let strange = self.pods.iter().filter(|(namespace, _)| !needed.contains(*namespace));
        let names =
            strange.flat_map(|(namespace, pods)| pods.keys().map(|name| (namespace.clone(), name.clone())));
        for key in names.collect::<Vec<Key>>() {
            self.set_pod(key, None);
        }
    }

    /// Updates a local pod from the API. Returns whether the state changed.
    pub(crate) fn set_local(&mut self, key: Key, pod: Option<Pod>) -> bool {
        let local = self.local.entry(key.clone()).or_default();
        if local.pod == pod && pod.is_some() {
            return false;
        }
        local.pod = pod;
        self.mark_dirty([key]);
        true
    }

    /// Records the address of a local pod's sandbox.
    pub(crate) fn set_address(&mut self, key: Key, sandbox: &str, address: Ipv4Addr) {
        self.local.entry(key.clone()).or_default().address =
            Address::FromSandbox { sandbox: sandbox.into(), address };
        self.mark_dirty([key]);
    }

    /// Removes a sandbox's address. A newer pod with the same name keeps its own.
    pub(crate) fn clear_address(&mut self, key: Key, sandbox: &str) {
        let Some(local) = self.local.get_mut(&key) else { return };
        if matches!(&local.address, Address::FromSandbox { sandbox: own, .. } if **own == *sandbox) {
            local.address = Address::Taken;
            self.mark_dirty([key]);
        }
    }

    /// Returns whether a pod's policies are known, and enforced at the revision `applied`.
    pub(crate) fn is_enforced(&self, key: &Key, applied: u64) -> bool {
        if !self.policies.contains_key(&key.0) {
            return self.is_complete;
        }
        self.local.get(key).is_some_and(|local| local.pod.is_some() && local.revision <= applied)
    }

    /// Returns whether the watches have delivered what a master has reported for a local pod.
    pub(crate) fn reflects(&self, key: &Key, current: &Current) -> bool {
        let policies = self.policies.get(&key.0).into_iter().flatten();
        let labels = self.local.get(key).and_then(|local| local.pod.as_ref()).map(|pod| &pod.labels);
        policies.eq(&current.policies) && (current.labels.is_none() || current.labels.as_ref() == labels)
    }

    /// Returns the addresses of the isolated pods, as of the last [`Self::render_dirty`].
    pub(crate) fn guarded(&self) -> Guarded {
        let mut guarded = Guarded::default();
        for isolated in self.local.values().flat_map(|local| &local.isolated) {
            let addresses =
                if isolated.side == Side::Source { &mut guarded.sources } else { &mut guarded.destinations };
            addresses.insert(self.rules.mapping.address(isolated.address));
        }
        guarded
    }

    /// Returns which pods the rules and the ingress controller need.
    pub(crate) fn needed(&self) -> Needed {
        let backends = self.backend_namespaces.iter().filter(|name| self.policies.contains_key(*name));
        let mut all: BTreeSet<Box<str>> = backends.cloned().collect();
        for set in self.peers.values() {
            match &set.peers.scope {
                Scope::One(name) => {
                    all.insert(name.clone());
                }
                Scope::IngressIn { .. } => {
                    all.insert(crate::ingress::NAMESPACE.into());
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

    /// Renders the chains of all dirty pods.
    pub(crate) fn render_dirty(&mut self) {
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
            (Address::FromSandbox { address, .. }, _) => Some(*address),
            (Address::FromApi, Some(pod)) => pod.address,
            (Address::Taken, _) | (Address::FromApi, None) => None,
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
                let Some(all) = isolate(
                    &chain,
                    direction,
                    self.rules.mapping,
                    self.own_host,
                    (&key.0, pod, address),
                    rules.flatten(),
                ) else {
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
        if local.pod.is_none() && !matches!(local.address, Address::FromSandbox { .. }) {
            self.local.remove(key);
        } else {
            local.isolated = after;
        }
    }
}

#[cfg(test)]
mod tests;
