//! Summarizes how a queued pod fits the current nodes.
//!
//! Only the plugins decide what is insufficient. The amounts from the node table are added to their reasons.

use super::Evaluator;
use crate::class::bit;
use crate::columns;
use crate::decisions::{Diagnosis, ReasonCount, RejectedNode, Rejection, Shortage, truncated};
use crate::error::Failed;
use crate::framework::Reason;
use crate::pod::Uid;
use crate::profile::{Profile, Row};
use crate::table::{Footprint, NodeTable, PodChange, Slot};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A plugin can give a different reason for every node, so their number is limited.
const MAX_REASONS: usize = 32;
const MAX_CLOSEST: usize = 5;

/// The resources with fixed columns: the name, and the allocatable and requested columns.
const FIXED: [(&str, usize, usize); 4] = [
    ("cpu", columns::ALLOCATABLE_CPU, columns::REQUESTED_CPU),
    ("memory", columns::ALLOCATABLE_MEMORY, columns::REQUESTED_MEMORY),
    ("ephemeral-storage", columns::ALLOCATABLE_EPHEMERAL, columns::REQUESTED_EPHEMERAL),
    ("pods", columns::ALLOCATABLE_PODS, columns::REQUESTED_PODS),
];

impl Evaluator<'_> {
    /// Evaluates a queued pod as a scheduling cycle would, including the pods that are nominated for nodes.
    pub(super) fn diagnose(&mut self, uid: &Uid) -> Result<Diagnosis, Failed> {
        let mut diagnosis = Diagnosis { nodes: self.table.nodes(), ..Diagnosis::default() };
        let Some(pod) = self.pods().get(uid) else { return Ok(diagnosis) };

        self.evaluate()?;
        let Some(class) = self.results() else { return Ok(diagnosis) };
        if let Some((plugin, reason)) = class.rejection() {
            let rejection = rejection(self.profile, plugin, reason, None);
            diagnosis.reasons.push(ReasonCount { nodes: diagnosis.nodes, rejection });
            return Ok(diagnosis);
        }
        let feasible = class.feasible().to_vec();
        let mut rejected = self.profile.explainer(self.id, self.table, self.now).all_reasons()?;

        let nominees = self.nominated_rows(uid, |_| true);
        let fitting: Vec<Row<'_>> =
            nominees.iter().filter(|(slot, _)| bit(&feasible, *slot as usize)).cloned().collect();
        let held = self.rejected(fitting)?;
        for (((slot, _), plugin), reasons) in held.iter().zip(self.reasons_under(&held)?) {
            rejected.insert(*slot, reasons.into_iter().map(|reason| (*plugin, reason)).collect());
            diagnosis.reserved += 1;
        }

        let amounts = Amounts { table: self.table, pod: &pod.footprint, nominees: &nominees };
        let node = |(slot, reasons): (Slot, Vec<(usize, Reason)>)| Node {
            name: self.table.name(slot).map_or("", |name| name),
            is_resolvable: reasons.iter().all(|(_, reason)| !reason.unresolvable),
            rejections: reasons
                .iter()
                .map(|(plugin, reason)| {
                    rejection(self.profile, *plugin, reason, amounts.shortage(slot, &reason.text))
                })
                .collect(),
        };
        Ok(summarize(diagnosis, rejected.into_iter().map(node).collect()))
    }
}

fn rejection(profile: &Profile, plugin: usize, reason: &Reason, shortage: Option<Shortage>) -> Rejection {
    Rejection { plugin: profile.plugins.name(plugin).to_owned(), reason: truncated(&reason.text), shortage }
}

/// Looks up what a pod requests and what nodes have.
struct Amounts<'a> {
    table: &'a NodeTable,
    pod: &'a Footprint,
    /// The nominated pods that the pod must leave capacity for, sorted by slot.
    nominees: &'a [Row<'a>],
}

