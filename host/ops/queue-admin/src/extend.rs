//! Lengthens a job's time limit.

use crate::reference::{Reference, resolve};
use anyhow::{Context, Result, anyhow, bail, ensure};
use jiff::Timestamp;
use orlop_apimachinery::Status;
use orlop_batch::{JobPhase, JobStatus, QueuedJob, Span, SpanError};
use orlop_client::{Api, HttpsClient, Patch};
use orlop_dashboard::queues::{Job, moment};
use orlop_types::prelude::*;
use orlop_types::resources::QUEUED_JOBS;
use serde_json::json;
use std::str::FromStr;
use std::time::Duration;

/// How long to wait for the scheduler to report the new limit.
const TIMEOUT: Duration = Duration::from_secs(30);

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
    client: &HttpsClient,
    namespace: &str,
    reference: &Reference,
    extension: Extension,
) -> Result<(Job, String)> {
    let job =
        resolve(client, namespace, std::slice::from_ref(reference)).await?.pop().context("no job found")?;

    let outcome =
        extend(client, &job, extension).await.with_context(|| format!("cannot extend {}", job.name))?;
    Ok((job, outcome))
}

async fn extend(client: &HttpsClient, job: &Job, extension: Extension) -> Result<String> {
    let limit = extension.new_limit(&job.status)?;

    let records = Api::<QueuedJob>::namespaced(client, &job.namespace);
    let stored = records.patch(&job.name, Patch::merge(json!({"spec": {"timeLimit": limit}}))).await?;
    ensure!(
        QueuedJob::decode(&stored)?.spec.time_limit == Some(limit),
        "the master ignored spec.timeLimit; it needs a newer version of Orlop"
    );

    let extended = wait_for_limit(records, &job.name, limit).await?;
    let change = if job.status.time_limit == Some(limit) { "unchanged" } else { "extended" };
    let end = extended.deadline().filter(|_| extended.status.running_pods > 0);
    let end = end.map(|end| format!(", until {}", moment(end, Timestamp::now())));
    Ok(format!("{change}: its time limit is {limit}{}", end.unwrap_or_default()))
}

async fn wait_for_limit(records: Api<'_, QueuedJob>, name: &str, limit: Span) -> Result<Job> {
    let unconfirmed = format!("spec.timeLimit is now {limit}, but the scheduler has not confirmed it");
    let check = |record: Option<QueuedJob>| {
        let Some(record) = record else {
            return Some(Err(anyhow!("{unconfirmed}: {}", Status::not_found(&QUEUED_JOBS, name))));
        };
        match ensure_active(&record.status) {
            Ok(()) => (record.status.time_limit == Some(limit)).then(|| Ok(Job::from(record))),
            Err(error) => Some(Err(error)),
        }
    };

    let result = records.wait_until(name, TIMEOUT, check).await.with_context(|| unconfirmed.clone())?;
    result.with_context(|| {
        format!("{unconfirmed}; `orlop queue list` shows the limit that applies, and `orlop doctor` checks the scheduler")
    })?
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
