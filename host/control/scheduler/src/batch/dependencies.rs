//! Jobs that wait for other Jobs.
//!
//! A satisfied dependency is recorded in a condition of the waiting Job, so the other Job may be deleted afterwards.
//! A Job that is already gone is named by its QueuedJob, whose name is never used again.

use super::queues::Block;
use super::state::Jobs;
use crate::action::Key;
use orlop_apimachinery::Object;
use orlop_apimachinery::json::{items, text};
use orlop_batch::condition::DEPENDENCIES_MET;
use orlop_batch::{After, DEPENDENCIES_ANNOTATION, Dependency, DependencyError, JobPhase, Outcome, reason};
use serde_json::{Value, json};
use std::collections::BTreeSet;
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
    pub(super) fn read(job: &Object, conditions: &Value) -> Option<Self> {
        let condition = items(conditions).find(|it| it["type"] == DEPENDENCIES_MET).unwrap_or(&Value::Null);
        let list = job.annotation(DEPENDENCIES_ANNOTATION).filter(|_| condition["status"] != "True")?;

        let recorded = text(&condition["message"]).strip_prefix(SATISFIED);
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

    /// Returns the fields of the condition, if there is anything to record.
    pub(super) fn condition(&self) -> Option<Value> {
        if self.all.is_ok() && self.unsatisfied().next().is_none() {
            return Some(json!({"status": "True", "reason": DEPENDENCIES_MET}));
        }

        let satisfied: Vec<String> =
            self.iter().map(entry).filter(|it| self.satisfied.contains(it)).collect();
        let message = format!("{SATISFIED}{}", satisfied.join(","));
        (!satisfied.is_empty())
            .then(|| json!({"status": "False", "reason": reason::DEPENDENCY, "message": message}))
    }
}

impl Jobs {
    /// Replaces the dependencies of a Job in the index, and evaluates the new ones.
    pub(super) fn track_dependencies(
        &mut self,
        dependent: &Key,
        old: Option<Dependencies>,
        new: Option<&mut Dependencies>,
    ) {
        self.publish_cycle(dependent, old.as_ref());
        self.publish_cycle(dependent, new.as_deref());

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
        new.satisfy(|name| self.outcome_of(&key(name)));
    }

    /// Returns how the Job with this name has finished, or else the Job of the QueuedJob with this name.
    pub(super) fn outcome_of(&self, name: &Key) -> Option<Outcome> {
        match self.known_jobs.get(name) {
            Some(known) => known.outcome,
            None => self.records.progress(name)?.outcome(),
        }
    }

    /// Must be called after a Job was created, has finished or was deleted.
    pub(super) fn notify_dependents(&mut self, changed: &Key, outcome: Option<Outcome>) {
        self.update_dependents(changed, |dependencies| {
            dependencies.satisfy(|name| outcome.filter(|_| name == &*changed.1));
        });
    }

    /// Handles the queued Jobs that were deleted while there was no leader. They may have succeeded first, so only
    /// `afterany` is known to be satisfied. Must be called once all Jobs and QueuedJobs are loaded, before the pods are.
    pub(super) fn notify_missed_deletions(&mut self) {
        let mut orphaned: Vec<Key> = Vec::new();
        for (key, job) in &mut self.jobs {
            let Some(stored) = job.stored.as_deref().filter(|it| it.owner.kind == "Job") else { continue };
            let owner: Key = (key.0.clone(), stored.owner.name.as_str().into());
            if !self.known_jobs.contains_key(&owner) {
                self.stopping_jobs.insert(owner.clone(), None);
                job.deleted_owner = Some(owner);
                orphaned.push(key.clone());
            }
        }
        orphaned.iter().for_each(|key| self.job_changed(key));
    }

