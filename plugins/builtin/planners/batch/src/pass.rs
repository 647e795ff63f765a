//! One pass: takes the steps of the plan.

mod drain;
mod independent;
mod preempt;
mod renew;
mod reserve;
mod resume;
mod sweep;
mod victims;

use crate::aging::Competitor;
use crate::backlog::Class;
use crate::budgets::Budgets;
use crate::memory::{FailedSearch, Holders, Memory, Reservation};
use crate::order::{Order, Outcome, Turn};
use crate::partitions::Partition;
use crate::planner::View;
use crate::room::Room;
use crate::tree::{CLUSTER, QueueId, UNKNOWN};
use crate::unfit::{self, Unfit};
use orlop_sdk::planner::{Group, GroupId, Host, Question, State, Step, Time};
use std::collections::{BTreeMap, BTreeSet};

/// After starting this many pods, a pass ends, and the next one continues.
const MAX_STARTED_PODS: u32 = 256;
/// After this many refusals by the host, a pass leaves the remaining groups to the sweep.
const MAX_REFUSALS: u32 = 64;
/// The most groups that a pass goes past in its search for one that can get a reservation.
const MAX_PASSED: u32 = 32;
/// After `check` steps of this [`cost`], a pass leaves further ones to the next.
const MAX_CHECK_COST: u32 = 64;
/// After questions about reservations and victims of this [`cost`], a pass begins no further search for them.
const MAX_SEARCH_COST: u32 = 512;
/// The host takes the groups that a question assumes to have ended off their nodes. This many cost like another question.
const GROUPS_PER_QUESTION: usize = 64;
/// The most groups that are evicted for advance reservations in a pass.
const MAX_EVICTIONS: usize = 1_000;
/// The time before a search that has failed is repeated.
const RETRY_INTERVAL: Time = 5_000;
/// The same, if nothing has happened that could make room.
const IDLE_RETRY_INTERVAL: Time = 600_000;

/// Returns the cost of a question that assumes this many groups to have ended. A simple question costs 1.
fn cost(ended: usize) -> u32 {
    u32::try_from(1 + ended / GROUPS_PER_QUESTION).unwrap_or(u32::MAX)
}

#[derive(Default)]
struct Effort {
    started_pods: u32,
    refusals: u32,
    check_cost: u32,
    passed: u32,
    search_questions: u32,
    search_cost: u32,
    /// By queue.
    failed_preemptions: BTreeMap<QueueId, u32>,
}

pub(crate) struct Pass<'a> {
    pub(crate) view: View<'a>,
    pub(crate) host: &'a Host,
    pub(crate) memory: &'a mut Memory,
    pub(crate) room: Room<'a>,
    pub(crate) budgets: Budgets<'a>,
    /// Becomes the next pass's `memory.holders`.
    pub(crate) holders: Holders,
    pub(crate) started: BTreeSet<GroupId>,
    /// The groups that this pass has found not to fit, with the reason.
    pub(crate) unfit: BTreeMap<GroupId, Unfit>,
    /// The groups that start, preempt or have a reservation.
    placed: Vec<&'a Group>,
    considered: BTreeSet<GroupId>,
    /// The running groups in the order in which they are evicted, once that is needed.
    eviction_order: Option<Vec<(QueueId, &'a Group)>>,
    effort: Effort,
    /// Whether no further group is considered, because the next pass has to continue.
    is_cut_short: bool,
    wake_at: Option<Time>,
}

impl<'a> Pass<'a> {
    pub(crate) fn new(view: View<'a>, host: &'a Host, memory: &'a mut Memory) -> Self {
        Self {
            view,
            host,
            memory,
            room: Room::new(view.cluster, view.tree),
            budgets: Budgets::new(view.cluster, view.tree),
            holders: Holders::default(),
            started: BTreeSet::new(),
            unfit: BTreeMap::new(),
            placed: Vec::new(),
            considered: BTreeSet::new(),
            eviction_order: None,
            effort: Effort::default(),
            is_cut_short: false,
            wake_at: None,
        }
    }

