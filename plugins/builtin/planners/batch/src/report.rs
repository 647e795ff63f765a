//! Tells users why their groups wait. Nothing here affects a step.

mod forecast;
mod lineup;

use crate::pass::Pass;
use crate::planner::View;
use crate::room::Obstacle;
use crate::tree::{CLUSTER, UNKNOWN};
use crate::unfit::{self, Unfit};
use crate::{budgets, text};
use forecast::Forecast;
use orlop_sdk::planner::{Cluster, Group, GroupId, MAX_STATUSES, Question, Status, Step, Time};
use std::collections::{BTreeMap, BTreeSet};

/// How many of the first groups get a status with an expected start in every report.
const FORECAST_GROUPS: usize = 300;
/// How many of the others are refreshed in a report.
const ROTATED_GROUPS: usize = 500;
/// How many new groups the host checks in a report.
const MAX_CHECKS: usize = 32;

#[derive(Default)]
pub(crate) struct Reporter {
    /// The groups that need a status at once.
    new: BTreeSet<GroupId>,
    unchecked: BTreeSet<GroupId>,
    /// The groups whose check failed, with the reason. Passes do not read this, since they must not depend on reports.
    unfit: BTreeMap<GroupId, Unfit>,
    /// The groups in `unfit` that are due for another check, and whether all are due after these.
    rechecks: BTreeSet<GroupId>,
    is_revised: bool,
    /// The last group that was refreshed in rotation.
    cursor: GroupId,
}

impl Reporter {
    pub(crate) fn arrived(&mut self, group: GroupId) {
        self.new.insert(group);
        self.unchecked.insert(group);
    }

    pub(crate) fn forget(&mut self, group: GroupId) {
        self.new.remove(&group);
        self.unchecked.remove(&group);
        self.unfit.remove(&group);
        self.rechecks.remove(&group);
    }

    /// Checks the groups again that could not fit, and those in `unfit`. They keep their status until a check succeeds.
    pub(crate) fn reconsider(&mut self, mut unfit: BTreeMap<GroupId, Unfit>) {
        self.unfit.append(&mut unfit);
        self.is_revised = true;
    }

    /// Returns when to report again, if the last report could not cover all new or reconsidered groups.
    pub(crate) fn next_report(&self, cluster: &Cluster) -> Option<Time> {
        (cluster.report && !(self.new.is_empty() && self.rechecks.is_empty())).then_some(cluster.now + 1_000)
    }

    pub(crate) async fn report(&mut self, pass: &mut Pass<'_>) -> Vec<Status> {
        let View { cluster, tree, backlog, .. } = pass.view;
        self.check(pass).await;
        self.new.extend(pass.unfit.keys());
        let rotation = cluster.waiting.range(self.cursor + 1..).chain(cluster.waiting.range(..=self.cursor));
        let rotation: Vec<GroupId> = rotation.map(|(id, _)| *id).take(ROTATED_GROUPS).collect();
        self.cursor = rotation.last().copied().unwrap_or(0);
        let new =
            std::iter::from_fn(|| self.new.pop_first()).take(MAX_STATUSES - FORECAST_GROUPS - ROTATED_GROUPS);
        let mut due: BTreeSet<GroupId> =
            new.chain(rotation).filter(|id| !pass.started.contains(id)).collect();

        let mut statuses = Vec::new();
        let mut forecast = Forecast::default();
        let mut position = 0;
        for group in lineup::of(pass) {
            let is_near = (position as usize) < FORECAST_GROUPS;
            let is_reported = is_near || due.contains(&group.id);
            if pass.unfit.contains_key(&group.id)
                || self.unfit.contains_key(&group.id)
                || (is_reported && unfit::by_totals(cluster, tree, group).is_some())
            {
                continue;
            }
            position += 1;
            if is_reported {
                due.remove(&group.id);
                let (reason, message, not_before) = explain(pass, group);
                let expected_start = if is_near { forecast.add(pass, group, not_before) } else { None };
                let (position, reason) = (Some(position), reason.to_owned());
                statuses.push(Status { group: group.id, position, expected_start, reason, message });
            }
        }
        for group in due.iter().filter_map(|id| cluster.waiting.get(id)) {
            let known =
                [&pass.unfit, &backlog.unfit, &self.unfit].into_iter().find_map(|unfit| unfit.get(&group.id));
            let (reason, message) = match unfit::by_totals(cluster, tree, group).or_else(|| known.cloned()) {
                Some(Unfit { reason, message }) => (reason, message),
                None => {
                    let (reason, message, _) = explain(pass, group);
                    (reason, message)
                }
            };
            statuses.push(Status {
                group: group.id,
                reason: reason.to_owned(),
                message,
                ..Status::default()
            });
        }
        statuses
    }

