//! Lengthens a job's time limit.

use crate::api::Api;
use crate::reference::{Reference, resolve};
use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use orlop_batch::{JobPhase, JobStatus, QUEUED_JOBS, QueuedJob, Span, SpanError};
use orlop_client::{ApiClient, PatchType, ResourceRef, WriteOptions};
use orlop_dashboard::queues::{Job, moment};
use serde_json::json;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// How long to wait for the scheduler to report the new limit.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A new time limit, such as `36h`, or the time to add, such as `+2h`.
#[derive(Clone, Copy, Debug)]
pub enum Extension {
    To(Span),
    By(Span),
}

impl FromStr for Extension {
    type Err = SpanError;

    fn from_str(text: &str) -> Result<Self, SpanError> {
        match text.strip_prefix('+') {
            Some(added) => added.parse().map(Self::By),
            None => text.parse().map(Self::To),
        }
    }
}

impl Extension {
    /// Never shortens a limit, because that could stop the job at once.
    fn new_limit(self, status: &JobStatus) -> Result<Span> {
        ensure_active(status)?;
        match (self, status.time_limit) {
            (Self::To(Span(0)) | Self::By(Span(0)), _) => bail!("the duration must be greater than zero"),
            (_, None) if status.running_pods > 0 => bail!("it runs without a time limit"),
            (Self::By(_), None) => bail!("it has no time limit to add to; pass the whole limit, without `+`"),
            (Self::By(added), Some(current)) => Ok(Span(current.0 + added.0)),
            (Self::To(limit), Some(current)) if limit < current => {
                bail!("its time limit is already {current}; pass a longer one, or +{limit} to add to it")
            }
            (Self::To(limit), _) => Ok(limit),
        }
    }
}

fn ensure_active(status: &JobStatus) -> Result<()> {
    ensure!(status.phase != JobPhase::Terminating, "it is already being stopped");
    ensure!(status.phase != JobPhase::Finished, "it has already finished");
    Ok(())
}

/// Waits until the scheduler has confirmed the limit. Returns the job as it was, and a description of the result.
pub async fn apply(
    api: &Api,
    namespace: &str,
    reference: &Reference,
    extension: Extension,
) -> Result<(Job, String)> {
    let job =
        resolve(api, namespace, std::slice::from_ref(reference)).await?.pop().context("no job found")?;

    let outcome =
        extend(api, &job, extension).await.with_context(|| format!("cannot extend {}", job.name))?;
    Ok((job, outcome))
}

async fn extend(api: &Api, job: &Job, extension: Extension) -> Result<String> {
    let limit = extension.new_limit(&job.status)?;

    let at = ResourceRef::new(&QUEUED_JOBS, &job.namespace, &job.name);
    let patch = json!({"spec": {"timeLimit": limit}}).to_string();
    let stored = api.0.patch(at, PatchType::Merge, patch.into(), &WriteOptions::default()).await?;
    ensure!(
        stored.parse::<QueuedJob>()?.spec.time_limit == Some(limit),
        "the master ignored spec.timeLimit; it needs a newer version of Orlop"
    );

    let extended = wait_for_limit(api, at, limit).await?;
    let change = if job.status.time_limit == Some(limit) { "unchanged" } else { "extended" };
    let end = extended.deadline().filter(|_| extended.status.running_pods > 0);
    let end = end.map(|end| format!(", until {}", moment(end, Timestamp::now())));
    Ok(format!("{change}: its time limit is {limit}{}", end.unwrap_or_default()))
}

async fn wait_for_limit(api: &Api, at: ResourceRef<'_>, limit: Span) -> Result<Job> {
    let unconfirmed = || format!("spec.timeLimit is now {limit}, but the scheduler has not confirmed it");
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        let job: Job = api.0.get(at).await.with_context(unconfirmed)?.parse()?;
        ensure_active(&job.status)?;
        if job.status.time_limit == Some(limit) {
            return Ok(job);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    bail!(
        "{}; `orlop queue list` shows the limit that applies, and `orlop doctor` checks the scheduler",
        unconfirmed()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_active_job_is_extended_and_none_is_shortened() {
        let running = json!({"phase": "Running", "runningPods": 1, "timeLimit": "4h"});
        for (status, duration, expected) in [
            (&running, "36h", "1d12h"),
            (&running, "+2h", "6h"),
            (&running, "2h", "its time limit is already 4h; pass a longer one, or +2h"),
            (&running, "+0s", "the duration must be"),
            (&json!({"phase": "Running", "runningPods": 1}), "2h", "it runs without"),
            (&json!({"phase": "Blocked"}), "9d", "9d"),
            (&json!({"phase": "Blocked"}), "+1h", "it has no time limit"),
            (&json!({"phase": "Terminating", "timeLimit": "1h"}), "2h", "it is already being stopped"),
        ] {
            let status = serde_json::from_value(status.clone()).unwrap();
            let result = duration.parse::<Extension>().unwrap().new_limit(&status);

            let text = result.map_or_else(|error| error.to_string(), |limit| limit.to_string());
            assert!(text.starts_with(expected), "{duration}: {text}");
        }
    }
}
