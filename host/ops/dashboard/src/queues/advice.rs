//! Explains a job's state in sentences.

use super::hints::hints;
use super::{Advice, Job, Queue, QueueTree};
use crate::decisions::counted;
use jiff::Timestamp;
use orlop_batch::{JobPhase, Outcome, Quantities, Span, reason};
use serde_json::Value;

/// The maximum number of names in a sentence.
const MAX_NAMES: usize = 8;

/// Explains `job`. The tree is empty if the user cannot read BatchQueues.
#[must_use]
pub fn advise(job: &Job, tree: &QueueTree, now: Timestamp) -> Advice {
    let mut details = Vec::from_iter(requests(job));
    details.extend(schedule(job, now));
    details.extend(results(job, now));
    if job.status.waiting_pods > 0 {
        details.extend(tree.ancestry(&job.status.queue).filter_map(limits));
    }
    Advice { summary: summary(job), details, hints: hints(job, tree) }
}

fn summary(job: &Job) -> String {
    let status = &job.status;
    let queue = format!("the queue {}", status.queue);
    let state = match (status.phase, status.position) {
        (JobPhase::Running, _) if status.reason == reason::CONTAINERS_NOT_STARTED => {
            format!("holds nodes in {queue}")
        }
        (JobPhase::Waiting, Some(position)) => {
            format!("waits in {queue}, at position {position} among the jobs of all queues")
        }
        (JobPhase::Waiting, None) => format!("waits in {queue}"),
        (JobPhase::Held, _) if status.reason == reason::HELD => {
            return format!("The job is held in {queue}.");
        }
        (JobPhase::Held, _) => format!("is held in {queue}"),
        (JobPhase::Blocked, _) => format!("cannot start in {queue}"),
        (JobPhase::Running, _) if status.waiting_pods > 0 => format!(
            "has {} running and {} waiting in {queue}",
            counted(status.running_pods, "pod"),
            status.waiting_pods
        ),
        (JobPhase::Running, _) => format!("is running in {queue}"),
        (JobPhase::Terminating, _) => "is being stopped".to_owned(),
        (JobPhase::Finished, _) => match (status.outcome, status.exit_code) {
            (Some(Outcome::Succeeded), _) => "succeeded".to_owned(),
            (Some(Outcome::Failed), Some(code)) => format!("failed with exit code {code}"),
            (Some(Outcome::Failed), None) => "failed".to_owned(),
            (Some(Outcome::TimedOut), _) => "timed out".to_owned(),
            (Some(Outcome::Cancelled), _) => "was cancelled".to_owned(),
            (None, _) => "has no pods left".to_owned(),
        },
    };
    let reason = match status.reason.as_str() {
        "" | reason::QUEUED => String::new(),
        reason => format!(" ({reason})"),
    };
    match status.message.trim().trim_end_matches('.') {
        "" => format!("The job {state}{reason}."),
        message => format!("The job {state}{reason}. {message}."),
    }
}

fn requests(job: &Job) -> Option<String> {
    let status = &job.status;
    let pods = i64::from(status.waiting_pods) + i64::from(status.running_pods);
    let mut requests = status.requests.clone();
    requests.remove("pods");
    let amounts = Some(amounts(&requests, ", ")).filter(|text| !text.is_empty());
    let amounts = amounts.unwrap_or_else(|| "no resources".to_owned());
    let limit = match status.time_limit {
        Some(limit) => format!("Its time limit is {limit}."),
        None => "It has no time limit.".to_owned(),
    };
    (pods > 0).then(|| format!("It requests {amounts} for {}. {limit}", counted(pods, "pod")))
}

fn schedule(job: &Job, now: Timestamp) -> Vec<String> {
    let (status, mut sentences) = (&job.status, Vec::new());
    if let Some(start) = status.start_time.filter(|_| status.running_pods > 0) {
        let end = job.deadline().map(|end| format!(", and reaches its time limit at {}", moment(end, now)));
        sentences.push(format!("It started at {}{}.", moment(start, now), end.unwrap_or_default()));
    }
    if status.reserved {
        let nodes = match status.nodes.as_slice() {
            nodes @ [_, ..] if status.running_pods == 0 => format!(" on {}", names(nodes)),
            _ => String::new(),
        };
        sentences.push(match status.reservation_time {
            Some(time) => format!("It has a reservation{nodes}, which is free by {}.", moment(time, now)),
            None => {
                format!("It has a reservation{nodes}, which is free when work without a time limit ends.")
            }
        });
    }
    match status.expected_start_time {
        Some(start) if start <= now => sentences.push("It is expected to start at any moment.".to_owned()),
        Some(start) => sentences.push(format!("It is expected to start at {}.", moment(start, now))),
        None if status.phase == JobPhase::Waiting && !status.reserved => {
            sentences.push("The planner has no estimate of its start time.".to_owned());
        }
        None => {}
    }
    sentences
}

