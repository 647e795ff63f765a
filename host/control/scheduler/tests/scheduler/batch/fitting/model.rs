//! Small clusters and gangs, and a brute-force search over all nodes and orders that shares no code with the scheduler.

use rand::prelude::*;
use std::collections::{BTreeMap, HashSet};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Node {
    pub(super) cpu: i64,
    pub(super) rack: usize,
    pub(super) is_fast: bool,
    pub(super) is_tainted: bool,
}

/// Selects the pods of a role in the same rack, or else on the same node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Term {
    pub(super) role: usize,
    pub(super) by_rack: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pod {
    pub(super) role: usize,
    pub(super) cpu: i64,
    pub(super) needs_fast: bool,
    pub(super) tolerates: bool,
    pub(super) has_port: bool,
    pub(super) affinity: Option<Term>,
    pub(super) anti_affinity: Option<Term>,
    /// With a maximum skew of 1.
    pub(super) spread: Option<Term>,
    /// How many of a node's 8 devices it claims, and whether only the first 4 will do.
    pub(super) devices: i64,
    pub(super) is_selective: bool,
}

#[derive(Debug, Default)]
pub(super) struct Case {
    pub(super) nodes: Vec<Node>,
    pub(super) pods: Vec<Pod>,
    pub(super) in_one_rack: bool,
}

/// The node of each pod.
type Assignment = Vec<Option<usize>>;

impl Case {
    pub(super) fn random(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut case = Self { in_one_rack: random.random_bool(0.15), ..Self::default() };
        for _ in 0..random.random_range(2..=4) {
            case.nodes.push(Node {
                cpu: random.random_range(4..=7),
                rack: random.random_range(0..2),
                is_fast: random.random_bool(0.6),
                is_tainted: random.random_bool(0.15),
            });
        }

        let roles = random.random_range(1..=3);
        let has_devices = random.random_bool(0.25);
        for role in 0..roles {
            let mut term = || {
                let term = Term { role: random.random_range(0..roles), by_rack: random.random() };
                random.random_bool(0.25).then_some(term)
            };
            let pod = Pod {
                role,
                affinity: term(),
                anti_affinity: term(),
                spread: term(),
                cpu: random.random_range(1..=4),
                needs_fast: random.random_bool(0.25),
                tolerates: random.random(),
                has_port: random.random_bool(0.15),
                devices: if has_devices { random.random_range(1..=4) } else { 0 },
                is_selective: random.random(),
            };
            case.pods.extend(vec![pod; random.random_range(1..=6 / roles)]);
        }
        case.pods.shuffle(&mut random);
        case
    }

    /// Whether the pods fit in some order, each on a node that is `allowed` for it.
    pub(super) fn fits(&self, allowed: impl Fn(usize, usize) -> bool) -> bool {
        let mut states = HashSet::from([vec![None; self.pods.len()]]);
        for _ in &self.pods {
            for state in std::mem::take(&mut states) {
                for pod in (0..self.pods.len()).filter(|pod| state[*pod].is_none()) {
                    for node in (0..self.nodes.len()).filter(|node| allowed(pod, *node)) {
                        let mut next = state.clone();
                        next[pod] = Some(node);
                        if !states.contains(&next) && self.passes(&state, &self.pods[pod], node) {
                            states.insert(next);
                        }
                    }
                }
            }
        }
        !states.is_empty()
    }

    fn passes(&self, state: &Assignment, pod: &Pod, at: usize) -> bool {
        let node = self.nodes[at];
        let placed = || self.pods.iter().zip(state).filter_map(|(pod, node)| Some((pod, (*node)?)));
        let sum = |of: fn(&Pod) -> i64| {
            of(pod) + placed().filter(|(_, on)| *on == at).map(|(it, _)| of(it)).sum::<i64>()
        };

        let domain = |term: Term, node: usize| if term.by_rack { self.nodes[node].rack } else { node };
        let selected = |term: Term| placed().filter(move |(it, _)| it.role == term.role).map(|(_, on)| on);
        let is_near = |term: Term| selected(term).any(|on| domain(term, on) == domain(term, at));
        let is_first = |term: Term| term.role == pod.role && selected(term).count() == 0;
        let repels = |(other, on): (&Pod, usize)| {
            other
                .anti_affinity
                .is_some_and(|term| term.role == pod.role && domain(term, on) == domain(term, at))
        };

        let is_eligible = |node: &usize| self.nodes[*node].is_fast || !pod.needs_fast;
        let is_even = |term: Term| {
            let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
            for node in (0..self.nodes.len()).filter(is_eligible) {
                *counts.entry(domain(term, node)).or_default() +=
                    selected(term).filter(|on| *on == node).count();
            }
            counts[&domain(term, at)] + usize::from(term.role == pod.role)
                <= counts.values().min().unwrap() + 1
        };

        is_eligible(&at)
            && (pod.tolerates || !node.is_tainted)
            && sum(|it| it.cpu) <= node.cpu
            && sum(|it| it.has_port.into()) <= 1
            && sum(|it| it.devices) <= 8
            // Devices are allocated in ascending order.
            && (!pod.is_selective || sum(|it| it.devices) <= 4)
            && (!self.in_one_rack || placed().all(|(_, on)| self.nodes[on].rack == node.rack))
            && pod.affinity.is_none_or(|term| is_near(term) || is_first(term))
            && !pod.anti_affinity.is_some_and(is_near)
            && !placed().any(repels)
            && pod.spread.is_none_or(is_even)
    }
}
