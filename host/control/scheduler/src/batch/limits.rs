//! Enforces the limits of each user and those on GPU types, whichever planner is in use.
//!
//! A planner cannot do that alone: it sees no nodes, and one that is older than these limits ignores them. A planner that
//! knows them only avoids asking for steps that are refused here.

use super::gpu_types::{GpuTypes, LimitedType};
use super::groups::Group;
use super::reservations::Hold;
use super::search::{Placed, Timing};
use super::state::Jobs;
use super::what_if::WhatIf;
use crate::class::{bit, put_bit};
use crate::devices::WHOLE;
use crate::placement::Placer;
use crate::pod::Uid;
use crate::table::Slot;
use orlop_apimachinery::protocol::planner::{CANNOT_FIT, GroupId, Time};
use std::collections::HashMap;
use std::sync::Arc;

/// An entry of a queue's `userLimit`, or one of its `limit` that names a GPU type.
pub(super) struct Limit {
    /// Unique among all queues.
    pub(super) id: usize,
    pub(super) per_user: bool,
    /// What pods request.
    pub(super) resource: usize,
    pub(super) amount: i64,
    pub(super) gpu_type: Option<LimitedType>,
    /// Names it in a message.
    pub(super) description: Arc<str>,
}

/// The groups that share a limit.
#[derive(PartialEq, Eq, Hash)]
struct Scope {
    limit: usize,
    user: Option<String>,
}

impl Limit {
    fn scope(&self, group: &Group) -> Scope {
        Scope { limit: self.id, user: self.per_user.then(|| group.submission.user.clone()) }
    }

    /// Returns the thousandths that a pod counts with on a node that the limit covers.
    fn request(&self, jobs: &Jobs, uid: &Uid) -> i64 {
        jobs.members.get(uid).map_or(0, |member| jobs.resources.thousandths(&member.requests, self.resource))
    }

    /// Returns the thousandths that a waiting group counts with on any nodes.
    fn least_use(&self, jobs: &Jobs, group: &Group) -> i64 {
        match &self.gpu_type {
            Some(gpu_type) => GpuTypes::of(jobs).required(group, gpu_type),
            None => jobs.resources.thousandths(&group.requests, self.resource),
        }
    }
}

/// What a group has of a limit, in thousandths.
struct Use {
    group: GroupId,
    amount: i64,
    end: Time,
}

#[derive(Default)]
struct Uses {
    /// With the groups that the pass starts.
    running: Vec<Use>,
    /// The groups that the pass has made a reservation for.
    reserved: Vec<Use>,
    /// The waiting groups that can use no other GPU type, oldest first.
    waiting: Vec<Use>,
}

impl Uses {
    /// Returns the most that is in use at any time while a further group would run.
    fn peak(&self, what_if: &WhatIf, timing: Option<Timing>) -> i64 {
        let present = || self.running.iter().filter(|it| !what_if.absent.contains(&it.group));
        let at_first = sum(present());
        let Some(timing) = timing else { return at_first };

        let hold = |it: &Use| what_if.holds.iter().find(|hold| hold.group == it.group);
        let reserved: Vec<(&Use, &Hold)> =
            self.reserved.iter().filter_map(|it| Some((it, hold(it)?))).collect();
        let overlapping =
            reserved.iter().filter(|(_, hold)| hold.at < timing.until && timing.at < hold.until);

        let at_time = |time: Time| {
            let active = || reserved.iter().filter(|(_, hold)| (hold.at..hold.until).contains(&time));
            let remaining = present().filter(|it| !active().any(|(_, hold)| hold.outlasts(it.group, it.end)));
            sum(remaining.chain(active().map(|(it, _)| *it)))
        };
        overlapping.map(|(_, hold)| at_time(hold.at.max(timing.at))).fold(at_first, i64::max)
    }

    /// Whether a group that is older than `group` waits because only `left` remains.
    fn has_older_waiter(&self, group: GroupId, left: i64) -> bool {
        let is_planned = |id| self.running.iter().chain(&self.reserved).any(|it| it.group == id);
        self.waiting
            .iter()
            .take_while(|it| it.group < group)
            .any(|it| it.amount > left && !is_planned(it.group))
    }
}

fn sum<'a>(uses: impl Iterator<Item = &'a Use>) -> i64 {
    uses.map(|it| it.amount).fold(0, i64::saturating_add)
}

/// The use of all limits during a pass.
#[derive(Default)]
pub(super) struct LimitUse {
    scopes: HashMap<Scope, Uses>,
    /// By limit, the nodes of its GPU type as a bit set.
    nodes: HashMap<usize, Arc<[u64]>>,
}

