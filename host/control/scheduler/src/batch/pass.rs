//! One pass: sends the changes to a planner, answers its questions, and validates its plan.

use super::gpu_types::GpuTypes;
use super::limits::LimitUse;
use super::planning::{Budget, Planning};
use super::reservations::Reservation;
use super::state::Jobs;
use super::what_if::{Impossible, Trial, WhatIf};
use super::{SECOND, retry_delay};
use crate::class::bit;
use crate::framework::planner::{PassRecord, Planner, Role};
use crate::framework::{EventSet, PluginError};
use crate::placement::Placer;
use orlop_apimachinery::protocol::planner::{
    Answer, Capacity, Changes, MAX_QUESTIONS, MAX_STATUSES, Plan, PreferredDevices, Request, Response,
    Status, Step, Time, Window,
};
use orlop_devices::Selectors;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The longest pause after a planner failed.
const MAX_BACKOFF: Time = 60 * SECOND;
/// The shortest time after which statuses are renewed because an expected start has passed.
const MIN_REFRESH: Time = 30 * SECOND;
/// The maximum number of windows of advance reservations that a planner sees.
const MAX_WINDOWS: usize = 100;
/// The maximum lengths of a status's reason and message.
const MAX_REASON: usize = 64;
const MAX_MESSAGE: usize = 1024;
/// The maximum length of a device selector, as in a ResourceClaim.
const MAX_SELECTOR: usize = 10 * 1024;

/// The events after which a group that could not fit may fit.
const STRUCTURAL: EventSet = EventSet::NODE_ADD
    .or(EventSet::NODE_ALLOCATABLE)
    .or(EventSet::NODE_LABELS)
    .or(EventSet::NODE_TAINTS)
    .or(EventSet::NODE_FEATURES)
    .or(EventSet::NODE_DELETE)
    .or(EventSet::OBJECTS);

/// Shortens a planner's text.
pub(super) fn clip(text: &mut String) {
    text.truncate(text.floor_char_boundary(MAX_MESSAGE));
}

fn call(planner: &mut dyn Planner, request: &Request) -> Result<Response, PluginError> {
    let response = planner.exchange(&serde_json::to_vec(request).unwrap_or_default())?;
    serde_json::from_slice(&response)
        .map_err(|error| planner.reject_output(format!("the response is invalid: {error}")))
}

impl Planning {
    /// Lets the active planner and the shadow plan, and returns the former's plan.
    pub(super) fn pass(
        &mut self,
        jobs: &mut Jobs,
        placer: &mut Placer,
        time: Time,
        now: Instant,
    ) -> Option<WhatIf> {
        self.passes += 1;
        self.revision += u64::from(placer.events().since(self.mark, STRUCTURAL));
        jobs.reservations.select_nodes(placer.table());

        // A node's labels decide which GPU type its pods count as.
        if std::mem::take(&mut self.are_labels_changed) && jobs.admission.queues.limits_types() {
            for (_, id) in jobs.groups.deadlines() {
                jobs.effects.feeds.iter_mut().for_each(|feed| feed.group_changed(*id));
            }
        }

        let report = self.next_report <= time;
        if report {
            let interval = self.report_interval.unwrap_or(Duration::from_secs(1));
            self.next_report = time.saturating_add(interval.as_millis().try_into().unwrap_or(Time::MAX));
        }

        let capacity = Capacity { revision: self.revision, ..capacity(jobs, placer) };
        let changes = Changes {
            now: time,
            report,
            capacity,
            reservations: Some(windows(jobs, placer, time)),
            ..Changes::default()
        };

        let has_waiting = jobs.groups.has_startable();
        let active = self.consult(jobs, placer, Role::Active, changes.clone(), now);
        let shadow = active.as_ref().and_then(|_| self.consult(jobs, placer, Role::Shadow, changes, now));
        self.mark = placer.events().mark();
        self.needs_report = !report;
        self.needs_pass = active.is_none();
        jobs.effects.is_changed = false;

        let Some((what_if, plan)) = active else {
            jobs.groups.set_holds(Vec::new(), &mut jobs.effects.outbox);
            return None;
        };

        if let Some((its_what_if, its_plan)) = shadow.filter(|_| has_waiting) {
            let active = record(jobs, placer, &what_if, &plan);
            let shadow = record(jobs, placer, &its_what_if, &its_plan);
            if let Some(installed) = &mut self.planners[Role::Shadow as usize] {
                installed.planner.compared(&active, &shadow);
            }
        }

        if self.keeps_passes {
            self.last_pass = Some(record(jobs, placer, &what_if, &plan));
        }

        if report && jobs.effects.outbox.is_enabled() {
            let expected = plan.statuses.iter().filter_map(|status| status.expected_start);
            let earlier = self.stale_at.filter(|at| *at > time);
            self.stale_at = expected.map(|at| at.max(time + MIN_REFRESH)).chain(earlier).min();
        }
        plan.statuses.into_iter().for_each(|status| jobs.groups.set_status(status, &mut jobs.effects.outbox));
        Some(what_if)
    }

