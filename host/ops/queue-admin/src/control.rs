//! Holds, releases and cancels jobs.

use crate::batch_job::JobPod;
use crate::reference::{Reference, resolve_tasks};
use crate::{job_files, tasks};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{Gvk, Gvr};
use orlop_batch::{JOB_LABEL, JobPhase, Outcome, Owner, QueuedJob};
use orlop_client::{Api, ApiClient, DeleteOptions, DynamicApi, HttpsClient, Patch, Propagation, check_name};
use orlop_dashboard::queues::Job;
use orlop_types::nullable;
use orlop_types::prelude::*;
use serde::Deserialize;
use serde_json::json;

/// Is called before an owner is deleted that is not a Job, a JobSet or a PodGroup. An error keeps the owner.
pub type Confirm = fn(&Job) -> Result<()>;

#[derive(Clone, Copy)]
pub enum Change {
    Hold,
    Release,
    Cancel(Confirm),
}

/// There is nothing to cancel.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HasEnded {
    #[error("it has already finished ({0:?}), so nothing was deleted")]
    Job(Outcome),
    #[error("it has already finished")]
    Task,
    /// The job has ended or was cancelled, and its QueuedJob does not show that yet.
    #[error("it has no owner and no pods left")]
    NothingLeft,
}

/// Changes nothing unless every reference names a job. After that, a failure for one job does not stop the others.
///
/// `report` gets each job, the verb for what was attempted, and the result.
pub async fn apply(
    client: &HttpsClient,
    namespace: &str,
    jobs: &[Reference],
    change: Change,
    mut report: impl FnMut(&Job, &str, Result<String>) -> Result<()>,
) -> Result<()> {
    let is_whole = matches!(change, Change::Cancel(_)) || jobs.iter().all(|job| job.task.is_none());
    ensure!(is_whole, "this command applies to a whole array; omit _TASK");

    for (job, task) in resolve_tasks(client, namespace, jobs).await? {
        let (verb, result) = match change {
            Change::Hold => ("hold", set_hold(client, &job, true).await),
            Change::Release => ("release", set_hold(client, &job, false).await),
            Change::Cancel(confirm) => match task {
                Some(task) => {
                    let result = tasks::cancel(client, &job, task).await;
                    ("cancel a task of", result.map(|()| format!("task {task} cancelled")))
                }
                None => ("cancel", cancel(client, &job, confirm).await),
            },
        };
        report(&job, verb, result)?;
    }
    Ok(())
}

/// Cancels jobs in their order, and reports as [`apply`] does. A job that has ended meanwhile is skipped.
pub async fn cancel_all(
    client: &HttpsClient,
    jobs: &[Job],
    confirm: Confirm,
    mut report: impl FnMut(&Job, &str, Result<String>) -> Result<()>,
) -> Result<()> {
    for job in jobs {
        match cancel(client, job, confirm).await {
            Err(error) if error.is::<HasEnded>() => {}
            result => report(job, "cancel", result)?,
        }
    }
    Ok(())
}

async fn set_hold(client: &HttpsClient, job: &Job, hold: bool) -> Result<String> {
    ensure!(!hold || job.status.phase != JobPhase::Finished, "it has already finished");

    let patch = Patch::merge(json!({"spec": {"hold": hold}}));
    Api::<QueuedJob>::namespaced(client, &job.namespace).patch(&job.name, patch).await?;

    let outcome = match hold {
        true if job.status.running_pods > 0 => "held; its running pods continue",
        true => "held",
        false if job.hold => "released",
        false => "was not held",
    };
    Ok(outcome.to_owned())
}

pub(crate) async fn cancel(client: &HttpsClient, job: &Job, confirm: Confirm) -> Result<String> {
    // Its pods hold its output, and their label may by now belong to a new group of the same name.
    if let Some(outcome) = job.status.outcome {
        bail!(HasEnded::Job(outcome));
    }

    let mut deleted = Vec::new();
    if let Some(gvr) = resource_of(client, &job.status.owner).await? {
        if !is_batch_kind(&job.status.owner) {
            confirm(job)?;
        }
        if delete_owner(client, job, &gvr).await? {
            deleted.push(job.owner());
            job_files::remove_ended(client, &job.namespace, Some(&job.status.owner.name)).await;
        }
    }
    let mut warning = "";
    // A PodGroup does not own its pods.
    if deleted.is_empty() || job.status.owner.kind == "PodGroup" {
        let pods = delete_pods(client, job).await?;
        deleted.push(match &pods[..] {
            [] if deleted.is_empty() => bail!(HasEnded::NothingLeft),
            [only] => format!("Pod/{}", only.name()),
            all => format!("{} pods", all.len()),
        });
        if pods.iter().filter_map(JobPod::controller_ref).any(|owner| owner.uid != job.status.owner.uid) {
            warning = "; delete the pods' controller too, or it may replace them";
        }
    }
    Ok(format!("cancelled: deleted {}{warning}", deleted.join(" and ")))
}

/// Returns the resource of an owner that is an object in the job's namespace.
async fn resource_of(client: &HttpsClient, owner: &Owner) -> Result<Option<Gvr>> {
    if owner.uid.is_empty() {
        return Ok(None);
    }
    let gvk = Gvk::from_api_version(&owner.api_version, &owner.kind);
    let resources = client.resources().await.context("cannot discover the API's resources")?;
    let served = resources.into_iter().find(|it| it.gvk.group == gvk.group && it.gvk.kind == gvk.kind);
    Ok(served.filter(|resource| resource.namespaced).map(|resource| resource.gvr))
}

/// Other owners need confirmation. They can be long-lived, and whoever creates a pod can name any object as its owner,
/// including one that only an administrator may delete.
fn is_batch_kind(owner: &Owner) -> bool {
    let gvk = Gvk::from_api_version(&owner.api_version, &owner.kind);
    matches!(
        (&*gvk.group, &*gvk.kind),
        ("batch", "Job")
            | ("jobset.x-k8s.io", "JobSet")
            | ("scheduling.k8s.io" | "scheduling.x-k8s.io", "PodGroup")
    )
}

/// Returns whether the owner still existed.
async fn delete_owner(client: &HttpsClient, job: &Job, gvr: &Gvr) -> Result<bool> {
    let owner = &job.status.owner;
    // The default for a Job is to orphan its pods.
    let propagation = Some(Propagation::Background);
    let options = DeleteOptions { propagation, ..DeleteOptions::if_uid(&owner.uid) };

    match DynamicApi::dynamic(client, gvr, &job.namespace).delete_with(&owner.name, &options).await {
        // The name belongs to another object.
        Err(error) if error.is_conflict() => Ok(false),
        existed => Ok(existed?),
    }
}

/// Deletes a job's pods with one request, and returns them.
async fn delete_pods(client: &HttpsClient, job: &Job) -> Result<Vec<JobPod>> {
    #[derive(Deserialize)]
    struct Deleted {
        #[serde(default, deserialize_with = "nullable")]
        items: Vec<JobPod>,
    }

    check_name("QueuedJob", &job.name)?;
    let path = format!("/api/v1/namespaces/{}/pods?labelSelector={JOB_LABEL}%3D{}", job.namespace, job.name);
    let deleted: Deleted = serde_json::from_slice(&client.raw(Method::DELETE, &path, Bytes::new()).await?)?;
    Ok(deleted.items)
}
