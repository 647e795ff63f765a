//! A group of equivalent pending pods, with the placed pods' effect on them.

use crate::inter_pod_affinity::args::Args;
use crate::inter_pod_affinity::channel::{Channel, Purpose};
use crate::inter_pod_affinity::last_scores::{LastScores, Span};
use crate::inter_pod_affinity::node_keys::NodeKeys;
use crate::inter_pod_affinity::terms::{Pod, Term};
use orlop_sdk::scheduler::{Mirror, NO_DOMAIN, Prepared, Reason, Topology, each_bit, narrow};
use std::collections::{BTreeSet, HashMap};

/// Pods with the same terms and namespace, and the same values of the labels that any term selects.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) pod: Pod,
    pub(crate) classes: Vec<u32>,
    /// The last result of `prepare` for its classes.
    pub(crate) last_prepared: Prepared,
    /// Whether a matching term was skipped because no node has its topology key.
    pub(crate) has_skipped_terms: bool,
    channels: Vec<Channel>,
    /// For each entry of the dictionary of placed pods: the channels that such a pod changes, and by how much. Entries
    /// that change none are omitted.
    interest: HashMap<u32, Vec<(usize, i64)>>,
    /// The pod matches its own affinity terms, so it may be placed as the first of its kind.
    may_be_first: bool,
    was_first: bool,
    last_scores: LastScores,
}

impl Group {
    pub(crate) fn new(pod: Pod, mirror: &Mirror, topology: &mut Topology) -> Self {
        let may_be_first = pod.terms.attract(&pod.subject);
        let mut group = Self {
            pod,
            classes: Vec::new(),
            last_prepared: Prepared::default(),
            has_skipped_terms: false,
            channels: Vec::new(),
            interest: HashMap::new(),
            may_be_first,
            was_first: false,
            last_scores: LastScores::default(),
        };
        // A node needs the topology labels of all affinity terms, whether or not any pod matches them.
        let keys: BTreeSet<usize> =
            group.pod.terms.affinity.iter().map(|term| topology.track(mirror, &term.topology_key)).collect();
        group.channels.extend(keys.into_iter().map(|key| Channel::new(Purpose::Affinity, key)));
        group
    }

    /// Returns a group without classes for a pod that all placed pods affect like this group's.
    pub(crate) fn copy_for(&self, pod: Pod) -> Self {
        Self { pod, classes: Vec::new(), ..self.clone() }
    }

    fn channel(&mut self, purpose: Purpose, key: usize) -> usize {
        let found = self.channels.iter().position(|c| c.purpose == purpose && c.key == key);
        found.unwrap_or_else(|| {
            self.channels.push(Channel::new(purpose, key));
            self.channels.len() - 1
        })
    }

    /// Matches the group's terms against an entry, and the entry's terms against the group's pod. Returns whether the
    /// entry affects the group.
    pub(crate) fn match_entry(
        &mut self,
        entry: u32,
        placed: &Pod,
        args: &Args,
        node_keys: &NodeKeys,
        mirror: &Mirror,
        topology: &mut Topology,
    ) -> bool {
        let (ours, theirs) = (&self.pod.terms, &placed.terms);
        if ours.is_empty() && theirs.is_empty() {
            return false;
        }
        let mut moves: Vec<(Purpose, usize, i64)> = Vec::new();
        let mut has_skipped_terms = false;
        let mut note = |purpose: Purpose, term: &Term, weight: i64| {
            if node_keys.contains(&term.topology_key) {
                moves.push((purpose, topology.track(mirror, &term.topology_key), weight));
            } else {
                has_skipped_terms = true;
            }
        };
        if ours.attract(&placed.subject) {
            ours.affinity.iter().for_each(|term| note(Purpose::Affinity, term, 1));
        }
        let they_are_meant = |term: &&Term| term.matches(&placed.subject);
        let we_are_meant = |term: &&Term| term.matches(&self.pod.subject);
        for term in ours.anti_affinity.iter().filter(they_are_meant) {
            note(Purpose::AntiAffinity, term, 1);
        }
        for term in theirs.anti_affinity.iter().filter(we_are_meant) {
            note(Purpose::ExistingAntiAffinity, term, 1);
        }
        if !self.is_unscored(args) {
            for (weight, term) in ours.preferred.iter().filter(|(_, term)| they_are_meant(&term)) {
                note(Purpose::Score, term, *weight);
            }
            for term in theirs.affinity.iter().filter(we_are_meant) {
                note(Purpose::Score, term, args.hard_pod_affinity_weight);
            }
            for (weight, term) in theirs.preferred.iter().filter(|(_, term)| we_are_meant(&term)) {
                note(Purpose::Score, term, *weight);
            }
        }
        self.has_skipped_terms |= has_skipped_terms;

        let mut interest: Vec<(usize, i64)> = Vec::new();
        for (purpose, key, weight) in moves {
            let channel = self.channel(purpose, key);
            match interest.iter_mut().find(|(known, _)| *known == channel) {
                Some((_, sum)) => *sum += weight,
                None => interest.push((channel, weight)),
            }
        }
        interest.retain(|(_, weight)| *weight != 0);
        let matters = !interest.is_empty();
        if matters {
            self.interest.insert(entry, interest);
        }
        matters
    }

    /// Returns which hooks are needed. Scoring is skipped while no term, of the pod or of a placed pod, has a match.
    /// Filtering is skipped while the pod has no required terms and no placed pod's terms match it.
    pub(crate) fn prepared(&self) -> Prepared {
        let skip_score = self.of(Purpose::Score).next().is_none();
        let wants_nothing = self.pod.terms.affinity.is_empty() && self.pod.terms.anti_affinity.is_empty();
        let skip_filter = wants_nothing && self.of(Purpose::ExistingAntiAffinity).next().is_none();
        Prepared { skip_filter, skip_score, until_stale: skip_filter || skip_score, ..Prepared::default() }
    }