impl LimitUse {
    pub(super) fn new(jobs: &Jobs, placer: &Placer) -> Self {
        let mut this = Self::default();
        let queues = &jobs.admission.queues;
        if queues.all_limits().next().is_none() {
            return this;
        }

        for limit in queues.all_limits() {
            let Some(gpu_type) = &limit.gpu_type else { continue };
            let mut nodes = vec![0; placer.table().live().len()];
            for slot in placer.table().live_slots() {
                put_bit(&mut nodes, slot as usize, gpu_type.is_on(placer.table(), slot));
            }
            this.nodes.insert(limit.id, nodes.into());
        }

        for group in jobs.groups.deadlines().iter().filter_map(|(_, id)| jobs.groups.get(*id)) {
            let pods = group.members.values();
            let placed: Placed =
                pods.filter_map(|uid| Some((uid.clone(), placer.pods().get(uid)?.slot()?))).collect();
            this.add(jobs, group, &placed, group.deadline, |uses| &mut uses.running);
        }

        if !this.nodes.is_empty() {
            this.add_waiting(jobs);
        }
        this
    }

    fn add_waiting(&mut self, jobs: &Jobs) {
        let can_fit = |group: &&Group| group.status.as_ref().is_none_or(|status| status.reason != CANNOT_FIT);
        for group in jobs.groups.all().values().filter(|group| group.is_startable()).filter(can_fit) {
            let limits = jobs.admission.queues.limits(&group.submission.queue);
            for limit in limits.filter(|limit| limit.gpu_type.is_some()) {
                let amount = limit.least_use(jobs, group);
                if (1..=limit.amount.saturating_mul(WHOLE)).contains(&amount) {
                    let uses = self.scopes.entry(limit.scope(group)).or_default();
                    uses.waiting.push(Use { group: group.id, amount, end: group.deadline });
                }
            }
        }
    }

    /// Records a `start` step that is kept.
    pub(super) fn start(&mut self, jobs: &Jobs, group: &Group, placed: &Placed, end: Time) {
        self.add(jobs, group, placed, end, |uses| &mut uses.running);
    }

    /// Records a `reserve` or `preempt` step that is kept.
    pub(super) fn reserve(&mut self, jobs: &Jobs, group: &Group, placed: &Placed, end: Time) {
        self.add(jobs, group, placed, end, |uses| &mut uses.reserved);
    }

    fn add(
        &mut self,
        jobs: &Jobs,
        group: &Group,
        placed: &Placed,
        end: Time,
        list: fn(&mut Uses) -> &mut Vec<Use>,
    ) {
        for limit in jobs.admission.queues.limits(&group.submission.queue) {
            let nodes = self.nodes.get(&limit.id);
            let covered =
                placed.iter().filter(|(_, slot)| nodes.is_none_or(|nodes| bit(nodes, *slot as usize)));
            let amount = covered.map(|(uid, _)| limit.request(jobs, uid)).fold(0, i64::saturating_add);
            if amount > 0 {
                list(self.scopes.entry(limit.scope(group)).or_default()).push(Use {
                    group: group.id,
                    amount,
                    end,
                });
            }
        }
    }
}

/// What a group may still take on the nodes of a GPU type, which is less than it requests in total.
pub(super) struct Allowance {
    pub(super) resource: usize,
    nodes: Arc<[u64]>,
    /// In thousandths.
    pub(super) left: i64,
    pub(super) description: Arc<str>,
}

impl Allowance {
    pub(super) fn covers(&self, slot: Slot) -> bool {
        bit(&self.nodes, slot as usize)
    }
}

/// Returns the limits that restrict a group's choice of nodes. Without `timing`, reservations and waiting groups are ignored.
///
/// # Errors
/// If the group exceeds a limit on any nodes.
pub(super) fn allowances(
    jobs: &Jobs,
    what_if: &WhatIf,
    group: &Group,
    timing: Option<Timing>,
) -> Result<Vec<Allowance>, String> {
    let mut allowances = Vec::new();
    for limit in jobs.admission.queues.limits(&group.submission.queue) {
        let uses = what_if.limits.scopes.get(&limit.scope(group));
        let used = uses.map_or(0, |uses| uses.peak(what_if, timing));
        let mut left = limit.amount.saturating_mul(WHOLE).saturating_sub(used).max(0);

        let least = limit.least_use(jobs, group);
        if least > left {
            return Err(format!("it would exceed {}", limit.description));
        }

        // A planner keeps a limit for a large group, but it does not know which type a group with a choice will get.
        if timing.is_some() && uses.is_some_and(|uses| uses.has_older_waiter(group.id, left)) {
            left = least;
        }

        if let Some(nodes) = what_if.limits.nodes.get(&limit.id)
            && jobs.resources.thousandths(&group.requests, limit.resource) > left
        {
            let description = limit.description.clone();
            allowances.push(Allowance { resource: limit.resource, nodes: nodes.clone(), left, description });
        }
    }
    Ok(allowances)
}
