//! Waits for the pod of a shell, and shows why it has not started.

use crate::submitter::{JOBS, PODS, Submitter, condition, is_transient, pods_of};
use anyhow::{Context, Result, bail};
use jiff::Timestamp;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::pointer::text;
use orlop_batch::{JOB_LABEL, JobPhase, QUEUED_JOBS, QueuedJob, TIME_LIMIT_ANNOTATION};
use orlop_dashboard::queues::moment;
use serde_json::Value;
use std::time::Duration;

static EVENTS: Gvr = Gvr::new("", "v1", "events");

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
            Err(error) if is_transient(&error) => Progress::new(format!("warning: {error:#}")),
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
    let job = submitter.get(&JOBS, name).await?.with_context(|| {
        format!("{name} was cancelled or could not start; see `orlop queue explain {name}` and `kubectl get events`")
    })?;
    if let Some(failed) = condition(&job, "Failed") {
        bail!("{name} could not start: {}", text(failed, "/message"));
    }

    let pods = submitter.list(&PODS, &pods_of(name), "").await?;
    let Some(pod) = pods.iter().find(|pod| pod["metadata"]["deletionTimestamp"].is_null()) else {
        let events = submitter.list(&EVENTS, "", &format!("involvedObject.name={name},type=Warning")).await?;
        return Ok(Progress::new(events.first().map_or("", |event| text(event, "/message")).to_owned()));
    };

    let node = text(pod, "/spec/nodeName");
    if node.is_empty() {
        return in_queue(submitter, pod).await;
    }
    if text(pod, "/status/phase") != "Running" {
        let problem = text(pod, "/status/containerStatuses/0/state/waiting/message");
        return Ok(Progress::new(format!("Starting on {node}. {problem}").trim_end().to_owned()));
    }

    let limit = text(&job["metadata"]["annotations"][TIME_LIMIT_ANNOTATION], "");
    Ok(Progress {
        running_pod: Some(text(pod, "/metadata/name").to_owned()),
        ..Progress::new(format!("Running on {node}, with a time limit of {limit}."))
    })
}

async fn in_queue(submitter: &Submitter, pod: &Value) -> Result<Progress> {
    let name = pod["metadata"]["labels"][JOB_LABEL].as_str().context("the cluster did not queue the pod")?;
    let Some(record) = submitter.get(&QUEUED_JOBS, name).await? else { return Ok(Progress::default()) };
    let QueuedJob { status, .. } = serde_json::from_value(record)?;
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