    pub(crate) async fn run(&mut self) {
        let mut before = std::mem::take(&mut self.memory.holders);
        self.resume(&mut before).await;
        self.expire_protection();
        self.clear_windows().await;
        for &id in &self.view.backlog.completing {
            if let Some(group) = self.eligible(id).filter(|_| self.effort.refusals < MAX_REFUSALS)
                && self.start(group).await != Outcome::Placed
            {
                self.preempt(group).await;
            }
        }
        for (id, victims) in &before.preemptors {
            if let Some(group) = self.eligible(*id)
                && self.start(group).await != Outcome::Placed
                && !self.keep_preempting(group, victims).await
            {
                self.considered.remove(id);
            }
        }
        self.renew_reservations(before.reservations).await;
        let pinned = self.keep_limits(&before.limits);
        self.serve_in_order(&pinned).await;
        if !self.is_cut_short {
            self.reserve_independent().await;
            self.memory.turn = Turn::ByAge;
        }
        self.measure_drains();
        if let Some(end) = self.memory.protection_ends {
            self.wake(end);
        }
    }

    /// Returns when the next pass is due, and the groups that cannot fit.
    pub(crate) fn finish(mut self) -> (Option<Time>, BTreeMap<GroupId, Unfit>) {
        self.memory.holders = std::mem::take(&mut self.holders);
        self.memory.arrived.clear();
        (self.wake_at, self.unfit)
    }

    fn wake(&mut self, at: Time) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Ends the pass, and asks for another at once. Call it only after making progress.
    fn cut_short(&mut self) {
        self.is_cut_short = true;
        self.wake(self.view.cluster.now);
    }

    /// Evicts the groups that run on the nodes of an advance reservation that has begun.
    async fn clear_windows(&mut self) {
        let cluster = self.view.cluster;
        let mut evicted = BTreeSet::new();
        for window in &cluster.reservations {
            [window.start, window.end]
                .into_iter()
                .filter(|at| *at > cluster.now)
                .for_each(|at| self.wake(at));
            for &group in &window.conflicts {
                let runs = cluster.running.get(&group).is_some_and(|group| group.state == State::Running);
                if runs && evicted.len() < MAX_EVICTIONS && evicted.insert(group) {
                    let message = format!("The advance reservation {} needs the job's nodes.", window.name);
                    // A group that the host does not evict is a conflict in the next pass again.
                    _ = self.host.take(Step::Evict { group, message }).await;
                }
            }
        }
    }

    /// Whether neither a pause nor a budget keeps a group from starting.
    fn is_allowed(&mut self, group: &Group) -> bool {
        let tree = self.view.tree;
        let queue = tree.find(&group.queue);
        queue != CLUSTER && tree[queue].paused_by.is_none() && self.budgets.overdraft(group).is_none()
    }

