//! Reconciles one CronJob.

use crate::cronjob::history::{delete, follow, surplus};
use crate::cronjob::model::{CronJob, Job, SCHEDULED_AT, Status, job_name, time};
use crate::cronjob::times::{missed, until_next};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use orlop_cron::{Schedule, time_zone};
use orlop_sdk::controller::{Event, Failure, Item, OwnerReference, Plan, Write};
use serde_json::{Value, json};

const UNSUPPORTED: &str = "is not officially supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details";

pub(crate) fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(cron) = item.object::<CronJob>()? else { return Ok(Plan::default()) };
    let jobs: Vec<Job> = item.input("jobs")?;
    let mut status = cron.status.clone();
    let mut events = follow(&cron, &jobs, &mut status);
    let mut plan = Plan::default();
    let spec = &cron.spec;
    let mut going = surplus(&jobs, "Complete", spec.successful_jobs_history_limit);
    going.extend(surplus(&jobs, "Failed", spec.failed_jobs_history_limit));

    let since = observed_since(&cron, &item.memo, now);
    plan.memo = json!({"schedule": spec.schedule, "timeZone": spec.time_zone, "since": since});
    let evaluate = if cron.metadata.is_being_deleted() {
        None
    } else {
        evaluate(&cron, &jobs, &status, since, now, &mut events)
    };
    if let Some(wait) = evaluate.as_ref().and_then(|evaluate| evaluate.wait) {
        plan.look_again(wait);
    }
    let due = evaluate.and_then(|evaluate| evaluate.due).filter(|_| !is_taken(item.failure.as_ref()));
    if due.is_some() && spec.concurrency_policy == "Replace" {
        let is_active = |job: &&Job| status.active.iter().any(|active| active.uid == job.metadata.uid);
        going.extend(jobs.iter().filter(is_active));
    }
    status.active.retain(|active| !going.iter().any(|job| job.metadata.uid == active.uid));
    plan.writes.extend(events.into_iter().map(Write::event));
    plan.writes.extend(going.into_iter().map(delete));
    if status != cron.status {
        plan.writes.push(report(&cron, &status));
    }
    // The next reconciliation finds the Job and adds it to the status.
    plan.writes.extend(due.map(|(zone, at)| create(&cron, &zone, at)));
    Ok(plan)
}

/// The result of evaluating the schedule.
struct Evaluation {
    /// The scheduled time of the Job to create now, and the time zone to format it in.
    due: Option<(TimeZone, i64)>,
    /// Milliseconds until the next scheduled time.
    wait: Option<i64>,
}

/// Returns when the current schedule was first observed. The schedule does not apply to earlier times.
fn observed_since(cron: &CronJob, memo: &Value, now: i64) -> i64 {
    let is_known = !memo.is_null();
    let is_same =
        memo["schedule"] == cron.spec.schedule.as_str() && memo["timeZone"] == json!(cron.spec.time_zone);
    if is_known && !is_same { now } else { memo["since"].as_i64().unwrap_or(0) }
}

