//! How a secondary scheduler treats the pods of other schedulers, and its own pods that need Orlop's API server.

use super::{Placer, Pod, State};
use crate::action::{Action, Key};
use crate::pod::Uid;
use orlop_batch::{JOB_LABEL, QUEUE_LABEL};
use std::collections::HashSet;
use std::sync::Arc;

/// The state that only a secondary scheduler has.
#[derive(Default)]
pub(super) struct Secondary {
    /// The Jobs whose label names a batch queue.
    queued_jobs: HashSet<Key>,
}

impl Placer {
    pub(crate) fn make_secondary(&mut self) {
        self.secondary = Some(Secondary::default());
    }

    /// Returns why this scheduler cannot place a pod on any node, for the pod's user.
    pub(crate) fn unsupported_feature(&self, pod: &Pod) -> Option<Arc<str>> {
        let Secondary { queued_jobs } = self.secondary.as_ref()?;
        if pod.object.written("spec.resourceClaims").is_some_and(|claims| claims != "[]") {
            let message = "The pod has ResourceClaims, but Orlop allocates devices only on an Orlop cluster. \
                Create the pod without spec.schedulerName to use the default scheduler.";
            return Some(message.into());
        }

        let label = match [QUEUE_LABEL, JOB_LABEL].iter().find(|label| pod.object.label(label).is_some()) {
            Some(label) => format!("{label} from the pod"),
            None => {
                let (_, job) = job_of(pod).filter(|job| queued_jobs.contains(job))?;
                format!("{QUEUE_LABEL} from the Job {job}")
            }
        };
        let message = format!(
            "The pod asks for a batch queue, which exists only on an Orlop cluster. \
             To run it without a queue, remove the label {label}."
        );
        Some(message.into())
    }

    /// Records whether a Job names a batch queue. Returns its waiting pods if that has changed.
    pub(crate) fn set_job_queued(&mut self, job: &Key, is_queued: bool) -> Vec<Uid> {
        let Some(Secondary { queued_jobs }) = &mut self.secondary else { return Vec::new() };
        let has_changed = if is_queued { queued_jobs.insert(job.clone()) } else { queued_jobs.remove(job) };
        if !has_changed {
            return Vec::new();
        }

        let mut pods =
            self.pods.select(|pod| pod.state == State::Waiting && job_of(pod).as_ref() == Some(job));
        pods.sort_unstable();
        pods
    }

    /// Updates the nomination of a pod that is not in the scheduling queue. A secondary scheduler leaves the capacity
    /// that another scheduler has freed by preemption to that scheduler's pod.
    pub(crate) fn sync_foreign_nomination(&mut self, uid: &Uid) {
        let pod = self.pods.get(uid).filter(|pod| self.secondary.is_some() && !pod.object.is_being_deleted());
        let node = pod.and_then(|pod| pod.nominated.clone());
        if self.pods.nominated.node_of(uid) == node.as_ref() {
            return;
        }

        let priority = self.pods.priority(uid);
        self.status().remove_nomination(uid);
        if let Some(node) = node {
            self.status().nominate(uid, &node, priority);
        }
    }

    /// Returns the schedulers whose pods may be preempted, or `None` for all. Another scheduler ignores our nominations, so it
    /// would put the replacement of its pod into the freed capacity.
    pub(crate) fn preemptible_schedulers(&self) -> Option<Vec<String>> {
        self.secondary.as_ref().map(|_| self.profiles.iter().map(|profile| profile.name.clone()).collect())
    }

    /// Drops the actions that would tell another scheduler's pod about our nominations or plugins.
    pub(super) fn drop_foreign_reports(&self, actions: &mut Vec<Action>) {
        if self.secondary.is_none() {
            return;
        }

        let is_ours = |scheduler: &str| self.profiles.iter().any(|profile| profile.name == scheduler);
        actions.retain(|action| match action {
            Action::Withdraw { pod } => is_ours(&pod.scheduler),
            Action::Isolated { object, message, .. }
                if object.kind == "Pod" && !self.pods.get(&object.uid).is_some_and(|pod| is_ours(&pod.scheduler)) =>
            {
                tracing::warn!(namespace = object.namespace, name = object.name, reason = %message, "pod isolated from a scheduler plugin");
                false
            }
            _ => true,
        });
    }
}

fn job_of(pod: &Pod) -> Option<Key> {
    let owner = pod.object.controller_ref()?;
    let is_job = &*owner.kind == "Job" && &*owner.api_version == "batch/v1";
    is_job.then(|| (pod.key.0.clone(), Arc::from(&*owner.name)))
}
