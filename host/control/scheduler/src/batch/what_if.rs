//! Evaluates a planner's steps on the node table, without any effect on the cluster.
//!
//! The pods of kept starts are added to the table, and the groups that a step assumes to have ended are taken out of it.
//! They stay out until a step needs them back, so that similar questions in a row are cheap.

use super::limits::LimitUse;
use super::reservations::Hold;
use super::search::{Domains, Effort, Freed, Placed, Timing};
use super::state::Jobs;
use super::{NEVER, UNKNOWN};
use crate::placement::Placer;
use crate::pod::Uid;
use crate::table::Slot;
use orlop_apimachinery::protocol::planner::{GroupId, Step, Time};
use orlop_devices::Selector;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

/// The state of one pass.
#[derive(Default)]
pub(super) struct WhatIf {
    pub(super) now: Time,
    /// Whether answers say in detail why a group does not fit, which costs a call to each plugin.
    pub(super) explains: bool,
    /// Whether questions were left unevaluated because the pass had reached its limits.
    pub(super) is_cut_short: bool,
    pub(super) effort: Effort,
    pub(super) limits: LimitUse,
    /// The kept steps, each with the pods that it places.
    pub(super) steps: Vec<(Step, Placed)>,
    /// The groups that have a kept step.
    planned: BTreeSet<GroupId>,
    /// The groups of kept starts: when each ends, and the position of its step.
    pub(super) started: BTreeMap<GroupId, (Time, usize)>,
    /// Their pods, by node.
    pub(super) started_on: HashMap<Slot, Vec<Uid>>,
    pub(super) holds: Vec<Hold>,
    pub(super) preferred_devices: BTreeMap<GroupId, Arc<Selector>>,
    /// The groups whose pods are out of the table.
    pub(super) absent: BTreeSet<GroupId>,
    /// The pods without a queue that the last `check` has left out of the table.
    pub(super) absent_unqueued: Placed,
}

impl WhatIf {
    pub(super) fn new(now: Time, explains: bool) -> Self {
        Self { now, explains, ..Self::default() }
    }
}

/// Why a step is not possible.
pub(super) struct Impossible {
    /// The answer's `reason`, which most causes leave empty.
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl From<String> for Impossible {
    fn from(message: String) -> Self {
        Self { reason: "", message }
    }
}

/// Tries steps on the table. It cannot change the jobs.
pub(super) struct Trial<'a> {
    pub(super) jobs: &'a Jobs,
    pub(super) placer: &'a mut Placer,
    pub(super) domains: &'a mut Domains,
}

