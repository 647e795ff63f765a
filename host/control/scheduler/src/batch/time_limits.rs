//! Time limits that are changed after a job's pods were created.

use super::millis;
use super::queues::Block;
use super::state::Jobs;
use crate::action::Key;
use orlop_batch::Submission;
use orlop_sdk::planner::Time;

impl Jobs {
    /// Returns the time limit with which pods would start now, or why their queue does not accept them.
    pub(super) fn accepted_limit(&self, key: &Key, submission: &Submission) -> Result<Option<Time>, Block> {
        let job = self.jobs.get(key);
        if let Some(granted) = job.and_then(|job| job.spec.time_limit) {
            return self.queues.accept(&key.0, submission, None).map(|_| Some(millis(granted)));
        }

        let requested = job.and_then(|job| job.owner()?.time_limit).or(submission.time_limit);
        self.queues.accept(&key.0, submission, requested)
    }

    /// Returns the time limit of running pods that have had `current`. A lowered maximum does not shorten it.
    pub(super) fn running_limit(&self, key: &Key, queue: &str, current: Option<Time>) -> Option<Time> {
        let Some(job) = self.jobs.get(key) else { return current };
        let longest = self.queues.max_time_limit(queue).zip(current).map(|(max, current)| max.max(current));
        let requested = job.owner().and_then(|owner| owner.time_limit).map(millis);
        let allowed = requested.map(|limit| longest.map_or(limit, |longest| limit.min(longest)));
        job.spec.time_limit.map(millis).or(allowed).or(current)
    }

    /// Moves the deadlines of a job's running groups. `is_revoked` means that `spec.timeLimit` was removed.
    pub(super) fn time_limit_changed(&mut self, key: &Key, is_revoked: bool) {
        for id in self.jobs.get(key).map(|job| job.groups.clone()).unwrap_or_default() {
            let Some(group) = self.groups.get(&id).filter(|group| group.is_running()) else { continue };
            let own = is_revoked.then(|| self.accepted_limit(key, &group.submission).ok()).flatten();
            let limit =
                own.unwrap_or_else(|| self.running_limit(key, &group.submission.queue, group.time_limit));
            let Some(started) = group.started.filter(|_| limit != group.time_limit) else { continue };

            group.members.values().for_each(|uid| self.outbox.publish_pod(uid));
            self.update_group(id, |group, _| group.time_limit = limit);
            self.set_running(id, started);
        }
    }
}