    /// Asks the host whether new groups can ever fit, so that their users need not wait for their turn to find out.
    async fn check(&mut self, pass: &Pass<'_>) {
        if self.rechecks.is_empty() && std::mem::take(&mut self.is_revised) {
            self.rechecks = self.unfit.keys().copied().collect();
        }
        let is_open = |id: &GroupId| !pass.started.contains(id) && !pass.unfit.contains_key(id);
        let groups = std::iter::from_fn(|| self.unchecked.pop_last().or_else(|| self.rechecks.pop_first()))
            .filter(is_open);
        let groups: Vec<GroupId> = groups.take(MAX_CHECKS).collect();
        let questions = groups.iter().map(|&group| Question { step: Step::Check { group }, keep: false });
        for (&group, answer) in groups.iter().zip(pass.host.ask_all(questions.collect()).await) {
            if !answer.possible {
                self.unfit.insert(group, unfit::by_host(answer));
                self.new.insert(group);
            } else if self.unfit.remove(&group).is_some() {
                self.new.insert(group);
            }
        }
    }
}

/// Returns the reason and the message of a group's status, and the time before which it cannot start.
fn explain(pass: &mut Pass, group: &Group) -> (&'static str, String, Time) {
    let View { cluster, tree, .. } = pass.view;
    let now = cluster.now;
    if let Some(queue) = tree[tree.find(&group.queue)].paused_by {
        return (
            "QueuePaused",
            format!("An administrator has paused {}.", text::scope(tree, queue)),
            UNKNOWN,
        );
    }
    if let Some((_, victims)) = pass.holders.preemptors.iter().find(|(id, _)| *id == group.id) {
        let message = format!(
            "The job starts when {} stopped.",
            jobs(victims.len(), "evicted job has", "evicted jobs have")
        );
        return ("Preempting", message, now);
    }
    if let Some(reservation) =
        pass.holders.reservations.iter().find(|reservation| reservation.group == group.id)
    {
        let message = match reservation.without.len() {
            0 => "The job is next, and nodes are reserved for it. Other jobs start only if they do not delay it.".to_owned(),
            count => format!(
                "The job is next, and nodes are reserved for it. It waits for {} without a time limit.",
                jobs(count, "running job", "running jobs")
            ),
        };
        return ("Reserved", message, now);
    }
    if let Some(overdraft) = pass.budgets.overdraft(group) {
        let hours = |hours| text::hours(cluster, overdraft.budget.resource, hours);
        let message = format!(
            "The job can use {} within its time limit, but {} has {} left. Running jobs count with their whole time limit.",
            hours(overdraft.needed),
            text::budget(tree, overdraft.queue, overdraft.budget),
            hours(overdraft.left)
        );
        return ("Budget", message, budgets::period_at(overdraft.budget.period, now).end);
    }
    let amount = |resource, amount| text::amount(cluster, resource, amount);
    let is_blocked = tree.blocked_until(cluster, group, now);
    let window = cluster.reservations.iter().find(|window| Some(window.end) == is_blocked);
    let (reason, message) = match (window, pass.room.obstacle(group)) {
        (Some(window), _) => (
            "AdvanceReservation",
            format!(
                "The job needs nodes that the advance reservation {} keeps before the job would end.",
                window.name
            ),
        ),
        (_, Some(Obstacle::Full { queue, resource, left })) => {
            let (needed, left) = (amount(resource, group.requests.get(resource)), amount(resource, left));
            match pass.room.limit(queue).iter().find(|(limited, _)| *limited == resource) {
                Some(&(_, limit)) if queue != CLUSTER => {
                    let (scope, limit) = (text::scope(tree, queue), amount(resource, limit));
                    (
                        if tree[queue].user.is_some() { "UserLimit" } else { "QueueLimit" },
                        format!(
                            "The job needs {needed}, and {scope} has {left} left of its limit of {limit}."
                        ),
                    )
                }
                _ => ("Resources", format!("The job needs {needed}, and the cluster has {left} free.")),
            }
        }
        (_, Some(Obstacle::Claimed { queue, by })) => {
            // The names of other tenants' jobs stay private.
            let other = if by.namespace == group.namespace {
                format!("job {}", by.job)
            } else {
                "another job".to_owned()
            };
            let kept = if queue == CLUSTER {
                "the free capacity".to_owned()
            } else {
                format!("the rest of the limit of {}", text::scope(tree, queue))
            };
            let limit = if group.time_limit.is_some() { "a shorter" } else { "a" };
            (
                "Priority",
                format!(
                    "For now, {kept} is kept for {other}. With {limit} time limit, this job may start sooner."
                ),
            )
        }
        (_, None) => match pass.memory.notes.get(&group.id).and_then(|note| note.refusal.as_ref()) {
            Some(refusal) => {
                ("Resources", format!("The job does not fit now: {}.", refusal.trim_end_matches('.')))
            }
            None => ("Priority", "The job waits for its turn.".to_owned()),
        },
    };
    (reason, message, now)
}

fn jobs(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