    /// Returns a group that is allowed to start and has not been considered yet, and marks it as considered.
    fn eligible(&mut self, id: GroupId) -> Option<&'a Group> {
        self.view
            .cluster
            .waiting
            .get(&id)
            .filter(|group| self.is_allowed(group) && self.considered.insert(id))
    }

    async fn serve_in_order(&mut self, pinned: &[&'a Group]) {
        let tree = self.view.tree;
        let mut order = Order::new(self.view, &self.room, self.memory, &self.placed, pinned);
        if !self.may_add_reservation() {
            for claim in self.room.claims(CLUSTER) {
                let queue = tree.find(&claim.group.queue);
                if !self.has_higher_priority(claim.group) {
                    order.backfill(queue, &self.room, |class| self.may_fit(queue, class));
                }
            }
        }
        while let Some((group, is_backfill)) = order.peek().filter(|_| !self.is_cut_short) {
            if is_backfill && self.effort.refusals >= MAX_REFUSALS {
                order.has_left_out = true;
                order.pop(Outcome::Blocked, &self.room);
                continue;
            }

            let queue = tree.find(&group.queue);
            let is_candidate = !is_backfill && !self.holders.contains(group.id);
            let outcome = self.consider(group, is_backfill).await;
            if is_candidate && self.holders.contains(group.id) {
                self.memory.note(group.id).turn = order.turn(queue);
            }

            order.pop(outcome, &self.room);
            if matches!(outcome, Outcome::Blocked | Outcome::Refused) || order.is_stalled(queue) {
                order.backfill(queue, &self.room, |class| self.may_fit(queue, class));
            }
            if self.effort.started_pods >= MAX_STARTED_PODS {
                self.cut_short();
            }
        }
        if order.has_left_out && !self.is_cut_short {
            self.sweep().await;
        }
        self.budgets.next_renewal().into_iter().for_each(|at| self.wake(at));
    }

    /// Whether a group with a higher priority waits in the same queue.
    fn has_higher_priority(&self, group: &Group) -> bool {
        let mut firsts = self.view.backlog.lines(&group.queue).filter_map(|(_, line)| line.places.first());
        firsts.any(|first| first.priority.0 > group.priority)
    }

    /// Rules out most of the classes that can neither start nor preempt, without looking up their groups.
    fn may_fit(&self, queue: QueueId, class: &Class) -> bool {
        let end = class.time_limit.map_or(UNKNOWN, |limit| self.view.cluster.now.saturating_add(limit));
        let has_room =
            self.view.tree[queue].path.iter().all(|&q| self.room.shortage(q, &class.requests).is_none());
        (has_room && self.room.delayed(CLUSTER, &class.requests, end).next().is_none())
            || self.may_preempt(queue, class.priority, &class.requests)
    }

    async fn consider(&mut self, group: &'a Group, is_backfill: bool) -> Outcome {
        if !self.considered.insert(group.id) {
            return Outcome::Skipped;
        }
        if let Some(cause) = unfit::by_totals(self.view.cluster, self.view.tree, group) {
            self.unfit.insert(group.id, cause);
            return Outcome::Skipped;
        }
        if !self.is_allowed(group) {
            return Outcome::Passed;
        }
        let outcome = self.start(group).await;
        if outcome == Outcome::Placed && !is_backfill {
            self.charge_turn(group);
        }
        if outcome == Outcome::Placed || self.preempt(group).await {
            return Outcome::Placed;
        }

        // The other users of the queue keep their turn.
        let outcome = if self.room.waits_for_user_limit(group) { Outcome::Passed } else { outcome };

        let displaced = self.displaced_by(group);
        let waits_for_limit = self.room.obstacle(group).is_some_and(|obstacle| obstacle.queue() != CLUSTER);
        let is_next = !is_backfill && !waits_for_limit && self.may_add_reservation();
        let claims_limit = !is_backfill && waits_for_limit && self.may_claim_limit(group);
        if is_next
            && group.time_limit.is_none()
            && displaced.is_none()
            && !self.holders.reservations.is_empty()
        {
            // It cannot end before the reservations that exist, but a group behind it may.
            return self.pass_over(outcome);
        }
        if displaced.is_none() && !is_next && !claims_limit {
            return outcome;
        }
        // Nothing is kept for a group that can never use it.
        match self.check(group).await {
            None => return outcome,
            Some(false) => return Outcome::Skipped,
            Some(true) => {}
        }
        let reservation = Reservation::pending(group.id, self.view.cluster.now);
        // The check has found its partition, which can rule out a reservation on other nodes.
        if let Some(position) = self.displaced_by(group).filter(|_| !waits_for_limit) {
            self.memory.note(group.id).has_displaced = true;
            self.holders.reservations[position] = reservation;
            self.memory.changed();
            self.cut_short();
        } else if claims_limit {
            self.memory.number_claim(group.id);
            self.claim_limits(group);
        } else if is_next {
            // A further reservation must end before the others begin.
            let horizon = self.holders.reservations.iter().map(|other| other.at).min();
            let is_reserved =
                self.may_search_reservation(group) && self.reserve(group, &reservation, horizon).await;
            if !is_reserved || self.may_add_reservation() {
                return self.pass_over(outcome);
            }
        }
        outcome
    }

    /// Lets the groups behind one that waits keep their turn, unless that was done too often.
    const fn pass_over(&mut self, outcome: Outcome) -> Outcome {
        self.effort.passed += 1;
        if self.effort.passed <= MAX_PASSED { Outcome::Passed } else { outcome }
    }

    /// Returns the position of a reservation that a group may take over.
    fn displaced_by(&self, group: &Group) -> Option<usize> {
        if self.memory.notes.get(&group.id).is_some_and(|note| note.has_displaced) {
            return None;
        }
        let holder = |reservation: &Reservation| self.view.cluster.waiting.get(&reservation.group);
        self.holders.reservations.iter().position(|r| {
            holder(r).is_some_and(|other| {
                self.room.outranks(group, other) && self.memory.partitions.share_nodes(group.id, other.id)
            })
        })
    }

    async fn start(&mut self, group: &'a Group) -> Outcome {
        if self.room.obstacle(group).is_some() {
            return Outcome::Blocked;
        }
        if let Err(message) = self.host.take(Step::Start { group: group.id, until: None }).await {
            self.effort.refusals += 1;
            self.memory.note(group.id).refusal = Some(message);
            return Outcome::Refused;
        }
        self.effort.started_pods += group.pods.max(1);
        self.started.insert(group.id);
        self.room.start(group);
        self.view.aging.borrow_mut().charge_queues(self.view, group);
        self.place(group);
        Outcome::Placed
    }

    /// Charges a group's user. After a drain, turns are free, so that a series of large groups keeps its age.
    fn charge_turn(&self, group: &Group) {
        if !self.is_recovering() {
            let user = Competitor::User(self.view.tree.find(&group.queue), &group.user);
            self.view.aging.borrow_mut().charge(self.view, user, group);
        }
    }

    /// Records that a group starts, preempts or has a reservation.
    fn place(&mut self, group: &'a Group) {
        self.budgets.charge(group);
        self.placed.push(group);
        self.holders.limits.retain(|id| *id != group.id);
    }

    /// Returns whether a group fits if no other group runs, or `None` if that has to wait for the next pass.
    async fn check(&mut self, group: &Group) -> Option<bool> {
        if self.memory.note(group.id).is_checked {
            return Some(true);
        }
        if self.effort.check_cost >= MAX_CHECK_COST {
            self.wake(self.view.cluster.now);
            return None;
        }
        self.effort.check_cost += cost(self.view.cluster.running.len());
        self.check_all(&[group.id]).await;
        Some(!self.unfit.contains_key(&group.id))
    }

    /// Asks the host whether groups fit if no other group runs, and on which nodes.
    async fn check_all(&mut self, groups: &[GroupId]) {
        let cluster = self.view.cluster;
        let questions = groups.iter().map(|&group| Question { step: Step::Check { group }, keep: false });
        let answers = self.host.ask_all(questions.collect()).await;

        for (&id, answer) in groups.iter().zip(answers) {
            self.memory.note(id).is_checked = answer.possible;
            if !answer.possible {
                self.unfit.insert(id, unfit::by_host(answer));
            } else if let Some(group) = cluster.waiting.get(&id) {
                self.memory.partitions.insert(group, Partition::new(cluster, group, &answer.message));
            }
        }
    }

    /// Asks a question of a search, and returns whether the step is possible.
    async fn probe(&mut self, step: Step, keep: bool) -> bool {
        self.effort.search_cost += match &step {
            Step::Preempt { victims: ended, .. } | Step::Reserve { without: ended, .. } => cost(ended.len()),
            _ => 1,
        };
        self.effort.search_questions += 1;
        if keep { self.host.take(step).await } else { self.host.ask(step).await }.is_ok()
    }

    const fn failed_search(&self) -> FailedSearch {
        FailedSearch { at: self.view.cluster.now, generation: self.memory.generation }
    }

    /// Whether a search can begin, given its last failure. If not, a later pass is requested.
    fn may_search(&mut self, failed: Option<FailedSearch>) -> bool {
        let retry_after = failed.map(|failed| {
            failed.at
                + if failed.generation == self.memory.generation {
                    IDLE_RETRY_INTERVAL
                } else {
                    RETRY_INTERVAL
                }
        });

        let now = self.view.cluster.now;
        let is_tired = self.effort.search_cost >= MAX_SEARCH_COST;
        let postponed = retry_after.filter(|after| *after > now).or(is_tired.then_some(now + RETRY_INTERVAL));
        postponed.into_iter().for_each(|until| self.wake(until));
        postponed.is_none()
    }
}
