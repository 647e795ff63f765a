//! Finds the job that an argument names.

use super::api::Api;
use crate::cli::terminal;
use anyhow::{Result, bail, ensure};
use orlop_apimachinery::gvk::split_api_version;
use orlop_batch::{JobPhase, QUEUED_JOBS};
use orlop_client::{ApiClient, ResourceRef};
use orlop_dashboard::queues::Job;
use std::fmt;
use std::str::FromStr;

const MAX_CANDIDATES: usize = 20;

/// `NAME`, `KIND/NAME`, or `KIND.GROUP/NAME` as kubectl prints it.
#[derive(Clone, Debug)]
pub(super) struct Reference {
    /// In lower case, singular or plural.
    kind: Option<String>,
    name: String,
}

impl FromStr for Reference {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (kind, name) = text.split_once('/').map_or((None, text), |(kind, name)| (Some(kind), name));
        ensure!(
            !name.is_empty() && !name.contains('/') && kind != Some(""),
            "pass NAME or KIND/NAME, and set the namespace with -n"
        );
        Ok(Self { kind: kind.map(str::to_lowercase), name: name.to_owned() })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Some(kind) => write!(f, "{kind}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl Reference {
    fn has_kind(&self, group: &str, kind: &str) -> bool {
        self.kind.as_deref().is_some_and(|given| {
            let (given, given_group) = given.split_once('.').unwrap_or((given, group));
            let is_kind = |text: &str| text.eq_ignore_ascii_case(kind);
            given_group == group && (is_kind(given) || given.strip_suffix('s').is_some_and(is_kind))
        })
    }

    fn is_queued_job(&self) -> bool {
        self.has_kind(&QUEUED_JOBS.group, "QueuedJob")
    }

    fn matches(&self, job: &Job) -> bool {
        let (owner, is_bare) = (&job.status.owner, self.kind.is_none());
        job.name == self.name && (is_bare || self.is_queued_job())
            || owner.name == self.name
                && (is_bare || self.has_kind(split_api_version(&owner.api_version).0, &owner.kind))
    }

    /// A finished job counts only if nothing else matches, because its owner's name may have been reused.
    fn choose(&self, jobs: &[Job], namespace: &str) -> Result<Job> {
        let mut candidates: Vec<&Job> = jobs.iter().filter(|job| self.matches(job)).collect();
        let is_live = |job: &&Job| job.status.phase != JobPhase::Finished;
        if candidates.iter().any(is_live)
            && candidates.iter().all(|job| job.name != self.name || is_live(job))
        {
            candidates.retain(is_live);
        }
        match candidates[..] {
            [] => bail!(
                "there is no job {self} in a queue in namespace {namespace}; set the namespace with -n, or see \
                 `orlop queue list`"
            ),
            [only] => Ok(only.clone()),
            _ => {
                let row = |job: &&Job| {
                    vec![format!("queuedjob/{}", job.name), job.owner(), format!("{:?}", job.status.phase)]
                };
                let rows = candidates.iter().take(MAX_CANDIDATES).map(row).collect();
                let table = terminal::table(&["JOB", "OWNER", "PHASE"], rows).join("\n");
                bail!("{self} matches {} jobs; pass one of them:\n{table}", candidates.len())
            }
        }
    }
}

/// Returns the jobs without duplicates, or an error if any reference does not name exactly one job.
pub(super) async fn resolve(api: &Api, namespace: &str, references: &[Reference]) -> Result<Vec<Job>> {
    let mut candidates = Vec::new();
    if let [only] = references
        && only.is_queued_job()
    {
        match api.0.get(ResourceRef::new(&QUEUED_JOBS, namespace, &only.name)).await {
            Err(error) if error.is_not_found() => {}
            job => candidates.push(job?.parse()?),
        }
    } else {
        candidates = api.jobs(namespace, |job| references.iter().any(|it| it.matches(job))).await?;
    }
    let mut jobs: Vec<Job> = Vec::new();
    for reference in references {
        let job = reference.choose(&candidates, namespace)?;
        if jobs.iter().all(|known| known.name != job.name) {
            jobs.push(job);
        }
    }
    Ok(jobs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_reference_names_one_job_or_lists_the_candidates() {
        let jobs = [
            ("train-1", "batch/v1", "Job", "train", "Finished"),
            ("train-2", "batch/v1", "Job", "train", "Waiting"),
            ("train-3", "jobset.x-k8s.io/v1alpha2", "JobSet", "train", "Waiting"),
            ("solo-4", "v1", "Pod", "train-2", "Running"),
        ]
        .map(|(name, api_version, kind, owner, phase)| {
            let status =
                json!({"phase": phase, "owner": {"apiVersion": api_version, "kind": kind, "name": owner}});
            serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
        });
        let choose = |text: &str| text.parse::<Reference>()?.choose(&jobs, "lab").map(|job| job.name);
        for (text, name) in [
            ("train-1", "train-1"),
            ("job/train", "train-2"),
            ("jobs.batch/train", "train-2"),
            ("JobSet/train", "train-3"),
            ("queuedjob.orlop.dev/train-2", "train-2"),
            ("pod/train-2", "solo-4"),
        ] {
            assert_eq!(choose(text).unwrap(), name, "{text}");
        }
        for (text, message) in [
            ("train", "matches 2 jobs"),
            ("train", "queuedjob/train-3   JobSet/train   Waiting"),
            ("train-2", "queuedjob/solo-4"),
            ("job.volcano.sh/train", "there is no job"),
            ("lab/job/train", "pass NAME or KIND/NAME"),
            ("/train", "pass NAME or KIND/NAME"),
        ] {
            let error = choose(text).unwrap_err().to_string();
            assert!(error.contains(message), "{text}: {error}");
        }
    }
}
