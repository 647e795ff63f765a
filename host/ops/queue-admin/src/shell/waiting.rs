//! Waits for the pod of a shell, and shows why it has not started.

use crate::batch_job::JobPod;
use crate::submitter::Submitter;
use anyhow::{Context, Result, bail};
use jiff::Timestamp;
use orlop_batch::{JOB_LABEL, JobPhase, QueuedJob, TIME_LIMIT_ANNOTATION};
use orlop_client::{ApiError, ListOptions};
use orlop_dashboard::queues::moment;
use orlop_types::core::v1::Event;
use orlop_types::prelude::*;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A smaller change of the expected start is not shown.
const MIN_CHANGE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Progress {
    /// Empty if nothing is known yet.
    message: String,
    expected_start: Option<Timestamp>,
    reservation_time: Option<Timestamp>,
    running_pod: Option<String>,
}

impl Progress {
    fn new(message: String) -> Self {
        Self { message, ..Self::default() }
    }

    fn show(&self, submitter: &Submitter) {
        submitter.report(&self.message);

        let now = Timestamp::now();
        if let Some(time) = self.expected_start.filter(|time| *time > now) {
            submitter.report(&format!("It is expected to start at {}.", moment(time, now)));
        }
        if let Some(time) = self.reservation_time.filter(|time| Some(*time) > self.expected_start) {
            submitter.report(&format!("Its node is free by {}.", moment(time, now)));
        }
    }

    fn differs_from(&self, shown: &Self) -> bool {
        let has_moved = match (self.expected_start, shown.expected_start) {
            (Some(new), Some(old)) => new.duration_since(old).unsigned_abs() >= MIN_CHANGE,
            (new, old) => new != old,
        };
        has_moved || self.message != shown.message
    }
}

/// Returns the name of the pod.
pub(super) async fn until_running(submitter: &Submitter, job: &str) -> Result<String> {
    let mut shown = Progress::default();
    loop {
        let progress = match progress(submitter, job).await {
            Err(error) if error.downcast_ref().is_some_and(ApiError::is_transient) => {
                Progress::new(format!("warning: {error:#}"))
            }
            progress => progress?,
        };

        if !progress.message.is_empty() && progress.differs_from(&shown) {
            progress.show(submitter);
            shown = progress;
        }

        if let Some(pod) = shown.running_pod {
            return Ok(pod);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn progress(submitter: &Submitter, name: &str) -> Result<Progress> {
    let job = submitter.jobs().get_opt(name).await?.with_context(|| {
        format!("{name} was cancelled or could not start; see `orlop queue explain {name}` and `kubectl get events`")
    })?;
    if let Some(cause) = job.failure() {
        bail!("{name} could not start: {cause}");
    }

    let pods = submitter.pods_of(name, "").await?;
    let Some(pod) = pods.iter().find(|pod| !pod.is_being_deleted()) else {
        let warnings = ListOptions::fields(format!("involvedObject.name={name},type=Warning"));
        let first = submitter.api::<Event>().list_each(&warnings).await?.next().transpose()?;
        return Ok(Progress::new(first.and_then(|event| event.message).unwrap_or_default()));
    };

    let Some(node) = pod.node_name() else { return in_queue(submitter, pod).await };
    if !pod.is_running() {
        let problem =
            pod.state().and_then(|state| state.waiting.as_ref()?.message.as_deref()).unwrap_or_default();
        return Ok(Progress::new(format!("Starting on {node}. {problem}").trim_end().to_owned()));
    }

    let limit = job.annotation(TIME_LIMIT_ANNOTATION).unwrap_or_default();
    Ok(Progress {
        running_pod: Some(pod.name().to_owned()),
        ..Progress::new(format!("Running on {node}, with a time limit of {limit}."))
    })
}

async fn in_queue(submitter: &Submitter, pod: &JobPod) -> Result<Progress> {
    let name = pod.label(JOB_LABEL).context("the cluster did not queue the pod")?;
    let Some(QueuedJob { status, .. }) = submitter.api().get_opt(name).await? else {
        return Ok(Progress::default());
    };
    if status.phase == JobPhase::Running {
        return Ok(Progress::default());
    }

    let position =
        status.position.map(|position| format!(", at position {position} among the jobs of all queues"));
    let position = position.unwrap_or_default();
    let message = format!("{:?} in the queue {}{position}. {}", status.phase, status.queue, status.message);
    Ok(Progress {
        expected_start: status.expected_start_time,
        reservation_time: status.reservation_time,
        ..Progress::new(message)
    })
}
