//! The life of jobs and their pods.
//!
//! A job runs while all its pods are bound. If it loses one, that pod is replaced, and the job starts again from the
//! beginning once all are bound.

use super::pod::{NewPod, running};
use super::{Cluster, Event};
use crate::error::Error;
use crate::meter::{Disruption, Holding};
use crate::pod_template::controller;
use crate::span::{Millis, SECOND};
use crate::workload::{End, Job};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::gpu;
use orlop_batch::{JOB_LABEL, SUBMISSION_ANNOTATION, Submission};
use orlop_scheduler::pod::Uid;
use orlop_types::meta::v1::Time;
use std::sync::Arc;

/// The `schedulerName` of pods that are bound as they were recorded.
const NO_SCHEDULER: &str = "recorded.orlop.dev";
const FIXED_REASON: &str = "it needs a volume or a device, and was never bound or its node is gone";

/// A job that has arrived and has not ended.
pub(super) struct ActiveJob {
    /// By index; `None` while a lost pod waits for its replacement.
    pods: Vec<Option<Uid>>,
    bound: u32,
    /// The number of pods that were created for it.
    created: u64,
    /// The number of times that it has started.
    attempts: u32,
    /// When its current attempt started.
    running_since: Option<Millis>,
    /// Why the scheduler last rejected one of its pods.
    pub(super) reason: Option<Arc<str>>,
}

pub(super) struct Pod {
    pub(super) job: usize,
    index: u32,
    pub(super) object: Arc<Object>,
    /// What it takes from its node, once it is bound.
    holding: Option<Holding>,
}

/// Whether a job's times say anything about the policy. Those of pods that bypass the scheduler do not.
fn is_measured(job: &Job) -> bool {
    job.recorded.as_ref().is_none_or(|recorded| !recorded.is_pinned)
}

/// Marks a pod as admission marks a queued one. Without a submission, it removes the marks of a recorded pod.
fn stamp(pod: &mut NewPod<'_>, number: usize, job: &Job, submission: Option<&Submission>) {
    let Some(submission) = submission else {
        if let Some(labels) = &mut pod.metadata.labels {
            labels.remove(JOB_LABEL);
        }
        return;
    };
    if !(job.is_queued && job.recorded.is_some()) {
        let (name, gang_size) = match job.recorded.as_ref().and_then(|recorded| recorded.gang) {
            Some(gang) => (format!("gang-{}", gang.id), gang.size),
            None => (format!("job-{number}"), job.pods),
        };
        let submission = Submission { gang_size, ..submission.clone() };
        pod.metadata.labels.get_or_insert_default().insert(JOB_LABEL.to_owned(), name);
        let stamp =
            serde_json::to_string(&submission).ok().map(|text| (SUBMISSION_ANNOTATION.to_owned(), text));
        pod.metadata.annotations.get_or_insert_default().extend(stamp);
    }
    // An evicted pod is gone at once.
    pod.set_in_spec("terminationGracePeriodSeconds", 0);
}