    /// Whether no placed pod can give it a score.
    fn is_unscored(&self, args: &Args) -> bool {
        args.ignore_preferred_terms_of_existing_pods && self.pod.terms.preferred.is_empty()
    }

    /// Returns the entries that affect the group.
    pub(crate) fn interests(&self) -> impl Iterator<Item = u32> {
        self.interest.keys().copied()
    }

    /// Forgets all placed pods, before a full sync.
    pub(crate) fn clear(&mut self) {
        self.interest.clear();
        self.channels.iter_mut().for_each(Channel::clear);
    }

    /// Records that pods of an entry were added to or removed from a node.
    pub(crate) fn shift(&mut self, topology: &Topology, slot: usize, entry: u32, by: i64) {
        for (channel, weight) in self.interest.get(&entry).into_iter().flatten() {
            let Some(channel) = self.channels.get_mut(*channel) else { continue };
            if let Some(domain) = topology.domain(channel.key, slot) {
                channel.shift(domain, weight * by);
            }
        }
    }

    /// Like `shift`, but without recording the change. Used for new groups, and for changes that are undone before the
    /// next result.
    pub(crate) fn place(&mut self, topology: &Topology, slot: usize, entry: u32, by: i64) {
        for (channel, weight) in self.interest.get(&entry).into_iter().flatten() {
            let Some(channel) = self.channels.get_mut(*channel) else { continue };
            if let Some(domain) = topology.domain(channel.key, slot) {
                channel.add(domain, weight * by);
            }
        }
    }

    fn of(&self, purpose: Purpose) -> impl Iterator<Item = &Channel> {
        self.channels.iter().filter(move |channel| channel.purpose == purpose)
    }

    /// Whether the pod matches its own terms and no placed pod does.
    fn is_first(&self) -> bool {
        self.may_be_first && self.of(Purpose::Affinity).all(|channel| channel.total() == 0)
    }

    /// Whether the filter result may have changed for unchanged nodes. `nodes_changed` means that nodes were added, removed or
    /// relabeled.
    pub(crate) fn settle(&mut self, topology: &Topology, nodes_changed: bool) -> bool {
        let first = self.is_first();
        let changed = std::mem::replace(&mut self.was_first, first) != first;
        self.channels
            .iter_mut()
            .fold(changed, |stale, channel| channel.settle(topology, nodes_changed) || stale)
    }

    /// Which nodes satisfy all required terms.
    pub(crate) fn filter(&self, mirror: &Mirror, topology: &Topology) -> Vec<u64> {
        let mut mask = mirror.live().to_vec();
        let first = self.is_first();
        for channel in &self.channels {
            let sums = channel.sums();
            let above = |domain: &u32| sums.get(*domain as usize).is_some_and(|sum| *sum > 0);
            let domains = topology.by_slot(channel.key);
            match channel.purpose {
                Purpose::Affinity if first => narrow(&mut mask, domains, |domain| *domain != NO_DOMAIN),
                Purpose::Affinity => narrow(&mut mask, domains, above),
                Purpose::AntiAffinity | Purpose::ExistingAntiAffinity if !channel.is_idle() => {
                    narrow(&mut mask, domains, |domain| !above(domain));
                }
                _ => {}
            }
        }
        mask
    }

    /// Returns the reason that a node violates the terms, or `None` if it satisfies them.
    pub(crate) fn violation(&self, topology: &Topology, slot: usize) -> Option<Reason> {
        let first = self.is_first();
        let at = |channel: &Channel| topology.domain(channel.key, slot).map(|domain| channel.of(domain));
        if !self.of(Purpose::Affinity).all(|c| at(c).is_some_and(|sum| first || sum > 0)) {
            return Some(Reason::unresolvable("node(s) didn't match pod affinity rules"));
        }
        let above = |channel: &Channel| at(channel).is_some_and(|sum| sum > 0);
        if self.of(Purpose::AntiAffinity).any(above) {
            return Some(Reason::new("node(s) didn't match pod anti-affinity rules"));
        }
        if self.of(Purpose::ExistingAntiAffinity).any(above) {
            return Some(Reason::new("node(s) didn't satisfy existing pods anti-affinity rules"));
        }
        None
    }

    /// Returns a score from 0 to 100 for each slot, normalized over the `feasible` nodes.
    pub(crate) fn scores(&mut self, slots: usize, topology: &Topology, feasible: &[u64]) -> Vec<u8> {
        let Self { channels, last_scores, .. } = self;
        let active: Vec<&Channel> =
            channels.iter().filter(|c| c.purpose == Purpose::Score && !c.is_idle()).collect();
        if active.is_empty() {
            return vec![0; slots];
        }
        if let [channel] = &active[..]
            && LastScores::suits(topology, channel.key, slots)
        {
            return last_scores.follow(topology, channel.key, channel.sums(), slots, feasible).to_vec();
        }
        let mut scores = vec![0_i64; slots];
        for channel in active {
            let sums = channel.sums();
            for (score, domain) in scores.iter_mut().zip(topology.by_slot(channel.key)) {
                *score += sums.get(*domain as usize).copied().unwrap_or(0);
            }
        }
        let mut span = Span::EMPTY;
        each_bit(feasible, |slot| {
            if let Some(score) = scores.get(slot) {
                span.extend_span(*score);
            }
        });
        if span.is_flat() {
            return vec![0; slots];
        }
        scores.iter().map(|score| span.score(*score)).collect()
    }
}
