//! A mock host whose cluster is one pool of GPUs and CPUs. The scheduler's tests run the planner with real nodes.

use crate::BatchPlanner;
use orlop_sdk::planner::*;
use std::collections::BTreeMap;

/// How long an evicted group takes to stop.
pub(crate) const GRACE: Time = 30_000;

pub(crate) struct Pool {
    driver: Driver<BatchPlanner>,
    pub(crate) now: Time,
    pub(crate) size: Amounts,
    /// For the next pass.
    pub(crate) changes: Changes,
    /// The groups that fit on no node.
    pub(crate) misfits: Vec<GroupId>,
    pub(crate) waiting: BTreeMap<GroupId, Group>,
    pub(crate) running: BTreeMap<GroupId, Group>,
    run_times: BTreeMap<GroupId, Time>,
    accounts: BTreeMap<(String, String), Account>,
    pub(crate) wake_at: Option<Time>,
    /// The steps of the last pass.
    pub(crate) steps: Vec<Step>,
    pub(crate) questions: usize,
    pub(crate) statuses: BTreeMap<GroupId, Status>,
    pub(crate) started: BTreeMap<GroupId, Time>,
    pub(crate) evicted: Vec<GroupId>,
    pub(crate) reports: bool,
}

impl Pool {
    pub(crate) fn new(config: &str, gpus: i64, queues: Vec<Queue>) -> Self {
        let resources = Some(vec!["nvidia.com/gpu".to_owned(), "cpu".to_owned()]);
        Self {
            driver: Driver::new(BatchPlanner::new(config.as_bytes()).unwrap()),
            now: 0,
            size: Amounts(vec![gpus, 100_000]),
            changes: Changes { full: true, resources, queues: Some(queues), ..Changes::default() },
            misfits: Vec::new(),
            waiting: BTreeMap::new(),
            running: BTreeMap::new(),
            run_times: BTreeMap::new(),
            accounts: BTreeMap::new(),
            wake_at: None,
            steps: Vec::new(),
            questions: 0,
            statuses: BTreeMap::new(),
            started: BTreeMap::new(),
            evicted: Vec::new(),
            reports: true,
        }
    }

    pub(crate) fn submit(&mut self, group: Group, run_time: Time) -> GroupId {
        let id = self.run_times.len() as GroupId + 1;
        let group = Group { id, submitted: self.now, pods: 1, largest: group.requests.clone(), ..group };
        self.run_times.insert(id, run_time);
        self.changes.groups.push(group.clone());
        self.waiting.insert(id, group);
        id
    }

    /// Runs passes now, and at every event up to a time.
    pub(crate) fn run_until(&mut self, until: Time) {
        self.pass();
        self.skip_to(until, true);
    }

    /// Runs passes at every event before a time, and also at that time if `is_inclusive`.
    pub(crate) fn skip_to(&mut self, until: Time, is_inclusive: bool) {
        let mut passes_now = 0;
        loop {
            let next = self.running.values().map(|group| self.end(group)).chain(self.wake_at).min();
            let next = next.filter(|next| *next <= until);
            passes_now = if next == Some(self.now) { passes_now + 1 } else { 0 };
            assert!(passes_now < 1000, "the planner asks for passes without making progress");
            self.advance(next.unwrap_or(until));
            if next.is_none() || (self.now == until && !is_inclusive) {
                return;
            }
            self.pass();
        }
    }

    fn end(&self, group: &Group) -> Time {
        let completes = group.started.unwrap().saturating_add(self.run_times[&group.id]);
        group.deadline.map_or(completes, |deadline| deadline.min(completes))
    }

    fn advance(&mut self, to: Time) {
        for account in self.accounts.values_mut().filter(|account| !account.allocated.is_zero()) {
            while account.as_of < to {
                let day = account.as_of / DAY;
                let end = to.min((day + 1) * DAY);
                if account.days.last().is_none_or(|last| last.day != day) {
                    account.days.push(Day { day, hours: vec![0.0; 2] });
                }
                for (resource, amount) in account.allocated.iter() {
                    let hours = amount as f64 * (end - account.as_of) as f64 / HOUR as f64;
                    account.days.last_mut().unwrap().hours[resource] += hours;
                }
                account.as_of = end;
            }
            if to / DAY != self.now / DAY {
                self.changes.accounts.push(account.clone());
            }
        }
        self.now = to;
        for group in self.running.values().filter(|group| self.end(group) <= to).cloned().collect::<Vec<_>>()
        {
            self.running.remove(&group.id);
            self.changes.groups.retain(|changed| changed.id != group.id);
            self.changes.removed.push(group.id);
            self.account(&group, |account| {
                account.allocated -= &group.requests;
                account.run_times.insert(0, to - group.started.unwrap());
                account.run_times.truncate(4);
            });
        }
    }