impl<'a> Cluster<'a> {
    fn job(&self, number: usize) -> Option<&'a Job> {
        self.setup.workload.jobs.get(number)
    }

    fn timestamp(&self) -> jiff::Timestamp {
        jiff::Timestamp::from_second((self.epoch() + self.now.cast_signed()) / SECOND.cast_signed())
            .unwrap_or_default()
    }

    pub(super) fn arrive(&mut self, number: usize) -> Result<(), Error> {
        let Some(job) = self.job(number) else { return Ok(()) };
        let recorded = job.recorded.as_deref();
        if recorded
            .and_then(|it| it.home.as_deref())
            .is_some_and(|node| !self.node_numbers.contains_key(node))
        {
            // The variant has removed the node for which the pod exists.
            self.count_progress();
            return Ok(());
        }
        let pods = vec![None; job.pods as usize];
        let reason = recorded.is_some_and(|it| it.is_fixed).then(|| FIXED_REASON.into());
        self.jobs.insert(
            number,
            ActiveJob { pods, bound: 0, created: 0, attempts: 0, running_since: None, reason },
        );
        if is_measured(job) {
            self.meter.job_arrived(self.now, job);
        }
        (0..job.pods).try_for_each(|index| self.create_pod(number, index))?;
        if let End::At(time) = job.end {
            self.at(time.max(self.now + 1), Event::Delete { job: number });
        }
        match recorded.and_then(|recorded| Some((recorded.is_pinned, recorded.bound.as_ref()?.0))) {
            Some((true, _)) => self.pin(number),
            Some((false, time)) if self.is_foreign(number) => {
                self.at(time.max(self.now + 1), Event::Pin { job: number })
            }
            _ => {}
        }
        Ok(())
    }

    fn first_pod(&self, job: usize) -> Option<(&Uid, &Pod)> {
        self.pods.get_key_value(self.jobs.get(&job)?.pods.first()?.as_ref()?)
    }

    /// Whether a job belongs to a scheduler that is not simulated.
    fn is_foreign(&self, job: usize) -> bool {
        let name = self.first_pod(job).and_then(|(_, pod)| pod.object.written("spec.schedulerName"));
        let name = name.and_then(|name| serde_json::from_slice::<String>(&name).ok());
        name.is_some_and(|name| !self.setup.profiles.contains(&name))
    }

    /// Binds a recorded pod to the node that it had. If the variant does not have that node, it stays in the queue.
    pub(super) fn pin(&mut self, number: usize) {
        let recorded = self.job(number).and_then(|job| job.recorded.as_ref()?.bound.as_ref());
        if let (Some((uid, _)), Some((_, node))) = (self.first_pod(number), recorded) {
            self.bind(&uid.clone(), node);
        }
    }

    /// Creates a job's pod, or a replacement for it.
    pub(super) fn create_pod(&mut self, number: usize, index: u32) -> Result<(), Error> {
        let created = self.timestamp();
        let (Some(job), Some(active)) = (self.job(number), self.jobs.get_mut(&number)) else { return Ok(()) };
        let Some(template) = self.setup.workload.templates.get(job.template) else { return Ok(()) };
        let Some(json) = self.templates.get(job.template) else { return Ok(()) };
        let serial = active.created;
        active.created += 1;
        let (name, uid): (String, Uid) = match &job.recorded {
            Some(recorded) if serial == 0 && !self.pods.contains_key(recorded.uid.as_str()) => {
                (job.name.to_string(), recorded.uid.as_str().into())
            }
            // The number keeps names apart if a trace repeats an ID.
            _ => (format!("{}-{number}-{serial}", job.name), format!("{number}-{serial}").into()),
        };
        if let Some(slot) = active.pods.get_mut(index as usize) {
            *slot = Some(uid.clone());
        }
        let mut pod = NewPod::new(json)?;
        let metadata = &mut pod.metadata;
        // In a replay, a pod can still run when its successor of the same name arrives.
        let is_taken =
            job.recorded.is_some() && !self.recorded_names.insert((template.namespace.clone(), name.clone()));
        metadata.name = Some(if is_taken { format!("{name}-{number}") } else { name });
        metadata.uid = Some(uid.to_string());
        metadata.creation_timestamp = Some(Time(created));
        if self.setup.needs_owners && job.recorded.is_none() {
            metadata
                .owner_references
                .get_or_insert_with(|| vec![controller("batch/v1", "Job", &job.name, number.to_string())]);
        }
        if job.pods > 1 {
            metadata.labels.get_or_insert_default().insert("gang".to_owned(), format!("job-{number}"));
            metadata.annotations.get_or_insert_default().insert("gang-size".to_owned(), job.pods.to_string());
        }

        if job.recorded.as_ref().is_some_and(|recorded| recorded.is_fixed) {
            pod.set_in_spec("schedulerName", NO_SCHEDULER);
        }
        stamp(&mut pod, number, job, self.setup.queued.submission(job));
        let object = pod.build()?;
        self.publish_pod(&object, true);
        self.pods.insert(uid, Pod { job: number, index, object, holding: None });
        Ok(())
    }

    /// Binds a pod and starts it. Returns whether the pod exists and was not bound.
    pub(super) fn bind(&mut self, uid: &Uid, node: &str) -> bool {
        let (started, now) = (self.timestamp().to_string(), self.now);
        let Some(number) = self.node_numbers.get(node).copied().filter(|_| self.is_up(node)) else {
            return false;
        };
        let Some(pod) = self.pods.get_mut(uid).filter(|pod| pod.holding.is_none()) else { return false };
        let (Some(job), Some(active)) = (self.setup.workload.jobs.get(pod.job), self.jobs.get_mut(&pod.job))
        else {
            return false;
        };
        pod.object = running(&pod.object, node, &started);
        let device = pod.object.label(gpu::DEVICE_LABEL).and_then(|device| device.parse().ok());
        pod.holding = Some(self.meter.pod_bound(now, job, pod.object.name(), (number, node), device));
        active.bound += 1;
        let (object, job_number, is_complete) = (pod.object.clone(), pod.job, active.bound == job.pods);
        self.publish_pod(&object, true);
        self.track_on_node(number, uid, true);
        let with_volume = job.recorded.as_ref().filter(|recorded| recorded.has_volume_claims);
        if with_volume.and_then(|it| it.bound.as_ref()).is_some_and(|(_, node)| !self.is_up(node)) {
            self.meter.pod_moved_with_volume();
        }
        if is_complete {
            self.start(job_number, job);
        }
        true
    }

    fn start(&mut self, number: usize, job: &Job) {
        let Some(active) = self.jobs.get_mut(&number) else { return };
        active.attempts += 1;
        active.running_since = Some(self.now);
        let attempt = active.attempts;
        self.last_progress = self.now;
        if let End::After(run_time) = job.end {
            self.at(self.now + run_time, Event::Complete { job: number, attempt });
        }
        if attempt == 1 {
            self.idle_wakeups = 0;
            self.count_progress();
        }
        if is_measured(job) {
            self.meter.job_started(self.now, job, attempt == 1);
        }
    }

    pub(super) fn complete(&mut self, number: usize, attempt: u32) {
        let is_current = |active: &ActiveJob| active.attempts == attempt && active.running_since.is_some();
        if let Some(job) = self.job(number).filter(|_| self.jobs.get(&number).is_some_and(is_current)) {
            if is_measured(job) {
                self.meter.job_completed(self.now, job);
            }
            self.delete_job(number);
        }
    }

    /// Ends the job of a pod that has reached its time limit.
    pub(super) fn kill(&mut self, uid: &Uid) {
        let Some(number) = self.pods.get(uid).map(|pod| pod.job) else { return };
        if let (Some(job), Some(active)) =
            (self.job(number).filter(|job| is_measured(job)), self.jobs.get(&number))
        {
            self.meter.job_killed(self.now, job, active.running_since);
        }
        self.note_event();
        self.delete_job(number);
    }

    pub(super) fn drop_unless_started(&mut self, number: usize) {
        if self.jobs.get(&number).is_some_and(|active| active.attempts == 0) {
            self.delete_job(number);
        }
    }

    pub(super) fn delete_job(&mut self, number: usize) {
        let Some(active) = self.jobs.remove(&number) else { return };
        self.meter.advance(self.now);
        self.account_unfinished(number, &active);
        active.pods.iter().flatten().for_each(|uid| _ = self.delete_pod(uid));
    }

    fn account_unfinished(&mut self, number: usize, active: &ActiveJob) {
        if active.attempts == 0 {
            self.count_progress();
        }

        // A measured job without an attempt counts as never started.
        let is_measured = self.job(number).is_some_and(is_measured);
        let mut pods = active.pods.iter().flatten().filter_map(|uid| self.pods.get(uid));
        if (active.attempts > 0 || !is_measured) && pods.any(|pod| pod.holding.is_none()) {
            self.meter.job_left_without_node();
        }

        if is_measured && active.running_since.is_none() {
            let pod = active.pods.iter().flatten().find_map(|uid| self.pods.get(uid)).map(|pod| &pod.object);
            let status = pod.and_then(|pod| self.engine.job_status(pod.namespace(), pod.label(JOB_LABEL)?));
            let queued = status.map(|status| format!("{}: {}", status.reason, status.message));
            let reason = queued
                .as_deref()
                .or(active.reason.as_deref())
                .unwrap_or("it waited for a plugin, or no profile has its schedulerName");
            self.meter.job_abandoned((active.attempts == 0).then_some(reason));
        }
    }

    fn delete_pod(&mut self, uid: &Uid) -> Option<Pod> {
        let pod = self.pods.remove(uid)?;
        self.publish_pod(&pod.object, false);
        if let Some(holding) = &pod.holding {
            self.meter.pod_released(self.now, holding);
            self.track_on_node(holding.node, uid, false);
        }
        Some(pod)
    }

    /// Takes a pod from its job, which gets a replacement after `delay`.
    pub(super) fn disrupt(&mut self, uid: &Uid, cause: Disruption, delay: Millis) -> Result<(), Error> {
        let Some(pod) = self.delete_pod(uid) else { return Ok(()) };
        let (Some(job), Some(active)) = (self.job(pod.job), self.jobs.get_mut(&pod.job)) else {
            return Ok(());
        };
        active.bound -= u32::from(pod.holding.is_some());
        active.pods.get_mut(pod.index as usize).map(Option::take);
        let interrupted = active.running_since.take().filter(|_| is_measured(job));
        self.meter.pod_disrupted(self.now, job, cause, interrupted);
        if job.recorded.as_ref().is_some_and(|recorded| recorded.home.is_some())
            && cause == Disruption::NodeLost
        {
            self.delete_job(pod.job);
        } else if delay == 0 {
            self.create_pod(pod.job, pod.index)?;
        } else {
            self.at(self.now + delay, Event::Replace { job: pod.job, index: pod.index });
        }
        Ok(())
    }

    /// Accounts for the jobs that have not ended when the simulation does.
    pub(super) fn abandon_jobs(&mut self) {
        for (number, active) in std::mem::take(&mut self.jobs) {
            self.account_unfinished(number, &active);
        }
    }
}
