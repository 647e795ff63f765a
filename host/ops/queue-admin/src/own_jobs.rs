//! Selects the jobs for `orlop queue cancel --me`, in an order in which cancelling one does not start another.

use crate::api::{Api, is_forbidden};
use crate::submitter::condition;
use anyhow::Result;
use orlop_apimachinery::json::pointer::{flag, items, text};
use orlop_batch::{DEPENDENCIES_ANNOTATION, Dependency, JOB_LABEL, JobPhase, JobStatus, Owner};
use orlop_dashboard::queues::Job;
use serde_json::Value;
use std::collections::{HashMap, HashSet};

/// The API server sets it on a workload that enters a queue, and ignores what clients send.
const SUBMITTER_ANNOTATION: &str = "orlop.dev/submitter";

/// Returns the unfinished jobs that `user` has submitted in a namespace.
pub async fn list(api: &Api, namespace: &str, user: &str) -> Result<Vec<Job>> {
    let records = api.jobs(namespace, |job| !job.status.owner.name.is_empty()).await?;
    let owners = match api.batch_jobs(namespace).await {
        // A user can have permissions only for other kinds of workloads.
        Err(error) if is_forbidden(&error) => Vec::new(),
        owners => owners?,
    };
    Ok(select(records, &owners, user))
}

fn select(mut jobs: Vec<Job>, owners: &[Value], user: &str) -> Vec<Job> {
    let recorded: HashSet<&str> = jobs.iter().map(|job| &*job.name).collect();
    let new: Vec<Job> =
        owners.iter().filter_map(expected_record).filter(|job| !recorded.contains(&*job.name)).collect();
    jobs.extend(new);

    // The user's pod can name a Job of another user as its owner, or a Job that is not queued.
    let owners: HashMap<&str, &Value> = owners.iter().map(|job| (text(job, "/metadata/uid"), job)).collect();
    let owner_of = |job: &Job| owners.get(&*job.status.owner.uid).copied();
    jobs.retain(|job| {
        job.status.user == user
            && job.status.phase != JobPhase::Finished
            && job.status.outcome.is_none()
            && owner_of(job).is_none_or(|owner| annotation(owner, SUBMITTER_ANNOTATION) == Some(user))
    });

    let with_dependencies = jobs.into_iter().map(|job| {
        let list = owner_of(&job).and_then(|owner| annotation(owner, DEPENDENCIES_ANNOTATION));
        // A job with an invalid list never starts.
        (job, list.and_then(|list| Dependency::parse_list(list).ok()).unwrap_or_default())
    });
    let mut ordered = dependents_first(with_dependencies.collect());

    // Waiting jobs would start on the nodes that running ones leave.
    ordered.sort_by_key(|job| job.status.running_pods > 0);
    ordered
}

fn annotation<'v>(object: &'v Value, key: &str) -> Option<&'v str> {
    object["metadata"]["annotations"][key].as_str()
}

/// Returns the QueuedJob of an unfinished Job in a queue, which the scheduler writes a moment after the submission.
fn expected_record(job: &Value) -> Option<Job> {
    let has_ended = ["Complete", "Failed"].iter().any(|kind| condition(job, kind).is_some());
    let has_controller = items(job, "/metadata/ownerReferences").any(|owner| flag(owner, "/controller"));
    if has_ended || has_controller {
        return None;
    }

    let owner = Owner {
        api_version: "batch/v1".to_owned(),
        kind: "Job".to_owned(),
        name: text(job, "/metadata/name").to_owned(),
        uid: text(job, "/metadata/uid").to_owned(),
    };
    let user = annotation(job, SUBMITTER_ANNOTATION)?.to_owned();
    Some(Job {
        namespace: text(job, "/metadata/namespace").to_owned(),
        name: job["metadata"]["labels"][JOB_LABEL].as_str()?.to_owned(),
        hold: false,
        status: JobStatus { user, owner, ..JobStatus::default() },
    })
}

/// Puts each job before those that it depends on, because their end can satisfy its dependency.
fn dependents_first(mut remaining: Vec<(Job, Vec<Dependency>)>) -> Vec<Job> {
    let mut ordered = Vec::new();
    loop {
        let awaited: HashSet<String> =
            remaining.iter().flat_map(|(_, all)| all).map(|dependency| dependency.job.clone()).collect();
        let before = ordered.len();
        let last = remaining.extract_if(.., |(job, _)| !awaited.contains(&job.status.owner.name));
        ordered.extend(last.map(|(job, _)| job));

        // Any remaining jobs are in a cycle, or are awaited by one.
        if ordered.len() == before {
            ordered.extend(remaining.into_iter().map(|(job, _)| job));
            return ordered;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn owner(name: &str, user: &str, dependencies: &str) -> Value {
        let annotations = json!({SUBMITTER_ANNOTATION: user, DEPENDENCIES_ANNOTATION: dependencies});
        json!({"metadata": {"name": name, "uid": name, "labels": {JOB_LABEL: name}, "annotations": annotations}})
    }

    fn record(name: &str, user: &str) -> Job {
        expected_record(&owner(name, user, "")).unwrap()
    }

    fn selected(records: Vec<Job>, owners: &[Value]) -> Vec<String> {
        select(records, owners, "ann").into_iter().map(|job| job.name).collect()
    }

    #[test]
    fn only_the_users_unfinished_jobs_are_selected() {
        let mut finished = record("finished", "ann");
        finished.status.phase = JobPhase::Finished;
        let records = vec![
            record("own", "ann"),
            record("foreign", "bob"),
            record("foreign-owner", "ann"),
            record("unqueued", "ann"),
            finished,
        ];

        let mut expired = owner("expired", "ann", "");
        expired["status"] = json!({"conditions": [{"type": "Complete", "status": "True"}]});
        let mut owners = vec![expired, json!({"metadata": {"name": "unqueued", "uid": "unqueued"}})];
        owners.extend(["own", "finished", "new"].map(|name| owner(name, "ann", "")));
        owners.extend(["foreign", "foreign-owner", "foreign-new"].map(|name| owner(name, "bob", "")));

        assert_eq!(selected(records, &owners), ["own", "new"]);
    }

    #[test]
    fn dependents_come_first_and_running_jobs_last() {
        let mut running = record("running", "ann");
        running.status.running_pods = 1;
        let owners = [
            ("running", ""),
            ("a", ""),
            ("c", "afterany:a:b"),
            ("b", "afternotok:a"),
            ("cycle", "afterok:cycle"),
        ];
        let owners = owners.map(|(name, dependencies)| owner(name, "ann", dependencies));

        assert_eq!(selected(vec![running], &owners), ["c", "b", "a", "cycle", "running"]);
    }
}