    /// Tells the dependents of a deleted Job about its end, once its last pod has ended.
    pub(super) fn notify_if_stopped(&mut self, key: &Key) {
        let Some(job) = self.jobs.get_mut(key) else { return };
        if job.has_pods() {
            // A Job finishes only after its pods, so this one was cancelled, even if no leader saw that.
            self.stopping_jobs.extend(job.deleted_owner.clone().map(|it| (it, Some(Outcome::Cancelled))));
            return;
        }

        let Some(owner) = job.deleted_owner.take() else { return };
        let outcome = self.stopping_jobs.remove(&owner).flatten();

        let after_any = entry(&Dependency { after: After::Any, job: owner.1.to_string() });
        self.update_dependents(&owner, |dependencies| {
            dependencies.satisfy(|name| outcome.filter(|_| name == &*owner.1));
            dependencies.satisfied.insert(after_any.clone());
        });
    }

    fn update_dependents(&mut self, changed: &Key, update: impl Fn(&mut Dependencies)) {
        let entries =
            self.dependents.range((changed.clone(), "".into())..).take_while(|(on, _)| on == changed);
        let dependents: Vec<Key> = entries.map(|(_, name)| (changed.0.clone(), name.clone())).collect();

        for dependent in dependents {
            let Some(key) = self.known_jobs.get(&dependent).and_then(|known| known.job.clone()) else {
                continue;
            };
            let workload = self.jobs.get_mut(&key).and_then(|job| job.workloads.get_mut(&dependent.1));
            if let Some(dependencies) = workload.and_then(|workload| workload.dependencies.as_mut()) {
                update(dependencies);
            }
            self.review_job(&key);
        }
    }

    fn queued_job_of(&self, name: &Key) -> Option<&Key> {
        self.known_jobs.get(name)?.job.as_ref()
    }

    /// Returns the Jobs for which these dependencies wait, directly or through other Jobs.
    fn prerequisites(&self, namespace: &Arc<str>, dependencies: &Dependencies) -> BTreeSet<Key> {
        let mut found = BTreeSet::new();
        let mut pending = vec![dependencies];
        let mut followed = 0;

        while let Some(next) = pending.pop() {
            for dependency in next.unsatisfied().take(MAX_FOLLOWED - followed) {
                followed += 1;
                let name: Key = (namespace.clone(), dependency.job.as_str().into());
                let job = self.queued_job_of(&name).and_then(|key| self.jobs.get(key));
                let further = job.and_then(|job| job.workloads.get(&name.1)?.dependencies.as_ref());
                if found.insert(name) {
                    pending.extend(further);
                }
            }
        }
        found
    }

    /// Updates the statuses of the other jobs in a cycle that a change of a Job may close or break.
    fn publish_cycle(&mut self, dependent: &Key, dependencies: Option<&Dependencies>) {
        let Some(dependencies) = dependencies else { return };
        let prerequisites = self.prerequisites(&dependent.0, dependencies);
        if !prerequisites.contains(dependent) {
            return;
        }

        for name in &prerequisites {
            if let Some(key) = self.queued_job_of(name).cloned() {
                self.outbox.publish_job(&key, true);
            }
        }
    }

    /// Returns why a job with these dependencies cannot start.
    pub(super) fn dependency_block(&self, key: &Key, dependencies: &Dependencies) -> Option<Block> {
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
                || self.records.progress(&name).is_some();
            let state = match self.outcome_of(&name) {
                _ if self.queued_job_of(&name) == Some(key) => "is a part of this job",
                None if exists => continue,
                None => "does not exist",
                Some(Outcome::Succeeded) => "has succeeded",
                Some(Outcome::Cancelled) => "was cancelled",
                Some(Outcome::Failed | Outcome::TimedOut) => "has failed",
            };
            return never(format!("The job depends on {}, but that Job {state}", entry(dependency)));
        }

        if self.prerequisites(&key.0, dependencies).iter().any(|name| self.queued_job_of(name) == Some(key)) {
            return never("The job's dependencies form a cycle".to_owned());
        }

        let message =
            format!("The job waits for the Job {:?} to finish.", dependencies.unsatisfied().next()?.job);
        Some(Block { phase: JobPhase::Waiting, reason: reason::DEPENDENCY, message })
    }
}