/// Describes the pods that have ended.
fn results(job: &Job, now: Timestamp) -> Vec<String> {
    let status = &job.status;
    let mut sentences = Vec::new();
    if let Some(end) = status.end_time {
        let end = moment(end, now.max(end));
        sentences.push(match job.run_time() {
            Some(run_time) => format!("It ran for {run_time}, and ended at {end}."),
            None => format!("It ended at {end}."),
        });
    }

    let succeeded = status.succeeded_pods.unwrap_or(0);
    let failed = status.failed_pods.unwrap_or(0);
    if succeeded > 0 || failed > 0 {
        sentences.push(format!("Of its pods, {succeeded} succeeded and {failed} failed."));
    }

    let hours = hours(job, ", ");
    if status.phase == JobPhase::Finished && !hours.is_empty() {
        sentences.push(format!("Its usage in hours was {hours}."));
    }
    sentences
}

/// Describes what restricts a queue, if anything does.
fn limits(queue: &Queue) -> Option<String> {
    let (spec, mut parts) = (&queue.spec, Vec::new());
    for (what, quantities) in [("a guarantee of", &spec.guaranteed), ("a limit of", &spec.limit)] {
        parts.extend((!quantities.is_empty()).then(|| format!("{what} {}", amounts(quantities, ", "))));
    }
    if !spec.user_limit.is_empty() {
        parts.push(format!("a limit of {} for each user", amounts(&spec.user_limit, ", ")));
    }
    parts.extend(spec.min_run_time.map(|time| format!("a minimum run time of {time} before evictions")));
    parts.extend(spec.max_time_limit.map(|limit| format!("a maximum time limit of {limit}")));
    parts.extend(spec.budgets.iter().map(|budget| {
        let period = format!("{:?}", budget.period).to_lowercase();
        let user = if budget.per_user { "user and " } else { "" };
        format!("a budget of {} {} hours per {user}{period}", budget.hours, budget.resource)
    }));
    let used = match amounts(&queue.allocated(), ", ") {
        used if used.is_empty() => String::new(),
        used => format!(" Its running jobs use {used}."),
    };
    (!parts.is_empty()).then(|| format!("The queue {} has {}.{used}", queue.name, parts.join("; ")))
}

pub(super) fn names(all: &[String]) -> String {
    let more = if all.len() > MAX_NAMES { " and others" } else { "" };
    all[..all.len().min(MAX_NAMES)].join(", ") + more
}

/// Formats quantities as `NAME=QUANTITY`.
#[must_use]
pub fn amounts(quantities: &Quantities, separator: &str) -> String {
    let pair = |(name, quantity): (&String, &Value)| match quantity {
        Value::String(text) => format!("{name}={text}"),
        number => format!("{name}={number}"),
    };
    let mut pairs: Vec<String> = quantities.iter().map(pair).collect();
    pairs.sort();
    pairs.join(separator)
}

/// Formats what a job was charged as `NAME=HOURS`, without its pod hours.
#[must_use]
pub fn hours(job: &Job, separator: &str) -> String {
    let mut hours = job.status.hours.clone();
    hours.remove("pods");
    for value in hours.values_mut() {
        if let Some(number) = value.as_f64() {
            *value = format!("{number:.2}").into();
        }
    }
    amounts(&hours, separator)
}

/// Formats a time as `in 1h5m`, `now` or `20s ago`.
#[must_use]
pub fn relative(time: Timestamp, now: Timestamp) -> String {
    let seconds = time.as_second() - now.as_second();
    let span = Span(seconds.unsigned_abs() * 1000);
    match seconds {
        ..0 => format!("{span} ago"),
        0 => "now".to_owned(),
        1.. => format!("in {span}"),
    }
}

/// Formats a time in UTC, and relative to `now`.
#[must_use]
pub fn moment(time: Timestamp, now: Timestamp) -> String {
    format!("{} UTC ({})", time.strftime("%Y-%m-%d %H:%M"), relative(time, now))
}
