//! A group of pods with equal constraints, and their counts.

use crate::pod_topology_spread::constraint::{Spec, Wanted};
use crate::pod_topology_spread::counts::Counts;
use crate::pod_topology_spread::matchers::Matchers;
use orlop_sdk::scheduler::node_selector::RequiredNodeAffinity;
use orlop_sdk::scheduler::{
    Mirror, NO_DOMAIN, Node, Reason, Topology, each_bit, narrow, pack, set_bit, test_bit, tolerates,
};
use orlop_sdk::serde_json::Value;

/// With this topology key, scoring counts pods per node, whether or not the node is eligible.
const HOSTNAME: &str = "kubernetes.io/hostname";

/// The cluster state that groups read.
#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub(crate) mirror: &'a Mirror,
    pub(crate) topology: &'a Topology,
    pub(crate) matchers: &'a Matchers,
}

/// One constraint and its counts.
#[derive(Debug)]
pub(crate) struct Constraint {
    pub(crate) spec: Spec,
    pub(crate) key: usize,
    pub(crate) matcher: Option<usize>,
    /// Whether the constraint is scored per node, without domain counts.
    pub(crate) per_node: bool,
    /// The nodes whose pods are counted.
    eligible: Vec<u64>,
    pub(crate) counts: Counts,
    /// The highest count at which a domain satisfies the constraint, as of the last result.
    limit: i32,
    /// The domains whose counts have changed since then, with their previous counts.
    moved: Vec<(u32, i32)>,
}

impl Constraint {
    fn limit(&self) -> i32 {
        self.limit_at(self.counts.least(self.spec.min_domains))
    }

    fn limit_at(&self, least: i32) -> i32 {
        self.spec.max_skew.saturating_add(least).saturating_sub(i32::from(self.spec.self_match))
    }

    fn shift(&mut self, domain: u32, by: i32) {
        self.moved.push((domain, self.counts.of(domain)));
        self.counts.add(domain, by);
    }

    /// Whether the result may have changed for nodes whose pods did not change.
    fn settle(&mut self, topology: &Topology) -> bool {
        let (before, after) = (self.limit, self.limit());
        let shared = |domain: u32| topology.nodes(self.key, domain) > 1;
        let flipped = self
            .moved
            .iter()
            .any(|(domain, was)| (*was > before) != (self.counts.of(*domain) > after) && shared(*domain));
        let moved = self.counts.any_between(before.min(after), before.max(after));
        self.limit = after;
        self.moved.clear();
        flipped || moved
    }
}

/// A group's hard or soft constraints.
#[derive(Debug, Default)]
pub(crate) struct Constraints {
    pub(crate) all: Vec<Constraint>,
    /// Whether a node that lacks any constraint's label is excluded from all of them.
    pub(crate) strict: bool,
}

/// Pods with equal constraints.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) hard: Constraints,
    pub(crate) soft: Constraints,
    pub(crate) classes: Vec<u32>,
    required: RequiredNodeAffinity,
    tolerations: Value,
    /// Whether nodes, labels or taints have changed since the last result.
    nodes_changed: bool,
}

impl Group {
    pub(crate) fn new(
        wanted: Wanted,
        at: usize,
        mirror: &Mirror,
        topology: &mut Topology,
        matchers: &mut Matchers,
    ) -> Self {
        let mut constraints = |specs: Vec<Spec>, soft: bool| {
            let constraint = |spec: Spec| Constraint {
                key: topology.track(mirror, &spec.topology_key),
                matcher: matchers.acquire(mirror, &wanted.namespace, &spec.selector, at),
                per_node: soft && spec.topology_key == HOSTNAME,
                spec,
                eligible: Vec::new(),
                counts: Counts::default(),
                limit: 0,
                moved: Vec::new(),
            };
            specs.into_iter().map(constraint).collect::<Vec<_>>()
        };
        let (hard, soft) = (constraints(wanted.hard, false), constraints(wanted.soft, true));
        let mut group = Self {
            hard: Constraints { all: hard, strict: true },
            soft: Constraints { all: soft, strict: !wanted.lenient },
            classes: Vec::new(),
            required: wanted.required,
            tolerations: wanted.tolerations,
            nodes_changed: false,
        };
        group.count(ClusterView { mirror, topology, matchers });
        group
    }

