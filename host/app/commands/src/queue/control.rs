//! `orlop queue hold`, `release` and `cancel`.

use super::Scope;
use super::api::Api;
use super::reference::{Reference, resolve_tasks};
use super::{job_files, own_jobs, tasks};
use crate::Effect;
use crate::prompt;
use crate::terminal::{self, printable};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::json::pointer::{flag, items, list, text};
use orlop_apimachinery::{Gvk, Gvr};
use orlop_batch::{JOB_LABEL, JobPhase, Outcome, Owner, QUEUED_JOBS};
use orlop_client::{ApiClient, DeleteOptions, PatchType, Propagation, ResourceRef, WriteOptions, check_name};
use orlop_dashboard::queues::Job;
use serde_json::{Value, json};
use std::io::IsTerminal;

#[derive(clap::Args, Debug)]
pub(crate) struct JobsArgs {
    /// Name of a QueuedJob or of its owner, KIND/NAME such as `job/train`, or to cancel one task of an array, JOB_TASK
    #[arg(value_name = "JOB", required = true)]
    jobs: Vec<Reference>,
    #[command(flatten)]
    scope: Scope,
}

#[derive(clap::Args, Debug)]
#[command(mut_arg("jobs", |jobs| jobs.required(false).required_unless_present("me")))]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    jobs: JobsArgs,
    /// Cancel all unfinished jobs that you have submitted in the namespace
    #[arg(long, conflicts_with = "jobs")]
    me: bool,
    /// Do not ask before deleting an owner that is not a Job, a JobSet or a PodGroup
    #[arg(long, short)]
    yes: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Change {
    Hold,
    Release,
    Cancel { is_confirmed: bool },
}

/// There is nothing to cancel.
#[derive(Debug, thiserror::Error)]
pub(super) enum HasEnded {
    #[error("it has already finished ({0:?}), so nothing was deleted")]
    Job(Outcome),
    #[error("it has already finished")]
    Task,
    /// The job has ended or was cancelled, and its QueuedJob does not show that yet.
    #[error("it has no owner and no pods left")]
    NothingLeft,
}

/// Changes nothing unless every argument names a job. After that, a failure for one job does not stop the others.
pub(super) async fn run(args: &JobsArgs, change: Change) -> Result<()> {
    let (api, namespace) = args.scope.connect(Effect::Change).await?;
    let is_whole = matches!(change, Change::Cancel { .. }) || args.jobs.iter().all(|job| job.task.is_none());
    ensure!(is_whole, "this command applies to a whole array; omit _TASK");

    let mut report = Report::default();
    for (job, task) in resolve_tasks(&api, &namespace, &args.jobs).await? {
        let (verb, result) = match change {
            Change::Hold => ("hold", set_hold(&api, &job, true).await),
            Change::Release => ("release", set_hold(&api, &job, false).await),
            Change::Cancel { is_confirmed } => match task {
                Some(task) => {
                    let result = tasks::cancel(&api, &job, task).await;
                    ("cancel a task of", result.map(|()| format!("task {task} cancelled")))
                }
                None => ("cancel", cancel(&api, &job, is_confirmed).await),
            },
        };
        report.add(&job, verb, result)?;
    }
    report.finish()
}

pub(super) async fn run_cancel(args: &CancelArgs) -> Result<()> {
    if !args.me {
        return run(&args.jobs, Change::Cancel { is_confirmed: args.yes }).await;
    }

    let (api, namespace) = args.jobs.scope.connect(Effect::Change).await?;
    let user = api.user_name().await?;
    let jobs = own_jobs::list(&api, &namespace, &user).await?;
    if jobs.is_empty() {
        eprintln!("No unfinished jobs of {} found in namespace {namespace}.", printable(&user));
    }

    let mut report = Report::default();
    for job in &jobs {
        match cancel(&api, job, args.yes).await {
            Err(error) if error.is::<HasEnded>() => {}
            result => report.add(job, "cancel", result)?,
        }
    }
    report.finish()
}

/// Prints each success at once, and the failures at the end.
#[derive(Default)]
struct Report {
    errors: Vec<String>,
}

impl Report {
    fn add(&mut self, job: &Job, verb: &str, result: Result<String>) -> Result<()> {
        match result {
            Ok(outcome) => {
                terminal::print(&(printable(&format!("queuedjob/{} {outcome}", job.name)) + "\n"))?
            }
            Err(error) => self.errors.push(printable(&format!("cannot {verb} {}: {error:#}", job.name))),
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        ensure!(self.errors.is_empty(), "{}", self.errors.join("\n"));
        Ok(())
    }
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

pub(super) async fn cancel(api: &Api, job: &Job, is_confirmed: bool) -> Result<String> {
    // Its pods hold its output, and their label may by now belong to a new group of the same name.
    if let Some(outcome) = job.status.outcome {
        bail!(HasEnded::Job(outcome));
    }

    let mut deleted = Vec::new();
    if let Some(gvr) = resource_of(api, &job.status.owner).await? {
        if !is_confirmed && !is_batch_kind(&job.status.owner) {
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

fn confirm(job: &Job) -> Result<()> {
    let owner = printable(&format!("{} ({})", job.owner(), job.status.owner.api_version));
    ensure!(std::io::stdin().is_terminal(), "that would delete {owner}; pass --yes to confirm");
    let answer = prompt::line(&format!("Delete {owner} in namespace {}? [y/N]", job.namespace))?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "not confirmed");
    Ok(())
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
