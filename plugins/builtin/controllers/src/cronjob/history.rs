//! Tracks active and finished Jobs, and enforces the history limits.

use crate::cronjob::model::{CronJob, Job, Reference, SCHEDULED_AT, Status, job_name, time};
use orlop_sdk::controller::{Event, Write, now_text, parse_time};

/// Deletes a Job with its pods.
pub(crate) fn delete(job: &Job) -> Write {
    let write = Write::delete("batch/v1", "jobs", &job.metadata)
        .in_parallel()
        .then(Event::normal("SuccessfulDelete", format!("Deleted job {}", job.metadata.name)))
        .or_else(Event::warning("FailedDelete", "Deleted job: {error}"));
    Write { propagation: "Background", ..write }
}

/// Returns the oldest Jobs with this outcome that exceed the history limit.
pub(crate) fn surplus<'j>(jobs: &'j [Job], end: &str, limit: Option<usize>) -> Vec<&'j Job> {
    let ended = jobs.iter().filter(|job| job.status.end() == Some(end) && !job.metadata.is_being_deleted());
    let mut ended: Vec<&Job> = ended.collect();
    ended.sort_by_key(|job| (time(job.status.start_time.as_ref()).unwrap_or(i64::MAX), &job.metadata.name));
    let surplus = limit.map_or(0, |limit| ended.len().saturating_sub(limit));
    ended.truncate(surplus);
    ended
}

/// Returns a Job's scheduled time in milliseconds, or `None` if this controller did not create it.
fn scheduled(cron: &CronJob, job: &Job) -> Option<i64> {
    let at = parse_time(job.metadata.annotations.get(SCHEDULED_AT)?)?;
    (job.metadata.name == job_name(cron, at)).then_some(at)
}

/// Updates the status from the existing Jobs.
pub(crate) fn follow(cron: &CronJob, jobs: &[Job], status: &mut Status) -> Vec<Event> {
    let mut events = Vec::new();
    for job in jobs {
        let (meta, end) = (&job.metadata, job.status.end());
        let last = time(status.last_schedule_time.as_ref());
        // A Job that was created but is not in the status yet.
        let new = scheduled(cron, job).filter(|at| last.is_none_or(|last| *at > last));
        status.last_schedule_time = new.map(now_text).or(status.last_schedule_time.take());
        match (status.active.iter().position(|active| active.uid == meta.uid), end) {
            (None, None) if new.is_some() => status.active.push(Reference::to(meta)),
            (None, None) => {
                let message =
                    format!("Saw a job that the controller did not create or forgot: {}", meta.name);
                events.push(Event::warning("UnexpectedJob", message));
            }
            (Some(at), Some(end)) => {
                status.active.remove(at);
                let message = format!("Saw completed job: {}, condition: {end}", meta.name);
                events.push(Event::normal("SawCompletedJob", message));
            }
            _ => {}
        }
        let success = job.status.completion_time.as_ref().filter(|_| end == Some("Complete"));
        if time(success) > time(status.last_successful_time.as_ref()) {
            status.last_successful_time = success.cloned();
        }
    }
    status.active.retain(|active| {
        let is_there = jobs.iter().any(|job| job.metadata.uid == active.uid);
        if !is_there {
            events.push(Event::normal("MissingJob", format!("Active job went missing: {}", active.name)));
        }
        is_there
    });
    events
}