impl Amounts<'_> {
    /// Returns the amounts if the reason is upstream's for a lack of a resource, and the table confirms that lack.
    fn shortage(&self, slot: Slot, reason: &str) -> Option<Shortage> {
        let name = if reason == "Too many pods" { "pods" } else { reason.strip_prefix("Insufficient ")? };
        let row = self.nominees.binary_search_by_key(&slot, |(slot, _)| *slot).ok();
        let nominees = row.and_then(|at| self.nominees.get(at)).into_iter().flat_map(|(_, pods)| pods);
        let held = nominees.map(|(PodChange::Add(pod) | PodChange::Remove(pod))| self.request(pod, name));
        let (allocatable, placed) = self.of_node(slot, name);
        let free = held.fold(allocatable.saturating_sub(placed), i64::saturating_sub).max(0);
        let requested = self.request(self.pod, name);
        (requested > free).then(|| Shortage { name: name.to_owned(), requested, free, allocatable })
    }

    fn request(&self, pod: &Footprint, name: &str) -> i64 {
        let units = match FIXED.iter().find(|(fixed, ..)| *fixed == name) {
            Some((.., column)) => {
                pod.amounts().into_iter().find(|(of, _)| of == column).map(|(_, units)| units)
            }
            None => Some(pod.units_of(name)),
        };
        units.unwrap_or(0)
    }

    /// Returns a node's allocatable amount, and what its pods request.
    fn of_node(&self, slot: Slot, name: &str) -> (i64, i64) {
        if let Some((_, allocatable, requested)) = FIXED.iter().find(|(fixed, ..)| *fixed == name) {
            return (self.table.s64(*allocatable, slot), self.table.s64(*requested, slot));
        }
        let cell = |column: &[i64]| column.get(slot as usize).copied().unwrap_or(0);
        self.table
            .resource(name)
            .map_or((0, 0), |(allocatable, requested)| (cell(allocatable), cell(requested)))
    }
}

/// A rejected node.
struct Node<'a> {
    name: &'a str,
    is_resolvable: bool,
    rejections: Vec<Rejection>,
}

impl Node<'_> {
    /// Returns the reasons for which the node counts.
    fn counted(&self) -> impl Iterator<Item = &Rejection> {
        let first = self.rejections.first().map(|first| &first.plugin);
        self.rejections.iter().take_while(move |rejection| Some(&rejection.plugin) == first)
    }

    fn counted_shortages(&self) -> impl Iterator<Item = &Shortage> {
        self.counted().filter_map(|rejection| rejection.shortage.as_ref())
    }

    fn shortages(&self) -> impl Iterator<Item = &Shortage> {
        self.rejections.iter().filter_map(|rejection| rejection.shortage.as_ref())
    }

    fn is_too_small(&self) -> bool {
        self.shortages().any(|shortage| shortage.requested > shortage.allocatable)
    }

    /// Returns the sum of the missing shares of all requests, in millionths.
    fn missing(&self) -> i128 {
        let share =
            |s: &Shortage| i128::from(s.requested - s.free) * 1_000_000 / i128::from(s.requested.max(1));
        self.shortages().map(share).sum()
    }
}

fn summarize(mut diagnosis: Diagnosis, mut nodes: Vec<Node<'_>>) -> Diagnosis {
    let count =
        |is_counted: fn(&Node<'_>) -> bool| nodes.iter().map(|node| u32::from(is_counted(node))).sum();
    diagnosis.feasible = diagnosis.nodes.saturating_sub(count(|_| true));
    diagnosis.large_enough = Some(diagnosis.nodes.saturating_sub(count(|node| node.is_too_small())));
    diagnosis.resolvable = count(|node| node.is_resolvable);
    diagnosis.insufficient = count(|node| node.counted_shortages().next().is_some());

    let mut reasons: BTreeMap<(&str, &str), ReasonCount> = BTreeMap::new();
    for rejection in nodes.iter().flat_map(Node::counted) {
        let new = || ReasonCount { nodes: 0, rejection: rejection.clone() };
        let reason = reasons.entry((&rejection.reason, &rejection.plugin)).or_insert_with(new);
        reason.nodes += 1;
        reason.rejection.shortage = match (reason.rejection.shortage.take(), &rejection.shortage) {
            (Some(best), Some(own)) => Some(Shortage {
                free: best.free.max(own.free),
                allocatable: best.allocatable.max(own.allocatable),
                ..best
            }),
            _ => None,
        };
    }

    diagnosis.reasons = reasons.into_values().collect();
    diagnosis.reasons.sort_by_key(|reason| Reverse(reason.nodes));
    diagnosis.reasons.truncate(MAX_REASONS);

    nodes.sort_by_cached_key(|node| {
        (!node.is_resolvable, node.is_too_small(), node.rejections.len(), node.missing(), node.name)
    });

    let best = nodes.iter().find(|node| node.counted_shortages().next().is_some());
    diagnosis.best = best.into_iter().flat_map(Node::counted_shortages).cloned().collect();
    let listed = |mut node: Node<'_>| {
        node.rejections.truncate(MAX_REASONS);
        RejectedNode { node: node.name.to_owned(), rejections: node.rejections }
    };
    diagnosis.closest = nodes.into_iter().take(MAX_CLOSEST).map(listed).collect();
    diagnosis
}
