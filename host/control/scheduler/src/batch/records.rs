//! The index of finished QueuedJobs, which decides when each is deleted. Their statuses stay in the API.

use super::millis;
use super::queues::Queues;
use crate::action::Key;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{DEFAULT_RETENTION, JobSpec, JobStatus, Outcome, QueuedJob};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Above this total, the namespace that has the most records loses its oldest.
const MAX_RECORDS: usize = 10_000;

struct Record {
    queue: Box<str>,
    /// It applies again if the job gets new pods.
    spec: JobSpec,
    ended: Time,
    expires: Time,
}

/// See the module.
#[derive(Default)]
pub(super) struct Records {
    all: HashMap<Key, Record>,
    by_expiry: BTreeSet<(Time, Key)>,
    /// In the order of their ends.
    by_namespace: HashMap<Arc<str>, BTreeSet<(Time, Key)>>,
    /// The namespaces, by their number of records.
    by_size: BTreeSet<(usize, Arc<str>)>,
    /// The QueuedJobs of Jobs, finished or not. A dependency can name one in place of a Job that was deleted.
    of_jobs: HashMap<Key, Progress>,
}

/// What a QueuedJob reports about its Job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Unfinished,
    /// Its last pod has stopped too.
    Finished(Outcome),
}

impl Progress {
    fn of(key: &Key, status: &JobStatus) -> Option<Self> {
        // The name of a Job can be used again, so it never stands for an earlier Job.
        let is_distinct = status.owner.kind == "Job" && status.owner.name != *key.1;
        is_distinct.then(|| status.outcome.map_or(Self::Unfinished, Self::Finished))
    }

    pub(super) fn outcome(self) -> Option<Outcome> {
        match self {
            Self::Unfinished => None,
            Self::Finished(outcome) => Some(outcome),
        }
    }
}

impl Records {
    pub(super) fn spec(&self, key: &Key) -> Option<&JobSpec> {
        self.all.get(key).map(|record| &record.spec)
    }

    pub(super) fn progress(&self, key: &Key) -> Option<Progress> {
        self.of_jobs.get(key).copied()
    }

    /// Adds a QueuedJob if it is finished, and removes it otherwise.
    pub(super) fn set(&mut self, key: &Key, job: Option<&QueuedJob>, queues: &Queues) {
        self.remove(key);
        let Some(QueuedJob { spec, status, .. }) = job else { return };
        self.of_jobs.extend(Progress::of(key, status).map(|progress| (key.clone(), progress)));
        let Some(ended) = status.end_time.map(|time| time.as_millisecond()) else { return };

        let expires = ended + queues.retention(&status.queue).unwrap_or(millis(DEFAULT_RETENTION));
        self.all.insert(
            key.clone(),
            Record { queue: status.queue.as_str().into(), spec: spec.clone(), ended, expires },
        );
        self.by_expiry.insert((expires, key.clone()));
        self.update_namespace(&key.0, |records| records.insert((ended, key.clone())));
    }

    fn remove(&mut self, key: &Key) {
        self.of_jobs.remove(key);
        let Some(record) = self.all.remove(key) else { return };
        self.by_expiry.remove(&(record.expires, key.clone()));
        self.update_namespace(&key.0, |records| records.remove(&(record.ended, key.clone())));
    }

    fn update_namespace(
        &mut self,
        namespace: &Arc<str>,
        change: impl FnOnce(&mut BTreeSet<(Time, Key)>) -> bool,
    ) {
        let mut records = self.by_namespace.remove(namespace).unwrap_or_default();
        self.by_size.remove(&(records.len(), namespace.clone()));
        change(&mut records);

        if !records.is_empty() {
            self.by_size.insert((records.len(), namespace.clone()));
            self.by_namespace.insert(namespace.clone(), records);
        }
    }

    /// Applies the current retentions. The records of a missing queue keep theirs.
    pub(super) fn queues_changed(&mut self, queues: &Queues) {
        for (key, record) in &mut self.all {
            let expires = queues.retention(&record.queue).map_or(record.expires, |it| record.ended + it);
            if expires != record.expires {
                self.by_expiry.remove(&(record.expires, key.clone()));
                self.by_expiry.insert((expires, key.clone()));
                record.expires = expires;
            }
        }
    }

    /// Returns the record that is deleted next, and when.
    pub(super) fn next(&self) -> Option<&(Time, Key)> {
        if self.all.len() <= MAX_RECORDS {
            return self.by_expiry.first();
        }
        self.by_namespace.get(&self.by_size.last()?.1)?.first()
    }

    /// Removes a record that must be deleted.
    pub(super) fn pop_expired(&mut self, now: Time) -> Option<Key> {
        let (_, key) = self.next().filter(|(at, _)| *at <= now)?.clone();
        self.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    #[test]
    fn a_namespace_that_floods_the_records_loses_only_its_own() {
        let mut records = Records::default();
        let mut job = QueuedJob::default();
        for number in 0..MAX_RECORDS as i64 + 2 {
            job.status.end_time = Timestamp::from_millisecond(number).ok();
            let namespace = if number == 0 { "quiet" } else { "busy" };
            records.set(&(namespace.into(), number.to_string().into()), Some(&job), &Queues::default());
        }

        let deleted: Vec<Key> = std::iter::from_fn(|| records.pop_expired(60_000)).collect();
        assert_eq!(deleted, [("busy".into(), "1".into()), ("busy".into(), "2".into())]);
    }
}
