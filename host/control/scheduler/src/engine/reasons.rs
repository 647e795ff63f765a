//! Rejection reasons for nodes with hypothetical pods: nominated pods added, or victims removed.

use super::Pod;
use crate::framework::Reason;
use crate::nominated::Nominated;
use crate::pod::Uid;
use crate::profile::{Failed, Profile, Row};
use crate::table::{NodeTable, PodChange, Slot};
use std::collections::HashMap;
use std::time::Instant;

/// Up to this many moved pods, reasons are computed for the hypothetical rows instead of the actual ones.
const MAX_MOVES: usize = 1024;

/// Returns the nodes that have nominated pods relevant to this priority, with those pods added.
pub(super) fn reserved<'a>(
    (table, nominated, pods): (&NodeTable, &Nominated, &'a HashMap<Uid, Box<Pod>>),
    (uid, priority): (&Uid, i32),
    fits: impl Fn(Slot) -> bool,
) -> Vec<Row<'a>> {
    let row = |node: &std::sync::Arc<str>| {
        let slot = table.slot(node).filter(|slot| fits(*slot))?;
        let others = nominated.at_least(node, priority, uid).filter_map(|other| pods.get(other));
        let others: Vec<_> = others.map(|other| PodChange::Add(&other.footprint)).collect();
        (!others.is_empty()).then_some((slot, others))
    };
    let mut rows: Vec<Row<'a>> = nominated.nodes().filter_map(row).collect();
    rows.sort_unstable_by_key(|(slot, _)| *slot);
    rows
}

/// Returns why each row's plugin rejects it after the row's changes.
///
/// Plugins can only explain the actual table, so the pods are moved temporarily. Beyond [`MAX_MOVES`], that is done only
/// for rows that the plugin currently passes.
pub(super) fn reasons_under(
    (profile, table): (&mut Profile, &mut NodeTable),
    class: u32,
    rows: &[(Row<'_>, usize)],
    now: Instant,
) -> Result<Vec<Vec<Reason>>, Failed> {
    let asked: Vec<(Slot, usize)> = rows.iter().map(|((slot, _), by)| (*slot, *by)).collect();
    let mut reasons = profile.reasons_of(class, &asked, table, now)?;
    let few = rows.iter().map(|((_, pods), _)| pods.len()).sum::<usize>() <= MAX_MOVES;
    let moved: Vec<&Row<'_>> = rows
        .iter()
        .zip(&reasons)
        .filter(|(_, known)| few || known.is_empty())
        .map(|((row, _), _)| row)
        .collect();
    if !moved.is_empty() {
        moved.iter().for_each(|(slot, pods)| pods.iter().for_each(|pod| shift(table, *slot, *pod)));
        let reported =
            profile.evaluate(class, table, now).and_then(|()| profile.reasons_of(class, &asked, table, now));
        moved.iter().for_each(|(slot, pods)| pods.iter().for_each(|pod| shift(table, *slot, undone(*pod))));
        profile.evaluate(class, table, now)?;
        for (known, reported) in reasons.iter_mut().zip(reported?) {
            if !reported.is_empty() {
                *known = reported;
            }
        }
    }
    for (known, (_, by)) in reasons.iter_mut().zip(rows) {
        if known.is_empty() {
            known.push(Reason { text: profile.plugin_name(*by).to_owned(), unresolvable: false });
        }
    }
    Ok(reasons)
}

fn shift(table: &mut NodeTable, slot: Slot, change: PodChange<'_>) {
    match change {
        PodChange::Add(pod) => table.add_pod_at(slot, pod),
        PodChange::Remove(pod) => table.remove_pod(slot, pod),
    }
}

const fn undone(change: PodChange<'_>) -> PodChange<'_> {
    match change {
        PodChange::Add(pod) => PodChange::Remove(pod),
        PodChange::Remove(pod) => PodChange::Add(pod),
    }
}