impl Trial<'_> {
    /// Evaluates a step, and adds it to the plan if it is possible and `keep` is set. Returns the answer's message.
    ///
    /// # Errors
    /// Why it is not possible, for the group's user.
    pub(super) fn evaluate_step(
        &mut self,
        what_if: &mut WhatIf,
        mut step: Step,
        keep: bool,
        now: Instant,
    ) -> Result<String, Impossible> {
        let id = step.group();
        let time = what_if.now;
        let group = self.jobs.groups.get(id).ok_or_else(|| format!("there is no group {id}"))?;
        let is_eviction = matches!(step, Step::Evict { .. });
        if is_eviction && !group.is_running() || !is_eviction && !group.is_startable() {
            return Err(
                format!("group {id} is not {}", if is_eviction { "running" } else { "waiting" }).into()
            );
        }

        if what_if.planned.contains(&id) && !matches!(step, Step::Check { .. }) {
            return Err(format!("the plan already has a step for group {id}").into());
        }

        if !matches!(step, Step::Check { .. }) {
            self.restore_unqueued(what_if);
        }

        let priority = group.priority;
        let completes = group.completes;
        let placed = match &mut step {
            Step::Evict { message, .. } => {
                super::pass::clip(message);
                Vec::new()
            }
            Step::Check { .. } => {
                let others =
                    self.ended_by(what_if, NEVER).filter(|other| Some(*other) != completes).collect();
                self.set_absent(what_if, others);
                return self.answer_check(what_if, id, now);
            }
            Step::Start { until, .. } => {
                let end = group.end(time);
                let until = until.map_or(end, |until| until.max(time + 1));
                self.set_absent(what_if, BTreeSet::new());
                let timing = Timing { at: time, until, closed: (time, end) };
                let placed = self.place_group(what_if, id, timing, Freed::default(), now)?;
                if keep {
                    what_if.limits.start(self.jobs, group, &placed, until);
                    what_if.started.insert(id, (until, what_if.steps.len()));
                    placed.iter().for_each(|(uid, slot)| {
                        what_if.started_on.entry(*slot).or_default().push(uid.clone())
                    });
                } else {
                    self.unplace(&placed);
                }
                placed
            }
            Step::Reserve { at, without, .. } => {
                let at = at.map_or(UNKNOWN, |at| at.clamp(time, UNKNOWN));
                let is_known =
                    |other: &GroupId| what_if.started.contains_key(other) || self.is_running(*other);
                if let Some(other) = without.iter().find(|other| !is_known(other)) {
                    return Err(format!("group {other} is not running").into());
                }
                let from = if at == UNKNOWN { time } else { at };
                let timing = Timing { at, until: group.end(at), closed: (from, group.end(from)) };
                self.reserve_group(what_if, (id, priority), timing, without, keep, now)?
            }
            Step::Preempt { victims, .. } => {
                if let Some(other) =
                    victims.iter().find(|other| !self.is_running(**other) || Some(**other) == completes)
                {
                    return Err(format!("group {other} cannot be a victim").into());
                }
                if let Some(other) = victims.iter().find(|other| self.is_protected(**other, time)) {
                    return Err(format!("group {other} has not run for its queue's minRunTime").into());
                }

                let end = group.end(time);
                let timing = Timing { at: time, until: end, closed: (time, end) };
                self.reserve_group(what_if, (id, priority), timing, victims, keep, now)?
            }
        };

        if keep {
            what_if.planned.insert(id);
            what_if.steps.push((step, placed));
        }
        Ok(String::new())
    }

    fn is_running(&self, id: GroupId) -> bool {
        self.jobs.groups.get(id).is_some_and(|group| !group.is_waiting())
    }

    /// Whether a group has run for too short a time to be a victim.
    fn is_protected(&self, id: GroupId, time: Time) -> bool {
        let Some(group) = self.jobs.groups.get(id).filter(|group| group.is_running()) else { return false };
        let min_run_time = self.jobs.admission.queues.min_run_time(&group.submission.queue);
        min_run_time > 0 && group.started.is_some_and(|started| time - started < min_run_time)
    }

    /// Returns the running and started groups that have ended by a time.
    fn ended_by<'a>(&'a self, what_if: &'a WhatIf, time: Time) -> impl Iterator<Item = GroupId> + 'a {
        let running = self.jobs.groups.deadlines().range(..=(time, GroupId::MAX)).map(|(_, id)| *id);
        running.chain(what_if.started.iter().filter(move |(_, (end, _))| *end <= time).map(|(id, _)| *id))
    }

    fn reserve_group(
        &mut self,
        what_if: &mut WhatIf,
        (group, priority): (GroupId, i32),
        timing: Timing,
        without: &[GroupId],
        keep: bool,
        now: Instant,
    ) -> Result<Placed, String> {
        let absent = self.ended_by(what_if, timing.at).chain(without.iter().copied()).collect();
        self.set_absent(what_if, absent);
        let mut placed = self.place_group(what_if, group, timing, Freed::default(), now)?;
        self.unplace(&placed);
        if keep {
            // This is a second search so that the answer does not depend on `keep`.
            if !what_if.absent.is_empty()
                && let Ok(better) = self.place_group(what_if, group, timing, self.freed(what_if), now)
            {
                self.unplace(&better);
                placed = better;
            }

            if let Some(group) = self.jobs.groups.get(group) {
                what_if.limits.reserve(self.jobs, group, &placed, timing.until);
            }
            let mut pods: BTreeMap<Slot, Vec<Uid>> = BTreeMap::new();
            placed.iter().for_each(|(uid, slot)| pods.entry(*slot).or_default().push(uid.clone()));
            let without = without.iter().copied().collect();
            what_if.holds.push(Hold { group, priority, at: timing.at, until: timing.until, without, pods });
        }
        Ok(placed)
    }

    /// Returns what the absent groups leave free.
    fn freed(&self, what_if: &WhatIf) -> Freed {
        let pods = what_if.absent.iter().flat_map(|id| self.pods_of(what_if, *id));
        let requests = pods.filter_map(|(uid, slot)| Some((slot, &self.jobs.members.get(&uid)?.requests)));
        let reserved = self.jobs.groups.holds.all.iter().flat_map(|hold| hold.pods.keys().copied());
        Freed::new(requests, &reserved.collect())
    }

    /// Returns the pods of a running or started group.
    fn pods_of(&self, what_if: &WhatIf, id: GroupId) -> Placed {
        if let Some((_, placed)) = what_if.started.get(&id).and_then(|(_, at)| what_if.steps.get(*at)) {
            return placed.clone();
        }

        let members = self.jobs.groups.get(id).into_iter().flat_map(|group| group.members.values());
        members.filter_map(|uid| Some((uid.clone(), self.placer.pods().get(uid)?.slot()?))).collect()
    }

    /// Makes exactly these groups absent from the table.
    fn set_absent(&mut self, what_if: &mut WhatIf, absent: BTreeSet<GroupId>) {
        let before = std::mem::replace(&mut what_if.absent, absent);
        let back = before.difference(&what_if.absent).map(|id| (id, 1));
        for (id, sign) in back.chain(what_if.absent.difference(&before).map(|id| (id, -1))) {
            let pods = self.pods_of(what_if, *id);
            pods.iter().for_each(|(uid, slot)| self.placer.shift(uid, *slot, sign));
        }
    }

    /// Takes hypothetical pods out of the table.
    pub(super) fn unplace(&mut self, placed: &Placed) {
        placed.iter().for_each(|(uid, slot)| self.placer.shift(uid, *slot, -1));
    }

    /// Restores the table.
    pub(super) fn undo(&mut self, what_if: &mut WhatIf) {
        self.restore_unqueued(what_if);
        self.set_absent(what_if, BTreeSet::new());
        for (_, at) in std::mem::take(&mut what_if.started).into_values() {
            if let Some((_, placed)) = what_if.steps.get(at) {
                self.unplace(placed);
            }
        }
    }
}
