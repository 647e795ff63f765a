//! Explains a job's state in sentences, and suggests what to do.

use super::{Advice, Job, Queue, QueueTree};
use crate::decisions::counted;
use jiff::Timestamp;
use orlop_batch::{JobPhase, Quantities, Span, TIME_LIMIT_ANNOTATION, reason};
use serde_json::Value;

/// The maximum number of names in a sentence.
const MAX_NAMES: usize = 8;

/// Explains `job`. The tree is empty if the user cannot read BatchQueues.
#[must_use]
pub fn advise(job: &Job, tree: &QueueTree, now: Timestamp) -> Advice {
    let mut details = Vec::from_iter(requests(job));
    details.extend(schedule(job, now));
    if job.status.waiting_pods > 0 {
        details.extend(tree.ancestry(&job.status.queue).filter_map(limits));
    }
    Advice { summary: summary(job), details, hints: hints(job, tree) }
}

fn summary(job: &Job) -> String {
    let status = &job.status;
    let queue = format!("the queue {}", status.queue);
    let state = match (status.phase, status.position) {
        (JobPhase::Waiting, Some(position)) => format!("waits in {queue} at position {position}"),
        (JobPhase::Waiting, None) => format!("waits in {queue}"),
        (JobPhase::Held, _) => return format!("The job is held in {queue}."),
        (JobPhase::Blocked, _) => format!("cannot start in {queue}"),
        (JobPhase::Running, _) if status.waiting_pods > 0 => format!(
            "has {} running and {} waiting in {queue}",
            counted(status.running_pods, "pod"),
            status.waiting_pods
        ),
        (JobPhase::Running, _) => format!("is running in {queue}"),
        (JobPhase::Terminating, _) => "is being stopped".to_owned(),
        (JobPhase::Finished, _) => "has no pods left".to_owned(),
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

/// Describes what restricts a queue, if anything does.
fn limits(queue: &Queue) -> Option<String> {
    let (spec, mut parts) = (&queue.spec, Vec::new());
    for (what, quantities) in [("a guarantee of", &spec.guaranteed), ("a limit of", &spec.limit)] {
        parts.extend((!quantities.is_empty()).then(|| format!("{what} {}", amounts(quantities, ", "))));
    }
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

fn hints(job: &Job, tree: &QueueTree) -> Vec<String> {
    let (status, mut hints) = (&job.status, Vec::new());
    let command = |verb: &str| format!("`orlop queue {verb} {} -n {}`", job.name, job.namespace);
    if job.hold && status.phase != JobPhase::Finished {
        hints.push(format!("Its waiting pods do not start until you run {}.", command("release")));
    }
    if status.waiting_pods > 0
        && let Some(paused) = tree.ancestry(&status.queue).find(|queue| queue.spec.paused)
    {
        hints
            .push(format!("The queue {} is paused. An administrator must unset `spec.paused`.", paused.name));
    }
    let hint = match status.reason.as_str() {
        reason::UNKNOWN_QUEUE | reason::NAMESPACE_NOT_ALLOWED => other_queues(job, tree),
        reason::INVALID_QUEUE => {
            "An administrator must fix the queue. `orlop queue tree` shows its problem.".to_owned()
        }
        reason::TIME_LIMIT_TOO_LONG => {
            let maximum = tree.ancestry(&status.queue).filter_map(|queue| queue.spec.max_time_limit).min();
            let maximum = maximum.map_or("the queue's maximum".to_owned(), |limit| limit.to_string());
            format!("Submit the job again with `{TIME_LIMIT_ANNOTATION}` set to at most {maximum}.")
        }
        reason::TIME_LIMIT_EXCEEDED => format!("Submit the job again with a longer `{TIME_LIMIT_ANNOTATION}`."),
        reason::WAITING_FOR_PODS => format!(
            "A gang starts only when all its pods exist and have no scheduling gates. `kubectl events -n {}` shows \
             whether pods are rejected, for example by a ResourceQuota.",
            job.namespace
        ),
        reason::PLANNER_FAILED => {
            "An administrator can see the planner's state with `orlop plugin list`.".to_owned()
        }
        "CannotFit" => format!(
            "Waiting does not help. Cancel it with {} and submit it with smaller requests or fewer constraints, or \
             ask an administrator for more capacity.",
            command("cancel")
        ),
        "Budget" => {
            "Wait for the budget's next period, request less time or fewer resources, or ask an administrator for a \
             larger budget."
                .to_owned()
        }
        "QueueLimit" => "It can start when other jobs of the queue end, or the queue's limit is raised.".to_owned(),
        "AdvanceReservation" => format!(
            "It can start before the reservation only if its `{TIME_LIMIT_ANNOTATION}` ends in time. `kubectl get \
             advancereservations` lists them."
        ),
        "Priority" | "Resources" if !status.reserved && status.time_limit.is_none() => {
            format!("A job with a short `{TIME_LIMIT_ANNOTATION}` can start earlier, in a gap before a reservation.")
        }
        _ => return hints,
    };
    hints.push(hint);
    hints
}

fn other_queues(job: &Job, tree: &QueueTree) -> String {
    let usable = tree.queues().iter().filter(|queue| queue.spec.admits(&job.namespace));
    let usable: Vec<String> = usable.map(|queue| queue.name.clone()).collect();
    let ask = format!("an administrator for access to the queue {}", job.status.queue);
    match usable.as_slice() {
        [] => format!("Ask {ask}."),
        _ => format!(
            "Submit the job again to a queue that accepts its namespace ({}), or ask {ask}.",
            names(&usable)
        ),
    }
}

fn names(all: &[String]) -> String {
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
