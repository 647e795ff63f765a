//! Holds, releases and cancels jobs.

use crate::reference::{Reference, resolve_tasks};
use crate::{Api, job_files, tasks};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::json::pointer::{flag, items, list, text};
use orlop_apimachinery::{Gvk, Gvr};
use orlop_batch::{JOB_LABEL, JobPhase, Outcome, Owner, QUEUED_JOBS};
use orlop_client::{ApiClient, DeleteOptions, PatchType, Propagation, ResourceRef, WriteOptions, check_name};
use orlop_dashboard::queues::Job;
use serde_json::{Value, json};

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
    api: &Api,
    namespace: &str,
    jobs: &[Reference],
    change: Change,
    mut report: impl FnMut(&Job, &str, Result<String>) -> Result<()>,
) -> Result<()> {
    let is_whole = matches!(change, Change::Cancel(_)) || jobs.iter().all(|job| job.task.is_none());
    ensure!(is_whole, "this command applies to a whole array; omit _TASK");

    for (job, task) in resolve_tasks(api, namespace, jobs).await? {
        let (verb, result) = match change {
            Change::Hold => ("hold", set_hold(api, &job, true).await),
            Change::Release => ("release", set_hold(api, &job, false).await),
            Change::Cancel(confirm) => match task {
                Some(task) => {
                    let result = tasks::cancel(api, &job, task).await;
                    ("cancel a task of", result.map(|()| format!("task {task} cancelled")))
                }
                None => ("cancel", cancel(api, &job, confirm).await),
            },
        };
        report(&job, verb, result)?;
    }
    Ok(())
}

/// Cancels jobs in their order, and reports as [`apply`] does. A job that has ended meanwhile is skipped.
pub async fn cancel_all(
    api: &Api,
    jobs: &[Job],
    confirm: Confirm,
    mut report: impl FnMut(&Job, &str, Result<String>) -> Result<()>,
) -> Result<()> {
    for job in jobs {
        match cancel(api, job, confirm).await {
            Err(error) if error.is::<HasEnded>() => {}
            result => report(job, "cancel", result)?,
        }
    }
    Ok(())
}

async fn set_hold(api: &Api, job: &Job, hold: bool) -> Result<String> {
    ensure!(!hold || job.status.phase != JobPhase::Finished, "it has already finished");
    let at = ResourceRef::new(&QUEUED_JOBS, &job.namespace, &job.name);
    let patch = json!({"spec": {"hold": hold}}).to_string();
    api.0.patch(at, PatchType::Merge, patch.into(), &WriteOptions::default()).await?;
    let outcome = match hold {
        true if job.status.running_pods > 0 => "held; its running pods continue",
        true => "held",
        false if job.hold => "released",
        false => "was not held",
    };
    Ok(outcome.to_owned())
}

pub(crate) async fn cancel(api: &Api, job: &Job, confirm: Confirm) -> Result<String> {
    // Its pods hold its output, and their label may by now belong to a new group of the same name.
    if let Some(outcome) = job.status.outcome {
        bail!(HasEnded::Job(outcome));
    }

    let mut deleted = Vec::new();
    if let Some(gvr) = resource_of(api, &job.status.owner).await? {
        if !is_batch_kind(&job.status.owner) {
            confirm(job)?;
        }
        if delete_owner(api, job, &gvr).await? {
            deleted.push(job.owner());
            job_files::remove_ended(api, &job.namespace, Some(&job.status.owner.name)).await;
        }
    }
    let mut warning = "";
    // A PodGroup does not own its pods.
    if deleted.is_empty() || job.status.owner.kind == "PodGroup" {
        let pods = delete_pods(api, job).await?;
        deleted.push(match list(&pods, "/items") {
            [] if deleted.is_empty() => bail!(HasEnded::NothingLeft),
            [only] => format!("Pod/{}", text(only, "/metadata/name")),
            all => format!("{} pods", all.len()),
        });
        let mut owners = items(&pods, "/items").flat_map(|pod| items(pod, "/metadata/ownerReferences"));
        if owners.any(|owner| flag(owner, "/controller") && owner["uid"] != job.status.owner.uid) {
            warning = "; delete the pods' controller too, or it may replace them";
        }
    }
    Ok(format!("cancelled: deleted {}{warning}", deleted.join(" and ")))
}

/// Returns the resource of an owner that is an object in the job's namespace.
async fn resource_of(api: &Api, owner: &Owner) -> Result<Option<Gvr>> {
    if owner.uid.is_empty() {
        return Ok(None);
    }
    let gvk = Gvk::from_api_version(&owner.api_version, &owner.kind);
    let resources = api.0.resources().await.context("cannot discover the API's resources")?;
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
async fn delete_owner(api: &Api, job: &Job, gvr: &Gvr) -> Result<bool> {
    let owner = &job.status.owner;
    // The default for a Job is to orphan its pods.
    let propagation = Some(Propagation::Background);
    let options = DeleteOptions { uid: owner.uid.clone(), propagation, ..DeleteOptions::default() };
    match api.0.delete(ResourceRef::new(gvr, &job.namespace, &owner.name), &options).await {
        Ok(()) => Ok(true),
        // After a conflict, the name belongs to another object.
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the list of deleted pods.
async fn delete_pods(api: &Api, job: &Job) -> Result<Value> {
    check_name("QueuedJob", &job.name)?;
    let path = format!("/api/v1/namespaces/{}/pods?labelSelector={JOB_LABEL}%3D{}", job.namespace, job.name);
    Ok(serde_json::from_slice(&api.0.raw(Method::DELETE, &path, Bytes::new()).await?)?)
}
