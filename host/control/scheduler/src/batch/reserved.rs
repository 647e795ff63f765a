//! Whether a pod leaves room for the reservations on a node.
//!
//! The filters judge the node as it will be when a reservation begins: without the groups that have ended by then, and with
//! the reserved pods.

use super::reservations::Hold;
use super::state::Jobs;
use super::what_if::WhatIf;
use super::{Batch, NEVER};
use crate::class::{Unfit, bit, put_bit};
use crate::error::Failed;
use crate::framework::EventSet;
use crate::placement::Evaluator;
use crate::pod::Uid;
use crate::profile::Row;
use crate::table::{PodChange, Slot};
use orlop_apimachinery::protocol::planner::Time;
use std::collections::BTreeSet;
use std::time::Instant;

/// Pods with at least this priority are critical for the cluster, and ignore advance reservations.
const SYSTEM_CRITICAL: i32 = 2_000_000_000;

/// Selects what a pod must leave room for.
pub(super) struct Claims<'a> {
    /// The pass whose reservations count. Without it, those of the last plan count unless the pod has a higher priority.
    pub(super) what_if: Option<&'a WhatIf>,
    /// When the pod would run.
    pub(super) from: Time,
    pub(super) until: Time,
    pub(super) priority: i32,
}

impl Claims<'_> {
    /// Returns the feasible nodes on which a pod would not leave room: among all, or only `slot`.
    pub(super) fn without_room(
        &self,
        jobs: &Jobs,
        evaluator: &mut Evaluator<'_>,
        uid: &Uid,
        slot: Option<Slot>,
    ) -> Result<Vec<Slot>, Failed> {
        let pods = evaluator.pods();
        let all = self.what_if.map_or(&jobs.groups.holds.all, |what_if| &what_if.holds);
        let counts = |hold: &&Hold| {
            hold.at < self.until
                && self.from < hold.until
                && (self.what_if.is_some() || hold.priority >= self.priority)
        };

        let holds: Vec<&Hold> = all.iter().filter(counts).collect();
        // Pods without a queue have already been checked against nominated pods.
        let nominated = Some(pods.nominated()).filter(|it| self.what_if.is_some() && !it.is_empty());
        if holds.is_empty() && nominated.is_none() {
            return Ok(Vec::new());
        }

        let table = evaluator.table();
        let feasible = evaluator.feasible();
        let slots: BTreeSet<Slot> = match slot {
            Some(slot) => [slot].into(),
            None => {
                let others =
                    nominated.into_iter().flat_map(|it| it.nodes()).filter_map(|node| table.slot(node));
                holds.iter().flat_map(|hold| hold.pods.keys().copied()).chain(others).collect()
            }
        };

        let footprint = |uid: &Uid| pods.get(uid).map(|pod| &pod.footprint);
        let mut rows: Vec<Row<'_>> = Vec::new();
        for slot in slots.into_iter().filter(|slot| bit(feasible, *slot as usize)) {
            let here: Vec<&Hold> =
                holds.iter().copied().filter(|hold| hold.pods.contains_key(&slot)).collect();
            let times: BTreeSet<Time> = here.iter().map(|hold| hold.at.max(self.from)).collect();
            for time in times {
                let active: Vec<&Hold> =
                    here.iter().copied().filter(|hold| hold.at <= time && time < hold.until).collect();
                let is_gone = |uid: &&Uid| {
                    let Some(group) = jobs.members.get(uid).and_then(|it| jobs.groups.get(it.group?)) else {
                        return false;
                    };
                    let end = self
                        .what_if
                        .and_then(|it| it.started.get(&group.id))
                        .map_or(group.deadline, |(end, _)| *end);
                    self.what_if.is_none_or(|what_if| !what_if.absent.contains(&group.id))
                        && active.iter().any(|hold| hold.outlasts(group.id, end))
                };
                let started = self.what_if.and_then(|what_if| what_if.started_on.get(&slot));
                let present = pods.on_node(slot).iter().chain(started.into_iter().flatten());
                let gone = present.filter(is_gone).filter_map(footprint).map(PodChange::Remove);
                let reserved =
                    active.iter().filter_map(|hold| hold.pods.get(&slot)).flatten().filter_map(footprint);
                rows.push((slot, gone.chain(reserved.map(PodChange::Add)).collect()));
            }

            let name = table.name(slot).map_or("", |name| name);
            let others = nominated.into_iter().flat_map(|it| it.at_least(name, self.priority, uid));
            let others: Vec<_> = others.filter_map(footprint).map(PodChange::Add).collect();
            rows.extend((!others.is_empty()).then_some((slot, others)));
        }

        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let fits = evaluator.overlay(&rows)?;
        Ok(rows.iter().zip(fits).filter(|(_, fits)| !fits).map(|((slot, _), _)| *slot).collect())
    }
}

