//! Finds the job that an entry of `--dependency` names.

use crate::reference;
use crate::submitter::Submitter;
use anyhow::{Context, Result, ensure};
use orlop_apimachinery::Object;
use orlop_batch::JOB_LABEL;
use orlop_client::ListOptions;
use orlop_submit::ID_LABEL;

/// A job that must finish first.
pub(super) struct Predecessor {
    /// The name of its Job, which may have been deleted.
    pub(super) job: String,
    /// What the dependency names: the Job, or the QueuedJob that outlives it.
    pub(super) name: String,
}

impl Predecessor {
    fn of(job: &Object) -> Self {
        let record = job.label(JOB_LABEL).filter(|_| job.is_being_deleted());
        Self { job: job.name().to_owned(), name: record.unwrap_or(job.name()).to_owned() }
    }
}

/// `reference` is the name of a Job, the job's ID or the name of its QueuedJob.
pub(super) async fn find(submitter: &Submitter, reference: &str) -> Result<Predecessor> {
    let jobs = submitter.jobs().undecoded();
    if let Some(job) = jobs.get_opt(reference).await? {
        return Ok(Predecessor::of(&job));
    }
    if reference.parse::<u32>().is_ok()
        && let [job, ..] =
            &jobs.list_matching(&ListOptions::labels(format!("{ID_LABEL}={reference}"))).await?[..]
    {
        return Ok(Predecessor::of(job));
    }

    let mut records =
        reference::resolve(&submitter.client, &submitter.namespace, &[reference.parse()?]).await?;
    let record = records.pop().with_context(|| format!("there is no job {reference}"))?;
    let owner = record.status.owner;
    ensure!(owner.kind == "Job", "{reference} is a {}, but a job can depend only on Jobs", owner.kind);

    let job = jobs.get_opt(&owner.name).await?.filter(|job| job.uid() == owner.uid);
    Ok(job.map_or(Predecessor { job: owner.name, name: record.name }, |job| Predecessor::of(&job)))
}