    /// Recomputes all counts.
    pub(crate) fn count(&mut self, view: ClusterView<'_>) {
        let Self { hard, soft, required, tolerations, .. } = self;
        let slots = view.mirror.slots();
        let asked = hard.all.iter().chain(&soft.all).any(|c| c.spec.honours_affinity);
        let affine = (asked && !required.is_everything())
            .then(|| pack(slots, |slot| required.matches(view.mirror, slot)));
        for constraints in [hard, soft] {
            let keys: Vec<usize> = constraints.all.iter().map(|c| c.key).collect();
            let strict = constraints.strict;
            for constraint in &mut constraints.all {
                let domains = view.topology.by_slot(constraint.key);
                let mut eligible = affine
                    .clone()
                    .filter(|_| constraint.spec.honours_affinity)
                    .unwrap_or_else(|| pack(slots, |_| true));
                for key in if strict { &keys[..] } else { std::slice::from_ref(&constraint.key) } {
                    keep_with_domain(&mut eligible, view.topology.by_slot(*key));
                }
                if constraint.spec.honours_taints {
                    eligible = pack(slots, |slot| {
                        test_bit(&eligible, slot)
                            && tolerated(&constraint.spec, tolerations, view.mirror, slot)
                    });
                }

                let pods = view.matchers.pods(constraint.matcher);
                constraint.counts.clear(view.topology.domains(constraint.key));
                each_bit(&eligible, |slot| {
                    let domain = domains.get(slot).copied().unwrap_or(NO_DOMAIN);
                    constraint.counts.load(domain, pods.get(slot).copied().unwrap_or(0));
                });
                constraint.eligible = eligible;
                constraint.counts.index();
                constraint.limit = constraint.limit();
                constraint.moved.clear();
            }
        }
        self.nodes_changed = false;
    }

    /// Removes a node from the counts, before its labels, taints or pods change.
    pub(crate) fn retract(&mut self, view: ClusterView<'_>, slot: usize) {
        self.nodes_changed = true;
        for constraint in self.hard.all.iter_mut().chain(&mut self.soft.all) {
            if test_bit(&constraint.eligible, slot)
                && let Some(domain) = view.topology.domain(constraint.key, slot)
            {
                let pods = view.matchers.pods(constraint.matcher).get(slot).copied().unwrap_or(0);
                constraint.counts.leave(domain, pods);
                set_bit(&mut constraint.eligible, slot, false);
            }
        }
    }

    /// Adds a node back to the counts with its current state.
    pub(crate) fn admit(&mut self, view: ClusterView<'_>, slot: usize) {
        let Self { hard, soft, required, tolerations, .. } = self;
        for constraints in [hard, soft] {
            let keys: Vec<usize> = constraints.all.iter().map(|c| c.key).collect();
            if constraints.strict && !has_all(&keys, view.topology, slot) {
                continue;
            }
            for constraint in &mut constraints.all {
                let Some(domain) = view.topology.domain(constraint.key, slot) else { continue };
                if included(&constraint.spec, required, tolerations, view.mirror, slot) {
                    constraint.eligible.resize(view.mirror.slots().div_ceil(64), 0);
                    set_bit(&mut constraint.eligible, slot, true);
                    let pods = view.matchers.pods(constraint.matcher).get(slot).copied().unwrap_or(0);
                    constraint.counts.enter(domain, pods);
                }
            }
        }
    }

    /// Records that pods selected by a matcher were added to or removed from a node.
    pub(crate) fn shift(&mut self, topology: &Topology, matcher: usize, slot: usize, by: i32) {
        for constraint in self.hard.all.iter_mut().chain(&mut self.soft.all) {
            if constraint.matcher == Some(matcher)
                && !constraint.per_node
                && test_bit(&constraint.eligible, slot)
                && let Some(domain) = topology.domain(constraint.key, slot)
            {
                constraint.shift(domain, by);
            }
        }
    }