    /// Runs one planner's pass, and handles its failure. The table is as before afterwards.
    fn consult(
        &mut self,
        jobs: &mut Jobs,
        placer: &mut Placer,
        role: Role,
        changes: Changes,
        now: Instant,
    ) -> Option<(WhatIf, Plan)> {
        let time = changes.now;
        let mut installed = self.planners[role as usize].take_if(|it| it.retry_at <= time)?;
        if installed.planner.wants_full() {
            jobs.effects.feeds[role as usize].reset();
        }

        let mut what_if = WhatIf::new(time, changes.report);
        what_if.effort.limit = self.limit;
        what_if.limits = LimitUse::new(jobs, placer);
        let began = self.limit.map(|limit| (limit.clock)());
        let run = || {
            let planner = installed.planner.as_mut();
            if jobs.effects.feeds[role as usize].is_new_day(time) {
                jobs.effects.settle_accounts(&jobs.ledger.active.clone(), &mut jobs.ledger, time);
            }

            let gpu_types = GpuTypes {
                queues: &jobs.admission.queues,
                groups: &jobs.groups,
                members: &jobs.members,
                resources: &jobs.resources,
            };
            let send = |changes, plan| {
                let changes = Some(gpu_types.for_planner(placer, changes));
                call(planner, &Request { changes, plan, answers: Vec::new() })
            };
            let feed = &mut jobs.effects.feeds[role as usize];
            let response = feed.send(
                &jobs.groups,
                &jobs.admission.queues,
                &jobs.ledger,
                &jobs.resources,
                changes,
                send,
            )?;

            let mut trial = Trial { jobs, placer, domains: &mut self.domains };
            let plan = converse(&mut trial, planner, response, Budget::new(self.limit), &mut what_if, now)
                .and_then(|plan| validate(&mut trial, planner, plan, &mut self.selectors, &mut what_if, now));
            trial.undo(&mut what_if);
            plan
        };
        let result = if role == Role::Active { crate::metrics::planned(run) } else { run() };

        let mut failure = None;
        match &result {
            Ok(plan) => {
                installed.failures = 0;
                installed.wake_at = plan.wake_at.map(|at| at.max(time + 1));
            }
            Err(error) => {
                let planner = installed.planner.name();
                tracing::warn!(planner, ?role, %error, "the planner failed");
                failure = Some(format!("The planner {planner} failed: {error}").into());
                // A pass that ran into its deadline must not be followed by the next at once.
                let spent = self.limit.zip(began).map(|(limit, began)| (limit.clock)() - began);
                let spent: Time = spent.unwrap_or_default().as_millis().try_into().unwrap_or(0);
                installed.retry_at = time + spent + retry_delay(installed.failures, MAX_BACKOFF);
                installed.failures += 1;
                jobs.effects.feeds[role as usize].reset();
            }
        }

        if role == Role::Active {
            jobs.set_planner_failure(failure);
        }
        self.planners[role as usize] = Some(installed);
        result.ok().map(|plan| (what_if, plan))
    }
}

/// Answers the planner's questions until it returns a plan.
fn converse(
    trial: &mut Trial<'_>,
    planner: &mut dyn Planner,
    mut response: Response,
    mut budget: Budget,
    what_if: &mut WhatIf,
    now: Instant,
) -> Result<Plan, PluginError> {
    let mut asked = 0;
    loop {
        let questions = match (response.plan, response.questions) {
            (Some(plan), questions) if questions.is_empty() => return Ok(plan),
            (None, questions) if !questions.is_empty() => questions,
            _ => {
                return Err(
                    planner.reject_output("a response must have either questions or a plan".to_owned())
                );
            }
        };

        if asked + questions.len() > 2 * MAX_QUESTIONS || budget.count() > 2.0 {
            return Err(
                planner.reject_output("it kept asking after the pass had reached its limits".to_owned())
            );
        }

        let mut answers = Vec::with_capacity(questions.len());
        for question in questions {
            asked += 1;
            what_if.is_cut_short |= asked > MAX_QUESTIONS || budget.count() > 1.0;
            let result = match what_if.is_cut_short {
                // A group must not be told that it can never fit without having been tried.
                true if matches!(question.step, Step::Check { .. }) => Ok(String::new()),
                true => Err("the pass has reached its limits".to_owned().into()),
                false => trial.evaluate_step(what_if, question.step, question.keep, now),
            };
            answers.push(match result {
                Ok(message) => Answer { possible: true, reason: String::new(), message },
                Err(Impossible { reason, message }) => {
                    Answer { possible: false, reason: reason.into(), message }
                }
            });
        }
        response = call(planner, &Request { answers, ..Request::default() })?;
    }
}

