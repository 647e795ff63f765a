//! Jobs that wait for other Jobs.
//!
//! A satisfied dependency is recorded in a condition of the waiting Job, so the other Job may be deleted afterwards.
//! A Job that is already gone is named by its QueuedJob, whose name is never used again.

use super::effects::Effects;
use super::jobs::{Job, JobTable};
use super::queues::Block;
use super::records::Records;
use super::status::Outbox;
use super::workload::outcome_of_job;
use crate::action::Key;
use crate::pod::Uid;
use crate::pod::life::{Condition, Conditions};
use orlop_apimachinery::Object;
use orlop_batch::condition::DEPENDENCIES_MET;
use orlop_batch::{After, DEPENDENCIES_ANNOTATION, Dependency, DependencyError, JobPhase, Outcome, reason};
use orlop_types::ConditionStatus;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

const SATISFIED: &str = "satisfied: ";
/// The search for a cycle follows at most this many dependencies, so that a long pipeline stays cheap.
const MAX_FOLLOWED: usize = 64;

/// The dependencies of a Job whose condition DependenciesMet is not true yet.
pub(super) struct Dependencies {
    all: Result<Vec<Dependency>, DependencyError>,
    /// In the syntax of the annotation.
    satisfied: BTreeSet<String>,
}

fn entry(dependency: &Dependency) -> String {
    let after = match dependency.after {
        After::Success => "afterok",
        After::Failure => "afternotok",
        After::Any => "afterany",
    };
    format!("{after}:{}", dependency.job)
}

impl Dependencies {
    pub(super) fn read(job: &Object, conditions: &Conditions) -> Option<Self> {
        let condition = conditions.get(DEPENDENCIES_MET);
        let list = job
            .annotation(DEPENDENCIES_ANNOTATION)
            .filter(|_| condition.is_none_or(|it| it.status != ConditionStatus::True))?;

        let recorded = condition.and_then(|it| it.message.strip_prefix(SATISFIED));
        let satisfied = recorded.into_iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
        Some(Self { all: Dependency::parse_list(&list), satisfied })
    }

    fn iter(&self) -> impl Iterator<Item = &Dependency> {
        self.all.iter().flatten()
    }

    fn unsatisfied(&self) -> impl Iterator<Item = &Dependency> {
        self.iter().filter(|dependency| !self.satisfied.contains(&entry(dependency)))
    }

    /// Satisfies the dependencies on the Jobs for which `outcome_of` returns a suitable outcome.
    fn satisfy(&mut self, outcome_of: impl Fn(&str) -> Option<Outcome>) {
        let is_satisfied = |dependency: &&Dependency| match (dependency.after, outcome_of(&dependency.job)) {
            (_, None) => false,
            (After::Any, _) => true,
            (After::Success, Some(outcome)) => outcome == Outcome::Succeeded,
            (After::Failure, Some(outcome)) => outcome != Outcome::Succeeded,
        };
        self.satisfied.extend(self.all.iter().flatten().filter(is_satisfied).map(entry));
    }

    /// Returns the condition, if there is anything to record.
    pub(super) fn condition(&self) -> Option<Condition> {
        if self.all.is_ok() && self.unsatisfied().next().is_none() {
            return Some(Condition::new(
                DEPENDENCIES_MET,
                ConditionStatus::True,
                DEPENDENCIES_MET,
                String::new(),
            ));
        }

        let satisfied: Vec<String> =
            self.iter().map(entry).filter(|it| self.satisfied.contains(it)).collect();
        let message = format!("{SATISFIED}{}", satisfied.join(","));
        (!satisfied.is_empty())
            .then(|| Condition::new(DEPENDENCIES_MET, ConditionStatus::False, reason::DEPENDENCY, message))
    }
}

/// What is kept of every Job, because a queued Job can depend on any.
struct KnownJob {
    uid: Uid,
    outcome: Option<Outcome>,
    /// Its QueuedJob.
    job: Option<Key>,
}

/// All `batch/v1` Jobs, and which of them wait for which. A change returns the jobs that must be reviewed.
#[derive(Default)]
pub(super) struct DependencyGraph {
    known_jobs: HashMap<Key, KnownJob>,
    /// Pairs of a Job and the name of one that depends on it.
    dependents: BTreeSet<(Key, Arc<str>)>,
    /// The deleted Jobs whose pods still run, with the outcome that their dependents learn afterwards.
    stopping_jobs: HashMap<Key, Option<Outcome>>,
    /// The same Jobs, by their QueuedJob.
    deleted_owners: HashMap<Key, Key>,
}

/// The consequences of a change of a Job.
#[derive(Default)]
pub(super) struct JobChange {
    /// The jobs that depend on it, and must be reviewed.
    pub(super) dependents: Vec<Key>,
    /// The job of which it has stopped being a part.
    pub(super) left: Option<Key>,
}