impl Batch {
    /// Returns the nodes that a pod without a queue must not use now because of advance reservations, or `None` if it
    /// ignores all reservations.
    fn closed_to(&mut self, evaluator: &Evaluator<'_>, uid: &Uid, now: Instant) -> Option<Vec<u64>> {
        if self.jobs.groups.holds.all.is_empty() && self.jobs.reservations.all.is_empty() {
            return None;
        }
        let time = self.time(now);
        self.jobs.reservations.select_nodes(evaluator.table());
        let pod = evaluator.pods().get(uid).filter(|pod| pod.priority < SYSTEM_CRITICAL)?;
        let is_daemon = pod.object.controller_ref().is_some_and(|owner| &*owner.kind == "DaemonSet");
        (!is_daemon).then(|| self.jobs.reservations.closed(&pod.key.0, &[], time, time + 1).0)
    }

    /// Returns the nodes that are reserved against a pod without a queue, as a bit set. It is empty if `best` is given
    /// and is not among them.
    pub(crate) fn barred(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        uid: &Uid,
        best: Option<Slot>,
        now: Instant,
    ) -> Result<Vec<u64>, Failed> {
        let Some(mut barred) = self.closed_to(evaluator, uid, now) else { return Ok(Vec::new()) };
        let priority = evaluator.pods().priority(uid);
        let claims = Claims { what_if: None, from: self.time(now), until: NEVER, priority };
        if let Some(best) = best
            && !bit(&barred, best as usize)
            && claims.without_room(&self.jobs, evaluator, uid, Some(best))?.is_empty()
        {
            return Ok(Vec::new());
        }

        barred.resize(evaluator.table().live().len(), 0);
        for slot in claims.without_room(&self.jobs, evaluator, uid, None)? {
            put_bit(&mut barred, slot as usize, true);
        }
        Ok(barred)
    }

    /// Adds the reserved nodes to the reasons why a pod without a queue does not fit. Preemption cannot help on them.
    pub(crate) fn with_barred(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        uid: &Uid,
        unfit: &Unfit,
        now: Instant,
    ) -> Result<Option<Unfit>, Failed> {
        let mut barred = self.barred(evaluator, uid, None, now)?;
        let Some(class) = evaluator.results().filter(|_| !barred.is_empty()) else {
            return Ok(None);
        };

        let mut unfit = unfit.clone();
        let count =
            barred.iter().zip(class.feasible()).map(|(barred, fits)| (barred & fits).count_ones()).sum();
        if count > 0 {
            unfit.reasons.push(("node(s) were reserved for the batch queue".to_owned(), count));
        }

        let priority = evaluator.pods().priority(uid);
        let holds = self.jobs.groups.holds.all.iter().filter(|hold| hold.priority >= priority);
        holds.flat_map(|hold| hold.pods.keys()).for_each(|slot| put_bit(&mut barred, *slot as usize, true));
        unfit.resolvable.iter_mut().zip(&barred).for_each(|(word, barred)| *word &= !barred);
        unfit.events = unfit.events.or(EventSet::POD_DELETE);
        Ok(Some(unfit))
    }
}
