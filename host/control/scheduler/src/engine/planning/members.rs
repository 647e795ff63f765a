//! Keeps the batch queue's members in step with the engine's pods.

use crate::batch::{Member, parse_time};
use crate::engine::{Engine, State};
use crate::pod::{PodFacts, Uid};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::{items, text};
use orlop_batch::{JOB_LABEL, Submission};
use orlop_sdk::planner::Time;
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// Returns when a pod got its node.
fn bound_at(status: &Value) -> Option<Time> {
    let is_it = |it: &&Value| it["type"] == "PodScheduled" && it["status"] == "True";
    let condition = items(&status["conditions"]).find(is_it);
    condition
        .and_then(|it| parse_time(text(&it["lastTransitionTime"])))
        .or_else(|| parse_time(text(&status["startTime"])))
}

/// Returns when a pod ended.
fn ended_at(status: &Value) -> Option<Time> {
    let containers = items(&status["containerStatuses"]).chain(items(&status["initContainerStatuses"]));
    let finished =
        containers.filter_map(|it| parse_time(text(&it["state"]["terminated"]["finishedAt"]))).max();
    finished.or_else(|| {
        items(&status["conditions"]).filter_map(|it| parse_time(text(&it["lastTransitionTime"]))).max()
    })
}

fn status_of(pod: &Object) -> Value {
    pod.part("status").and_then(|status| serde_json::from_slice(&status).ok()).unwrap_or_default()
}

impl Engine {
    /// Whether a pod waits for a planner instead of in the scheduling queue.
    pub(in crate::engine) fn is_queued(&self, uid: &Uid, pod: &Object) -> bool {
        pod.label(JOB_LABEL).is_some()
            && (self.batch.members.contains_key(uid) || !matches!(Submission::of(pod), Ok(None)))
    }

    /// Ends [`Self::publish_batch`]'s pause, once all stored objects have arrived. `ended` has the queued pods that have
    /// succeeded or failed, whose last usage an earlier leader may not have stored.
    pub fn batch_loaded(&mut self, ended: &[Arc<Object>], now: Instant) {
        let time = self.time(now);
        self.planning.is_loading = false;
        self.batch.refresh(time);
        for pod in ended.iter().filter(|pod| !self.pods.contains_key(pod.uid())) {
            let status = status_of(pod);
            if let (Ok(Some((_, submission))), Some(from), Some(to)) =
                (Submission::of(pod), bound_at(&status), ended_at(&status))
            {
                let footprint = PodFacts::from_object(pod).footprint(&mut self.table);
                let requests = self.batch.resources.of_pod(&footprint, &self.table);
                self.batch.charge_ended(&submission, &requests, from, to.min(time));
            }
        }
        let queued = self.pods.iter().filter(|(_, pod)| pod.object.label(JOB_LABEL).is_some());
        let mut queued: Vec<_> = queued.map(|(uid, pod)| (pod.object.clone(), uid.clone())).collect();
        queued.sort_by(|(a, _), (b, _)| {
            let order = |pod: &Object| (pod.meta().creation_timestamp.clone(), pod.meta().resource_version);
            order(a).cmp(&order(b)).then_with(|| (a.namespace(), a.name()).cmp(&(b.namespace(), b.name())))
        });
        queued.iter().for_each(|(_, uid)| self.track_member(uid, now));
    }

    /// Must be called after a pod was added or changed, or lost its node.
    pub(in crate::engine) fn track_member(&mut self, uid: &Uid, now: Instant) {
        if self.planning.is_loading
            || self.pods.get(uid).is_none_or(|pod| pod.object.label(JOB_LABEL).is_none())
        {
            return;
        }
        let time = self.time(now);
        let Some(pod) = self.pods.get(uid) else { return };
        let is_placed = pod.slot().is_some();
        let is_usable = match pod.state {
            State::Foreign => false,
            State::Waiting => !pod.has_gates && !self.devices.lacks_claims(uid),
            State::Assumed(_) | State::Bound(_) => !pod.object.is_being_deleted(),
        };
        let mut requests = self.batch.resources.of_pod(&pod.footprint, &self.table);
        for (name, devices) in
            self.devices.requests(uid, is_placed, |name| self.batch.resources.position(name).is_some())
        {
            *requests.entry(self.batch.resources.number(&name)) = devices;
        }
        let since = || bound_at(&status_of(&pod.object)).unwrap_or(time).min(time);
        let Some(member) = self.batch.members.get(uid) else {
            let (job, submission) = match Submission::of(&pod.object) {
                Ok(Some(found)) => found,
                Err(error) if pod.state == State::Waiting => {
                    let message = format!(
                        "its annotation {} cannot be read: {error}",
                        orlop_batch::SUBMISSION_ANNOTATION
                    );
                    return self.condition(uid, "SchedulerError", message.into());
                }
                Ok(None) | Err(_) => return,
            };
            let created = parse_time(&pod.object.meta().creation_timestamp).unwrap_or(time);
            let never = pod.object.written("spec.preemptionPolicy").as_deref() == Some(b"\"Never\"");
            let mut member =
                Member::new((pod.key.0.clone(), job.into()), submission, created, pod.priority, never);
            (member.requests, member.is_usable) = (requests, is_usable);
            let since = is_placed.then(since);
            self.batch.refresh_queues();
            return self.batch.add_member(uid, member, since, time);
        };
        match (member.is_placed, is_placed) {
            (false, true) => {
                let since = since();
                self.batch.adopt(uid, since, time);
            }
            (true, false) => self.placement_failed(uid, "one of its pods was deleted".into(), now),
            _ => {}
        }
        self.batch.update_member(uid, requests, is_usable, time);
    }

    /// Must be called after a pod was forgotten.
    pub(in crate::engine) fn untrack_member(&mut self, uid: &Uid, now: Instant) {
        let Some(member) = self.batch.members.get(uid) else { return };
        let (group, time) = (member.group, self.time(now));
        self.batch.remove_member(uid, time);
        if let Some(group) = group {
            self.abort_start(group, "one of its pods was deleted".into(), now);
        }
    }
}
