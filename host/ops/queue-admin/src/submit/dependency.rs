//! Finds the job that an entry of `--dependency` names.

use crate::reference;
use crate::submitter::{JOBS, Submitter};
use anyhow::{Context, Result, ensure};
use orlop_apimachinery::json::pointer::text;
use orlop_batch::JOB_LABEL;
use orlop_submit::ID_LABEL;
use serde_json::Value;

/// A job that must finish first.
pub(super) struct Predecessor {
    /// The name of its Job, which may have been deleted.
    pub(super) job: String,
    /// What the dependency names: the Job, or the QueuedJob that outlives it.
    pub(super) name: String,
}

impl Predecessor {
    fn of(job: &Value) -> Self {
        let metadata = &job["metadata"];
        let name = text(metadata, "/name");
        let record = metadata["labels"][JOB_LABEL].as_str();
        let is_deleted = metadata["deletionTimestamp"].is_string();

        Self { job: name.to_owned(), name: record.filter(|_| is_deleted).unwrap_or(name).to_owned() }
    }
}

/// `reference` is the name of a Job, the job's ID or the name of its QueuedJob.
pub(super) async fn find(submitter: &Submitter, reference: &str) -> Result<Predecessor> {
    if let Some(job) = submitter.get(&JOBS, reference).await? {
        return Ok(Predecessor::of(&job));
    }
    if reference.parse::<u32>().is_ok()
        && let [job, ..] = &submitter.list(&JOBS, &format!("{ID_LABEL}={reference}"), "").await?[..]
    {
        return Ok(Predecessor::of(job));
    }

    let mut records = reference::resolve(&submitter.api, &submitter.namespace, &[reference.parse()?]).await?;
    let record = records.pop().with_context(|| format!("there is no job {reference}"))?;
    let owner = record.status.owner;
    ensure!(owner.kind == "Job", "{reference} is a {}, but a job can depend only on Jobs", owner.kind);

    let job = submitter.get(&JOBS, &owner.name).await?.filter(|job| job["metadata"]["uid"] == owner.uid);
    Ok(job.map_or(Predecessor { job: owner.name, name: record.name }, |job| Predecessor::of(&job)))
}