    /// Whether the filter result may have changed for nodes whose pods did not change.
    pub(crate) fn settle(&mut self, topology: &Topology) -> bool {
        let nodes_changed = std::mem::take(&mut self.nodes_changed) && !self.hard.all.is_empty();
        self.soft.all.iter_mut().for_each(|constraint| constraint.moved.clear());
        self.hard.all.iter_mut().fold(nodes_changed, |stale, constraint| constraint.settle(topology) || stale)
    }

    /// Which nodes satisfy all hard constraints.
    pub(crate) fn filter(&mut self, view: ClusterView<'_>) -> Vec<u64> {
        let mut mask = view.mirror.live().to_vec();
        for constraint in &mut self.hard.all {
            constraint.counts.grow(view.topology.domains(constraint.key));
            let (limit, counts) = (constraint.limit(), constraint.counts.by_domain());
            // A node without the label lies beyond the last domain.
            let good = |domain: &u32| counts.get(*domain as usize).is_some_and(|count| *count <= limit);
            narrow(&mut mask, view.topology.by_slot(constraint.key), good);
        }
        mask
    }

    /// Returns the reason that a node violates the constraints, or `None` if it satisfies them.
    pub(crate) fn violation(&self, topology: &Topology, slot: usize) -> Option<Reason> {
        self.violation_with(topology, slot, |_| 0)
    }

    /// Evaluates a node as if it had the given number of additional pods for each matcher.
    pub(crate) fn violation_with(
        &self,
        topology: &Topology,
        slot: usize,
        more: impl Fn(usize) -> i32,
    ) -> Option<Reason> {
        for constraint in &self.hard.all {
            let Some(domain) = topology.domain(constraint.key, slot) else {
                return Some(Reason::unresolvable(
                    "node(s) didn't match pod topology spread constraints (missing required label)",
                ));
            };
            let more = constraint.matcher.map_or(0, &more);
            let more = if test_bit(&constraint.eligible, slot) { more } else { 0 };
            let count = constraint.counts.of(domain).saturating_add(more);
            let least = match more {
                0 => constraint.counts.least(constraint.spec.min_domains),
                _ => constraint.counts.least_with(constraint.spec.min_domains, domain, count),
            };
            if count > constraint.limit_at(least) {
                return Some(Reason::new("node(s) didn't match pod topology spread constraints"));
            }
        }
        None
    }

    /// The matchers of all constraints.
    pub(crate) fn matchers(&self) -> impl Iterator<Item = Option<usize>> {
        self.hard.all.iter().chain(&self.soft.all).map(|constraint| constraint.matcher)
    }
}

fn has_all(keys: &[usize], topology: &Topology, slot: usize) -> bool {
    keys.iter().all(|key| topology.domain(*key, slot).is_some())
}

/// Removes the slots that have no domain from `set`.
fn keep_with_domain(set: &mut [u64], domains: &[u32]) {
    let has_domain = pack(domains.len(), |slot| domains.get(slot).is_some_and(|domain| *domain != NO_DOMAIN));
    for (at, word) in set.iter_mut().enumerate() {
        *word &= has_domain.get(at).copied().unwrap_or(0);
    }
}

/// Whether the constraint's inclusion policies let a node count.
fn included(
    spec: &Spec,
    required: &RequiredNodeAffinity,
    tolerations: &Value,
    mirror: &Mirror,
    slot: usize,
) -> bool {
    if spec.honours_affinity && !required.is_everything() && !required.matches(mirror, slot) {
        return false;
    }
    tolerated(spec, tolerations, mirror, slot)
}

fn tolerated(spec: &Spec, tolerations: &Value, mirror: &Mirror, slot: usize) -> bool {
    let hard = |effect: &str| matches!(effect, "NoSchedule" | "NoExecute");
    !spec.honours_taints
        || Node::new(mirror, slot).taints().iter().all(|t| !hard(&t.effect) || tolerates(tolerations, t))
}
