//! The order in which the waiting groups would start if each had to wait for those before it.

use crate::aging::Competitor;
use crate::config::QueueOrder;
use crate::order::{Rank, Turn, age, length_score, score, use_score};
use crate::pass::Pass;
use crate::planner::View;
use crate::tree::{CLUSTER, QueueId};
use crate::usage::Load;
use orlop_sdk::planner::{Group, GroupId};
use std::collections::BTreeSet;

/// How many turns by use are predicted. The groups behind them are listed by age.
const MAX_TURNS_BY_USE: usize = 32;

#[derive(Clone, Copy)]
struct Entry<'a> {
    group: &'a Group,
    is_guaranteed: bool,
    rank: Rank,
}

/// Returns the groups that capacity is kept for, and then the others. Those of paused queues are left out.
pub(super) fn of<'a>(pass: &Pass<'a>) -> Vec<&'a Group> {
    let View { cluster, backlog, .. } = pass.view;
    let preemptors = pass.holders.preemptors.iter().map(|(id, _)| id);
    let reserved = pass.holders.reservations.iter().map(|reservation| &reservation.group);
    let mut seen = pass.started.clone();
    let first = backlog.completing.iter().chain(preemptors).chain(reserved).filter(|id| seen.insert(**id));
    let mut groups: Vec<&Group> = first.filter_map(|id| cluster.waiting.get(id)).collect();

    let mut by_age = below(pass, CLUSTER, &seen, Turn::ByAge).0.into_iter().map(|entry| entry.group);
    if pass.view.config.order == QueueOrder::FairShare {
        let by_use = below(pass, CLUSTER, &seen, Turn::ByUse).0;
        let mut by_use = by_use.iter().take(MAX_TURNS_BY_USE).map(|entry| entry.group);

        let holder = pass.holders.reservations.first();
        if holder.is_none_or(|holder| pass.memory.turn_after(holder.group) == Turn::ByAge) {
            groups.extend(by_age.find(|group| seen.insert(group.id)));
        }
        while let Some(group) = by_use.find(|group| seen.insert(group.id)) {
            groups.push(group);
            groups.extend(by_age.find(|group| seen.insert(group.id)));
        }
    }
    groups.extend(by_age.filter(|group| !seen.contains(&group.id)));
    groups
}

/// Returns the order in and below a queue, and the queue's load.
fn below<'a>(
    pass: &Pass<'a>,
    queue: QueueId,
    left_out: &BTreeSet<GroupId>,
    turn: Turn,
) -> (Vec<Entry<'a>>, Load) {
    let View { cluster, tree, backlog, usage, .. } = pass.view;
    let mut entries = Vec::new();
    let lines = || backlog.lines(&tree[queue].spec.name).filter(|_| tree[queue].paused_by.is_none());
    let loads: Vec<Load> = lines().map(|(user, _)| usage.of_user(queue, user, cluster.now)).collect();
    let mean = Load::mean(loads.iter());
    let depth = if turn == Turn::ByUse { MAX_TURNS_BY_USE } else { usize::MAX };
    for ((user, line), load) in lines().zip(loads) {
        let from = entries.len();
        let places = line.places.iter().filter(|place| !left_out.contains(&place.id)).take(depth);
        entries.extend(places.filter_map(|place| cluster.waiting.get(&place.id)).map(|group| Entry {
            group,
            is_guaranteed: false,
            rank: Rank::new(0, 0.0, group),
        }));
        rank(pass.view, turn, &mut entries[from..], load, Competitor::User(queue, user), |entry, load| {
            (-i64::from(entry.group.priority), length_score(pass.view, load, &mean, entry.group))
        });
    }
    entries.sort_by_key(|entry| entry.rank);

    let mut load = usage.of_queue(queue, cluster.now);
    if tree[queue].children.is_empty() {
        return (entries, load);
    }
    let tier = |entry: &Entry, _: &Load| (i64::from(!entry.is_guaranteed), 0.0);
    rank(pass.view, turn, &mut entries, load.clone(), Competitor::OwnGroups(queue), tier);
    for &child in &tree[queue].children {
        let (mut of_child, child_load) = below(pass, child, left_out, turn);
        let mut owned = pass.room.owned(child).clone();
        for entry in &mut of_child {
            entry.is_guaranteed |= pass.room.covers(child, &owned, &entry.group.requests);
            owned += &entry.group.requests;
        }
        load.add(&child_load, 1.0);
        rank(pass.view, turn, &mut of_child, child_load, Competitor::Queue(child), tier);
        entries.append(&mut of_child);
    }
    entries.sort_by_key(|entry| entry.rank);
    (entries, load)
}

/// Ranks each entry as if those before it had started. The ranks never decrease, so sorting keeps their order.
/// `terms` returns the tier, and what is added to the score by age.
fn rank(
    view: View,
    turn: Turn,
    entries: &mut [Entry],
    mut load: Load,
    competitor: Competitor,
    terms: impl Fn(&Entry, &Load) -> (i64, f64),
) {
    let weight = competitor.weight(view);
    let aging = view.aging.borrow();
    let mut clock = aging.clock(view, competitor);

    let mut last: Option<Rank> = None;
    for entry in entries {
        let (tier, length) = terms(entry, &load);
        let age = age(view, clock, entry.group, false);
        let score = match turn {
            Turn::ByAge => score(view, &load, weight, entry.group, age) + length,
            Turn::ByUse => use_score(view, &load, weight),
        };
        let rank = Rank::new(tier, score, entry.group);
        entry.rank = last.filter(|last| *last > rank).unwrap_or(rank);
        last = Some(entry.rank);

        load.charge(&entry.group.requests);
        if age > 0 {
            clock = aging.after(view, clock, competitor, entry.group);
        }
    }
}