/// Evaluates the schedule. Returns `None` if no Job will be created until the CronJob changes.
fn evaluate(
    cron: &CronJob,
    jobs: &[Job],
    status: &Status,
    since: i64,
    now: i64,
    events: &mut Vec<Event>,
) -> Option<Evaluation> {
    let spec = &cron.spec;
    let name = spec.time_zone.clone().unwrap_or_default();
    let zone = match time_zone(&name) {
        Ok(zone) => zone,
        Err(error) => {
            events.push(Event::warning("UnknownTimeZone", format!("invalid timeZone: {name:?}: {error}")));
            return None;
        }
    };
    if spec.suspend == Some(true) {
        return None;
    }
    let text = &spec.schedule;
    let has_own_zone = text.contains("TZ");
    if has_own_zone {
        let message = format!("CRON_TZ or TZ used in schedule {text:?} {UNSUPPORTED}");
        events.push(Event::warning("UnsupportedSchedule", message));
    }
    let schedule = match Schedule::parse(text) {
        Ok(schedule) if has_own_zone => schedule,
        Ok(schedule) => schedule.in_zone(zone.clone()),
        Err(error) => {
            let message = format!("unparseable schedule: {text:?} : {error}");
            events.push(Event::warning("UnparseableSchedule", message));
            return None;
        }
    };
    let last = time(status.last_schedule_time.as_ref());
    let known = last.unwrap_or_else(|| cron.metadata.created()).max(since);
    let deadline = spec.starting_deadline_seconds.map(|seconds| now - seconds * 1000);
    let missed = match missed(&schedule, deadline.map_or(known, |deadline| deadline.max(known)), now) {
        Ok(missed) => missed,
        Err(error) => {
            events.push(Event::warning("InvalidSchedule", format!("invalid schedule: {text} : {error}")));
            return None;
        }
    };
    let wait = until_next(&schedule, known, now);
    let Some(at) = missed.last else { return Some(Evaluation { due: None, wait }) };
    if missed.are_many {
        let message =
            "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        events.push(Event::warning("TooManyMissedTimes", message));
    }
    let due = if deadline.is_some_and(|deadline| at < deadline) {
        let shown = Timestamp::from_millisecond(at).unwrap_or_default().strftime("%a, %d %b %Y %H:%M:%S %z");
        events.push(Event::warning("MissSchedule", format!("Missed scheduled time to start a job: {shown}")));
        None
    } else if last == Some(at) || jobs.iter().any(|job| job.metadata.name == job_name(cron, at)) {
        None
    } else if spec.concurrency_policy == "Forbid" && !status.active.is_empty() {
        let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
        events.push(Event::normal("JobAlreadyActive", message));
        None
    } else {
        Some((zone, at))
    };
    Some(Evaluation { due, wait })
}

/// Whether the last creation failed because an unrelated Job has the name. That minute is then skipped.
fn is_taken(failure: Option<&Failure>) -> bool {
    failure.is_some_and(|failure| failure.op == "create" && failure.reason == "AlreadyExists")
}

fn create(cron: &CronJob, zone: &TimeZone, at: i64) -> Write {
    let template = &cron.spec.job_template;
    let mut metadata = json!({
        "name": job_name(cron, at),
        "labels": template.pointer("/metadata/labels").cloned().unwrap_or_else(|| json!({})),
        "annotations": template.pointer("/metadata/annotations").cloned().unwrap_or_else(|| json!({})),
        "ownerReferences": [OwnerReference::controller_of("batch/v1", "CronJob", &cron.metadata)],
    });
    metadata["annotations"][SCHEDULED_AT] = json!(in_zone(zone, at));
    let body =
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": template["spec"]});
    Write::create("batch/v1", "jobs", &cron.metadata.namespace, body)
        .ignoring("NamespaceTerminating")
        .then(Event::normal("SuccessfulCreate", "Created job {name}"))
        .or_else(Event::warning("FailedCreate", "Error creating job: {error}"))
}

/// Formats a time as RFC 3339, with the offset of its time zone.
fn in_zone(zone: &TimeZone, at: i64) -> String {
    let at = Timestamp::from_millisecond(at).unwrap_or_default();
    let is_utc = zone.to_offset(at).seconds() == 0;
    at.to_zoned(zone.clone())
        .strftime(if is_utc { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" })
        .to_string()
}

fn report(cron: &CronJob, status: &Status) -> Write {
    let active = if status.active.is_empty() { Value::Null } else { json!(status.active) };
    let body = json!({"status": {
        "active": active,
        "lastScheduleTime": status.last_schedule_time,
        "lastSuccessfulTime": status.last_successful_time,
    }});
    Write::patch("batch/v1", "cronjobs", &cron.metadata, body)
        .subresource("status")
        .at_revision(&cron.metadata)
}