impl DependencyGraph {
    /// Handles a change of a Job. `job` is its QueuedJob, if it is queued.
    pub(super) fn job_changed(
        &mut self,
        jobs: &mut JobTable,
        key: &Key,
        object: Option<&Object>,
        job: Option<&Key>,
    ) -> JobChange {
        let mut change = JobChange::default();
        let before = self.known_jobs.remove(key);
        if let Some(before) = &before {
            let is_deleted = object.is_none_or(|object| object.uid() != &*before.uid);
            let is_running = |job: &Job| job.has_pods() && job.owner().is_some() && before.outcome.is_none();
            let running = before.job.as_ref().filter(|job| jobs.get(job).is_some_and(is_running));
            if let Some(running) = running.filter(|_| is_deleted) {
                self.deleted_owners.insert(running.clone(), key.clone());
                self.stopping_jobs.insert(key.clone(), Some(Outcome::Cancelled));
            } else if is_deleted {
                change.dependents =
                    self.notify_dependents(jobs, key, before.outcome.or(Some(Outcome::Cancelled)));
            }

            change.left = before.job.clone().filter(|left| is_deleted || Some(left) != job);
        }

        let Some(object) = object else { return change };
        let outcome = outcome_of_job(object);
        self.known_jobs
            .insert(key.clone(), KnownJob { uid: object.uid().into(), outcome, job: job.cloned() });
        if before.is_none_or(|before| &*before.uid != object.uid() || before.outcome != outcome) {
            change.dependents.extend(self.notify_dependents(jobs, key, outcome));
        }
        change
    }

    /// Replaces the dependencies of a Job in the index, and evaluates the new ones.
    pub(super) fn track(
        &mut self,
        jobs: &JobTable,
        outbox: &mut Outbox,
        dependent: &Key,
        old: Option<Dependencies>,
        new: Option<&mut Dependencies>,
    ) {
        self.publish_cycle(jobs, outbox, dependent, old.as_ref());
        self.publish_cycle(jobs, outbox, dependent, new.as_deref());

        let key = |name: &str| -> Key { (dependent.0.clone(), name.into()) };
        for dependency in old.iter().flat_map(Dependencies::iter) {
            self.dependents.remove(&(key(&dependency.job), dependent.1.clone()));
        }

        let Some(new) = new else { return };
        self.dependents.extend(new.iter().map(|dependency| (key(&dependency.job), dependent.1.clone())));
        if let Some(old) = old {
            // They may not have been written yet.
            new.satisfied.extend(old.iter().map(entry).filter(|it| old.satisfied.contains(it)));
        }
        new.satisfy(|name| self.outcome(&jobs.records, &key(name)));
    }

    /// Returns how the Job with this name has finished, or else the Job of the QueuedJob with this name.
    fn outcome(&self, records: &Records, name: &Key) -> Option<Outcome> {
        match self.known_jobs.get(name) {
            Some(known) => known.outcome,
            None => records.progress(name)?.outcome(),
        }
    }

    /// Must be called after the progress that a QueuedJob reports has changed.
    pub(super) fn record_changed(&self, jobs: &mut JobTable, key: &Key) -> Vec<Key> {
        let outcome = self.outcome(&jobs.records, key);
        self.notify_dependents(jobs, key, outcome)
    }

    /// Must be called after a Job was created, has finished or was deleted.
    fn notify_dependents(&self, jobs: &mut JobTable, changed: &Key, outcome: Option<Outcome>) -> Vec<Key> {
        self.update_dependents(jobs, changed, |dependencies| {
            dependencies.satisfy(|name| outcome.filter(|_| name == &*changed.1));
        })
    }

    /// Handles the queued Jobs that were deleted while there was no leader. They may have succeeded first, so only
    /// `afterany` is known to be satisfied. Must be called once all Jobs and QueuedJobs are loaded, before the pods are.
    pub(super) fn notify_missed_deletions(&mut self, jobs: &mut JobTable, effects: &mut Effects) {
        for (key, job) in &mut jobs.all {
            let Some(stored) = job.record.stored().filter(|it| it.owner.kind == "Job") else { continue };
            let owner: Key = (key.0.clone(), stored.owner.name.as_str().into());
            if !self.known_jobs.contains_key(&owner) {
                self.stopping_jobs.insert(owner.clone(), None);
                self.deleted_owners.insert(key.clone(), owner);
                job.grouping.changed(effects);
            }
        }
    }