/// Checks a plan, and moves its steps into `what_if`.
fn validate(
    trial: &mut Trial<'_>,
    planner: &mut dyn Planner,
    mut plan: Plan,
    selectors: &mut Selectors,
    what_if: &mut WhatIf,
    now: Instant,
) -> Result<Plan, PluginError> {
    if plan.steps.len() > MAX_QUESTIONS || plan.statuses.len() > MAX_STATUSES {
        return Err(planner
            .reject_output(format!("a plan can have {MAX_QUESTIONS} steps and {MAX_STATUSES} statuses")));
    }

    what_if.explains = true;
    for step in std::mem::take(&mut plan.steps) {
        let id = step.group();
        if let Err(Impossible { message: reason, .. }) = trial.evaluate_step(what_if, step, true, now) {
            return Err(planner.reject_output(format!("the step for group {id} is not possible: {reason}")));
        }
    }

    for PreferredDevices { group, selector } in &plan.preferred_devices {
        let is_first = what_if.started.contains_key(group) && !what_if.preferred_devices.contains_key(group);
        let selector = match is_first && selector.len() <= MAX_SELECTOR {
            true => selectors.get(selector).map_err(|error| error.to_string()),
            false => Err(format!("a group that starts can have one selector of up to {MAX_SELECTOR} bytes")),
        };

        let invalid = |error| {
            planner.reject_output(format!("the preferred devices of group {group} are invalid: {error}"))
        };
        what_if.preferred_devices.insert(*group, selector.map_err(invalid)?);
    }

    let is_word = |it: &Status| {
        (1..=MAX_REASON).contains(&it.reason.len()) && it.reason.bytes().all(|b| b.is_ascii_alphanumeric())
    };
    if let Some(status) = plan.statuses.iter().find(|status| !is_word(status)) {
        return Err(planner.reject_output(format!("the reason for group {} is not one word", status.group)));
    }
    plan.statuses.iter_mut().for_each(|status| clip(&mut status.message));
    Ok(plan)
}

/// Returns the resources of all nodes, with the devices of DRA drivers.
fn capacity(jobs: &Jobs, placer: &mut Placer) -> Capacity {
    let mut capacity = jobs.resources.capacity(placer.table(), placer.table().live_slots());
    for (name, devices) in placer.devices_mut().capacity() {
        let Some(resource) = jobs.resources.position(&name) else { continue };
        let running = jobs.groups.deadlines().iter().filter_map(|(_, id)| jobs.groups.get(*id));
        let used = running.map(|group| group.requests.get(resource)).fold(0, i64::saturating_add);
        let all = capacity.allocatable.get(resource).saturating_add(devices);
        *capacity.allocatable.entry(resource) = all;
        *capacity.largest.entry(resource) = all;
        *capacity.free.entry(resource) = all.saturating_sub(used).max(0);
    }
    capacity
}

/// Returns the next windows of advance reservations.
fn windows(jobs: &Jobs, placer: &Placer, time: Time) -> Vec<Window> {
    let all = jobs.reservations.all.iter();
    let mut next: Vec<_> =
        all.flat_map(|(name, it)| it.windows.iter().map(move |window| (*window, name, it))).collect();
    next.sort_by_key(|(window, ..)| *window);

    let mut allocatable = BTreeMap::new();
    let window = |((start, end), name, reservation): ((Time, Time), &String, &Reservation)| {
        let slots = placer.table().live_slots().filter(|slot| bit(&reservation.nodes, *slot as usize));
        let capacity = || jobs.resources.capacity(placer.table(), slots.clone()).allocatable;
        let allocatable = allocatable.entry(name.clone()).or_insert_with(capacity).clone();
        let pods = slots.filter(|_| start <= time).flat_map(|slot| placer.pods().on_node(slot));
        let groups = pods.filter_map(|uid| jobs.groups.get(jobs.members.get(uid)?.group?));
        let conflicts: BTreeSet<_> = groups
            .filter(|group| group.is_running())
            .filter(|group| {
                !reservation.admits(&group.job.0, jobs.admission.queues.path(&group.submission.queue))
            })
            .map(|group| group.id)
            .collect();
        let name = name.clone();
        let queues = reservation.queues.clone();
        Window { name, start, end, queues, allocatable, conflicts: conflicts.into_iter().collect() }
    };
    next.into_iter().take(MAX_WINDOWS).map(window).collect()
}

fn record(jobs: &Jobs, placer: &Placer, what_if: &WhatIf, plan: &Plan) -> PassRecord {
    let mut ids: Vec<_> = plan.statuses.iter().map(|status| status.group).collect();
    let mut steps = Vec::new();
    for (step, pods) in &what_if.steps {
        ids.push(step.group());
        if let Step::Preempt { victims: others, .. } | Step::Reserve { without: others, .. } = step {
            ids.extend(others);
        }
        let nodes = pods.iter().filter_map(|(_, slot)| Some(placer.table().name(*slot)?.to_string()));
        steps.push((step.clone(), nodes.collect()));
    }

    let name = |id| {
        let group = jobs.groups.get(id)?;
        let name = match group.submission.gang_size > 1 {
            true => group.submission.owner.name.clone(),
            false => placer.pods().get(group.members.values().next()?)?.key.1.to_string(),
        };
        Some((id, (group.job.0.to_string(), name)))
    };
    let names = ids.into_iter().filter_map(name).collect();
    PassRecord { now: what_if.now, steps, statuses: plan.statuses.clone(), wake_at: plan.wake_at, names }
}
