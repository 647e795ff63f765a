//! Selects the jobs for `orlop queue cancel --me`, in an order in which cancelling one does not start another.

use crate::batch_job::BatchJob;
use crate::records::{self, is_forbidden};
use anyhow::{Context, Result};
use orlop_batch::{DEPENDENCIES_ANNOTATION, Dependency, JOB_LABEL, JobPhase, JobStatus, Owner};
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_dashboard::queues::Job;
use orlop_types::authentication::v1::SelfSubjectReview;
use orlop_types::prelude::*;
use serde_json::json;
use std::collections::{HashMap, HashSet};

/// The API server sets it on a workload that enters a queue, and ignores what clients send.
const SUBMITTER_ANNOTATION: &str = "orlop.dev/submitter";

/// Returns the name under which the API server has authenticated the caller.
pub async fn user_name(client: &HttpsClient) -> Result<String> {
    let failed = "cannot determine your user name";
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});

    let review = Api::<SelfSubjectReview>::all(client).review(&request).await.context(failed)?;
    review.status.and_then(|status| status.user_info?.username).context(failed)
}

/// Returns the unfinished jobs that `user` has submitted in a namespace.
pub async fn list(client: &HttpsClient, namespace: &str, user: &str) -> Result<Vec<Job>> {
    let records = records::jobs(client, namespace, "", |job| !job.status.owner.name.is_empty()).await?;
    let owners = match records::list(client, &ListOptions::default().within(namespace), Some).await {
        // A user can have permissions only for other kinds of workloads.
        Err(error) if is_forbidden(&error) => Vec::new(),
        owners => owners?,
    };
    Ok(select(records, &owners, user))
}

fn select(mut jobs: Vec<Job>, owners: &[BatchJob], user: &str) -> Vec<Job> {
    let recorded: HashSet<&str> = jobs.iter().map(|job| &*job.name).collect();
    let new: Vec<Job> =
        owners.iter().filter_map(expected_record).filter(|job| !recorded.contains(&*job.name)).collect();
    jobs.extend(new);

    // The user's pod can name a Job of another user as its owner, or a Job that is not queued.
    let owners: HashMap<&str, &BatchJob> = owners.iter().map(|job| (job.uid(), job)).collect();
    let owner_of = |job: &Job| owners.get(&*job.status.owner.uid).copied();
    jobs.retain(|job| {
        job.status.user == user
            && job.status.phase != JobPhase::Finished
            && job.status.outcome.is_none()
            && owner_of(job).is_none_or(|owner| owner.annotation(SUBMITTER_ANNOTATION) == Some(user))
    });

    let with_dependencies = jobs.into_iter().map(|job| {
        let list = owner_of(&job).and_then(|owner| owner.annotation(DEPENDENCIES_ANNOTATION));
        // A job with an invalid list never starts.
        (job, list.and_then(|list| Dependency::parse_list(list).ok()).unwrap_or_default())
    });
    let mut ordered = dependents_first(with_dependencies.collect());

    // Waiting jobs would start on the nodes that running ones leave.
    ordered.sort_by_key(|job| job.status.running_pods > 0);
    ordered
}

/// Returns the QueuedJob of an unfinished Job in a queue, which the scheduler writes a moment after the submission.
fn expected_record(job: &BatchJob) -> Option<Job> {
    if job.has_ended() || job.controller_ref().is_some() {
        return None;
    }

    let owner = Owner {
        api_version: "batch/v1".to_owned(),
        kind: "Job".to_owned(),
        name: job.name().to_owned(),
        uid: job.uid().to_owned(),
    };
    let user = job.annotation(SUBMITTER_ANNOTATION)?.to_owned();
    Some(Job {
        namespace: job.namespace().to_owned(),
        name: job.label(JOB_LABEL)?.to_owned(),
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
    use serde_json::Value;

    fn owner(name: &str, user: &str, dependencies: &str) -> Value {
        let annotations = json!({SUBMITTER_ANNOTATION: user, DEPENDENCIES_ANNOTATION: dependencies});
        json!({"metadata": {"name": name, "uid": name, "labels": {JOB_LABEL: name}, "annotations": annotations}})
    }

    fn record(name: &str, user: &str) -> Job {
        expected_record(&BatchJob::from_manifest(&owner(name, user, "")).unwrap()).unwrap()
    }

    fn selected(records: Vec<Job>, owners: &[Value]) -> Vec<String> {
        let owners: Vec<_> = owners.iter().map(|owner| BatchJob::from_manifest(owner).unwrap()).collect();
        select(records, &owners, "ann").into_iter().map(|job| job.name).collect()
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