    /// Tells the dependents of a deleted Job about its end, once its last pod has ended.
    pub(super) fn notify_if_stopped(&mut self, jobs: &mut JobTable, key: &Key) -> Vec<Key> {
        let Some(job) = jobs.get_mut(key) else { return Vec::new() };
        if job.has_pods() {
            // A Job finishes only after its pods, so this one was cancelled, even if no leader saw that.
            if let Some(owner) = self.deleted_owners.get(key) {
                self.stopping_jobs.insert(owner.clone(), Some(Outcome::Cancelled));
                if job.workloads.is_empty() {
                    job.summary.workload_removed(Outcome::Cancelled);
                }
            }
            return Vec::new();
        }

        let Some(owner) = self.deleted_owners.remove(key) else { return Vec::new() };
        let outcome = self.stopping_jobs.remove(&owner).flatten();

        let after_any = entry(&Dependency { after: After::Any, job: owner.1.to_string() });
        self.update_dependents(jobs, &owner, |dependencies| {
            dependencies.satisfy(|name| outcome.filter(|_| name == &*owner.1));
            dependencies.satisfied.insert(after_any.clone());
        })
    }

    fn update_dependents(
        &self,
        jobs: &mut JobTable,
        changed: &Key,
        update: impl Fn(&mut Dependencies),
    ) -> Vec<Key> {
        let entries =
            self.dependents.range((changed.clone(), "".into())..).take_while(|(on, _)| on == changed);
        let dependents: Vec<Key> = entries.map(|(_, name)| (changed.0.clone(), name.clone())).collect();

        let mut updated = Vec::new();
        for dependent in dependents {
            let Some(key) = self.known_jobs.get(&dependent).and_then(|known| known.job.clone()) else {
                continue;
            };
            let workload = jobs.get_mut(&key).and_then(|job| job.workloads.get_mut(&dependent.1));
            if let Some(dependencies) = workload.and_then(|workload| workload.dependencies.as_mut()) {
                update(dependencies);
            }
            updated.push(key);
        }
        updated
    }

    fn queued_job_of(&self, name: &Key) -> Option<&Key> {
        self.known_jobs.get(name)?.job.as_ref()
    }

    /// Returns the Jobs for which these dependencies wait, directly or through other Jobs.
    fn prerequisites(
        &self,
        jobs: &JobTable,
        namespace: &Arc<str>,
        dependencies: &Dependencies,
    ) -> BTreeSet<Key> {
        let mut found = BTreeSet::new();
        let mut pending = vec![dependencies];
        let mut followed = 0;

        while let Some(next) = pending.pop() {
            for dependency in next.unsatisfied().take(MAX_FOLLOWED - followed) {
                followed += 1;
                let name: Key = (namespace.clone(), dependency.job.as_str().into());
                let job = self.queued_job_of(&name).and_then(|key| jobs.get(key));
                let further = job.and_then(|job| job.workloads.get(&name.1)?.dependencies.as_ref());
                if found.insert(name) {
                    pending.extend(further);
                }
            }
        }
        found
    }

    /// Updates the statuses of the other jobs in a cycle that a change of a Job may close or break.
    fn publish_cycle(
        &self,
        jobs: &JobTable,
        outbox: &mut Outbox,
        dependent: &Key,
        dependencies: Option<&Dependencies>,
    ) {
        let Some(dependencies) = dependencies else { return };
        let prerequisites = self.prerequisites(jobs, &dependent.0, dependencies);
        if !prerequisites.contains(dependent) {
            return;
        }

        for name in &prerequisites {
            if let Some(key) = self.queued_job_of(name) {
                outbox.publish_job(key, true);
            }
        }
    }

    /// Returns why a job with these dependencies cannot start.
    pub(super) fn block(&self, jobs: &JobTable, key: &Key, dependencies: &Dependencies) -> Option<Block> {
        let never = |cause: String| {
            let message =
                format!("{cause}. Change the Job's annotation {DEPENDENCIES_ANNOTATION}, or cancel the job.");
            Some(Block { phase: JobPhase::Blocked, reason: reason::DEPENDENCY_FAILED, message })
        };
        if let Err(error) = &dependencies.all {
            return never(format!("The job's dependencies are invalid: {error}"));
        }

        for dependency in dependencies.unsatisfied() {
            let name: Key = (key.0.clone(), dependency.job.as_str().into());
            let exists = self.known_jobs.contains_key(&name)
                || self.stopping_jobs.contains_key(&name)
                || jobs.records.progress(&name).is_some();
            let state = match self.outcome(&jobs.records, &name) {
                _ if self.queued_job_of(&name) == Some(key) => "is a part of this job",
                None if exists => continue,
                None => "does not exist",
                Some(Outcome::Succeeded) => "has succeeded",
                Some(Outcome::Cancelled) => "was cancelled",
                Some(Outcome::Failed | Outcome::TimedOut) => "has failed",
            };
            return never(format!("The job depends on {}, but that Job {state}", entry(dependency)));
        }

        if self
            .prerequisites(jobs, &key.0, dependencies)
            .iter()
            .any(|name| self.queued_job_of(name) == Some(key))
        {
            return never("The job's dependencies form a cycle".to_owned());
        }

        let message =
            format!("The job waits for the Job {:?} to finish.", dependencies.unsatisfied().next()?.job);
        Some(Block { phase: JobPhase::Waiting, reason: reason::DEPENDENCY, message })
    }
}