    fn account(&mut self, group: &Group, change: impl FnOnce(&mut Account)) {
        let account = self.accounts.entry((group.queue.clone(), group.user.clone())).or_default();
        (account.queue, account.user, account.as_of) = (group.queue.clone(), group.user.clone(), self.now);
        change(account);
        self.changes.accounts.push(account.clone());
    }

    /// Returns what is free at a time, when `without` have ended too.
    fn free(&self, at: Option<Time>, without: &[GroupId]) -> Amounts {
        let mut free = self.size.clone();
        let has_ended = |group: &Group| group.deadline.zip(at).is_some_and(|(deadline, at)| deadline <= at);
        let remaining =
            self.running.values().filter(|group| !has_ended(group) && !without.contains(&group.id));
        remaining.for_each(|group| free -= &group.requests);
        free
    }

    /// Whether the groups with a reservation fit if `extra` is taken from now until `end`.
    fn keeps_reservations(&self, extra: &Amounts, end: Option<Time>) -> bool {
        let mut promised = Amounts::default();
        self.steps.iter().all(|step| {
            let (at, without) = match step {
                Step::Reserve { at, without, .. } => (at.unwrap_or(Time::MAX), without.as_slice()),
                Step::Preempt { .. } => (self.now + GRACE, &[][..]),
                _ => return true,
            };
            let mut free = self.free(Some(at), without);
            free -= &self.waiting[&step.group()].requests;
            free -= &promised;
            if matches!(step, Step::Preempt { .. }) {
                promised += &self.waiting[&step.group()].requests;
            }
            end.is_some_and(|end| end <= at) || extra.fits_in(&free)
        })
    }

    fn answer(&mut self, Question { step, keep }: Question) -> bool {
        self.questions += 1;
        let Some(group) = self.waiting.get(&step.group()).cloned() else {
            assert!(matches!(step, Step::Evict { .. }), "{step:?} is not for a waiting group");
            self.evict(step.group());
            return true;
        };
        let deadline = group.time_limit.map(|limit| self.now + limit);
        let free_later = |at, without: &[GroupId]| {
            let mut free = self.free(Some(at), without);
            let preemptors = self.steps.iter().filter(|step| matches!(step, Step::Preempt { .. }));
            preemptors.for_each(|step| free -= &self.waiting[&step.group()].requests);
            free
        };
        let free = match &step {
            Step::Start { .. } if !self.keeps_reservations(&group.requests, deadline) => return false,
            Step::Start { .. } => self.free(None, &[]),
            Step::Reserve { at, without, .. } => free_later(at.unwrap_or(Time::MAX), without),
            Step::Preempt { victims, .. } => free_later(self.now + GRACE, victims),
            Step::Check { .. } | Step::Evict { .. } => self.size.clone(),
        };
        let is_possible = group.requests.fits_in(&free) && !self.misfits.contains(&group.id);
        if is_possible && keep {
            match &step {
                Step::Start { .. } => {
                    let group = Group { state: State::Running, started: Some(self.now), deadline, ..group };
                    self.account(&group, |account| account.allocated += &group.requests);
                    self.waiting.remove(&group.id);
                    self.started.insert(group.id, self.now);
                    self.changes.groups.push(group.clone());
                    self.running.insert(group.id, group);
                }
                Step::Preempt { victims, .. } => victims.iter().for_each(|victim| self.evict(*victim)),
                _ => {}
            }
            self.steps.push(step);
        }
        is_possible
    }

    fn evict(&mut self, id: GroupId) {
        let group = self.running.get_mut(&id).unwrap();
        if group.state == State::Running {
            (group.state, group.deadline) = (State::Terminating, Some(self.now + GRACE));
            self.changes.groups.push(group.clone());
            self.evicted.push(id);
        }
    }

    pub(crate) fn pass(&mut self) {
        let (allocatable, free) = (self.size.clone(), self.free(None, &[]));
        let revision = (self.size.get(0) as usize + self.misfits.len()) as u64;
        let capacity = Capacity { largest: allocatable.clone(), allocatable, free, revision };
        let changes =
            Changes { now: self.now, report: self.reports, capacity, ..std::mem::take(&mut self.changes) };
        let mut request = Request { changes: Some(changes), plan: true, answers: Vec::new() };
        (self.steps, self.questions) = (Vec::new(), 0);
        loop {
            let response = self.driver.handle(request).unwrap();
            if let Some(plan) = response.plan {
                self.statuses.extend(plan.statuses.into_iter().map(|status| (status.group, status)));
                self.wake_at = plan.wake_at;
                return;
            }
            let answer = |question| Answer {
                possible: self.answer(question),
                message: "no node fits".to_owned(),
                ..Answer::default()
            };
            request = Request {
                answers: response.questions.into_iter().map(answer).collect(),
                ..Request::default()
            };
        }
    }
}
