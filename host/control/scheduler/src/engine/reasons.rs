//! Why nodes are out if other pods were on them: nominated ones, or fewer.

use super::Pod;
use crate::framework::Reason;
use crate::nominated::Nominated;
use crate::pod::Uid;
use crate::profile::{Failed, Profile, Row};
use crate::table::{NodeTable, PodChange, Slot};
use std::collections::HashMap;
use std::time::Instant;

/// Moved pods up to which reasons are those of the rows as they would be, and not as they are.
const MOVES: usize = 1024;

/// The nodes for which pods are nominated that matter to a pod of this priority, with these pods on them.
pub(super) fn reserved<'a>(
    (table, nominated, pods): (&NodeTable, &Nominated, &'a HashMap<Uid, Pod>),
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

/// Why the plugin that is named with each row rejects it after its changes.
///
/// Plugins tell this of the table as it is, so the pods are moved there for the question, and back. Beyond
/// [`MOVES`] that is done only for the rows that the plugin passes as they are.
pub(super) fn reasons_under(
    (profile, table): (&mut Profile, &mut NodeTable),
    class: u32,
    rows: &[(Row<'_>, usize)],
    now: Instant,
) -> Result<Vec<Vec<Reason>>, Failed> {
    let asked: Vec<(Slot, usize)> = rows.iter().map(|((slot, _), by)| (*slot, *by)).collect();
    let mut reasons = profile.reasons_of(class, &asked, table, now)?;
    let few = rows.iter().map(|((_, pods), _)| pods.len()).sum::<usize>() <= MOVES;
    let moved: Vec<&Row<'_>> = rows
        .iter()
        .zip(&reasons)
        .filter(|(_, known)| few || known.is_empty())
        .map(|((row, _), _)| row)
        .collect();
    if !moved.is_empty() {
        moved.iter().for_each(|(slot, pods)| pods.iter().for_each(|pod| shift(table, *slot, *pod)));
        let told =
            profile.evaluate(class, table, now).and_then(|()| profile.reasons_of(class, &asked, table, now));
        moved.iter().for_each(|(slot, pods)| pods.iter().for_each(|pod| shift(table, *slot, undone(*pod))));
        profile.evaluate(class, table, now)?;
        for (known, told) in reasons.iter_mut().zip(told?) {
            if !told.is_empty() {
                *known = told;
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
