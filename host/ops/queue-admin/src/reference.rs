//! Finds the job that an argument names.

use crate::records;
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::Reason;
use orlop_apimachinery::gvk::split_api_version;
use orlop_batch::{JOB_LABEL, JobPhase, QueuedJob};
use orlop_client::{Api, DynamicApi, HttpsClient, ListOptions};
use orlop_dashboard::queues::Job;
use orlop_submit::{ID_LABEL, JOB_IDS};
use orlop_types::resources::{JOBS, QUEUED_JOBS};
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// How long to wait for the QueuedJob of a new Job.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A job ID, `NAME`, `KIND/NAME`, or `KIND.GROUP/NAME` as kubectl prints it. `_TASK` after it names a task of an array.
#[derive(Clone, Debug)]
pub struct Reference {
    /// In lower case, singular or plural.
    kind: Option<String>,
    name: String,
    pub(crate) task: Option<u32>,
}

/// A reference names several jobs. The caller lists them after this message, and the user must choose one.
#[derive(Debug, thiserror::Error)]
#[error("{reference} matches {} jobs; pass one of them:", candidates.len())]
pub struct Ambiguous {
    pub reference: Reference,
    pub candidates: Vec<Job>,
}

impl FromStr for Reference {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (kind, name) = text.split_once('/').map_or((None, text), |(kind, name)| (Some(kind), name));
        ensure!(
            !name.is_empty() && !name.contains('/') && kind != Some(""),
            "pass NAME or KIND/NAME, and set the namespace with -n"
        );

        // Only the name of an array ends with its ID. The name of a pod group can contain an underscore.
        let is_array = |job: &str| {
            job.rsplit('-').next().and_then(|id| id.parse().ok()).is_some_and(|id| JOB_IDS.contains(&id))
        };
        let (name, task) = match name.split_once('_').filter(|(job, _)| is_array(job)) {
            Some((job, task)) => (job, Some(task.parse().context("name one task, as in JOB_7")?)),
            None => (name, None),
        };
        Ok(Self { kind: kind.map(str::to_lowercase), name: name.to_owned(), task })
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

    /// `orlop queue submit` appends the job's ID to the name of its Job.
    fn is_id_of(&self, job: &Job) -> bool {
        let owner = &job.status.owner;
        owner.kind == "Job"
            && self.name.parse::<u32>().is_ok_and(|id| JOB_IDS.contains(&id))
            && owner.name.rsplit_once('-').is_some_and(|(_, id)| id == self.name)
    }

    fn matches(&self, job: &Job) -> bool {
        let (owner, is_bare) = (&job.status.owner, self.kind.is_none());
        job.name == self.name && (is_bare || self.is_queued_job())
            || is_bare && self.is_id_of(job)
            || owner.name == self.name
                && (is_bare || self.has_kind(split_api_version(&owner.api_version).0, &owner.kind))
    }

    /// An owner's name may have been reused. It stands for the active job, or else for the latest finished one.
    fn choose(&self, jobs: &[Job], namespace: &str) -> Result<Job> {
        let (mut candidates, owned): (Vec<&Job>, Vec<&Job>) =
            jobs.iter().filter(|job| self.matches(job)).partition(|job| job.name == self.name);
        let (finished, active): (Vec<&Job>, Vec<&Job>) =
            owned.into_iter().partition(|job| job.status.phase == JobPhase::Finished);

        candidates.extend(active.iter().filter(|job| !active.iter().any(|other| replaces(other, job))));
        if candidates.is_empty() {
            candidates
                .extend(finished.into_iter().max_by_key(|job| (job.status.submit_time, job.status.end_time)));
        }

        match candidates[..] {
            [] => bail!(
                "there is no job {self} in a queue in namespace {namespace}; set the namespace with -n, or see \
                 `orlop queue list`"
            ),
            [only] => Ok(only.clone()),
            _ => bail!(Ambiguous {
                reference: self.clone(),
                candidates: candidates.into_iter().cloned().collect()
            }),
        }
    }
}

/// Returns whether the owner of `old` was deleted and created again, while its pods are still stopping.
fn replaces(new: &Job, old: &Job) -> bool {
    new.status.owner.api_version == old.status.owner.api_version
        && new.status.owner.kind == old.status.owner.kind
        && new.status.owner.uid != old.status.owner.uid
        && new.status.submit_time > old.status.submit_time
}

/// Keeps the result of an earlier Job from being taken for that of a new one, which has no QueuedJob yet.
async fn ensure_latest(client: &HttpsClient, job: &Job) -> Result<()> {
    let owner = &job.status.owner;
    if job.status.phase != JobPhase::Finished || owner.api_version != "batch/v1" || owner.kind != "Job" {
        return Ok(());
    }

    match DynamicApi::dynamic(client, &JOBS, &job.namespace).get(&owner.name).await {
        Err(error) if error.is_not_found() || error.is(Reason::Forbidden) => {}
        current => ensure!(
            current?.uid() == owner.uid,
            "the current Job {} is not in a queue, or not yet; try again, or pass queuedjob/{} for the earlier Job of \
             that name",
            owner.name,
            job.name
        ),
    }
    Ok(())
}

/// Returns the QueuedJob of a Job that was just submitted, which the scheduler writes a moment later.
async fn wait_for_record(client: &HttpsClient, namespace: &str, reference: &Reference) -> Option<Job> {
    if reference.kind.is_some() && !reference.has_kind("batch", "Job") {
        return None;
    }

    let owners = DynamicApi::dynamic(client, &JOBS, namespace);
    let owner = if reference.name.parse::<u32>().is_ok_and(|id| JOB_IDS.contains(&id)) {
        owners
            .list_matching(&ListOptions::labels(format!("{ID_LABEL}={}", reference.name)))
            .await
            .ok()?
            .pop()?
    } else {
        owners.get(&reference.name).await.ok()?
    };

    let name = owner.label(JOB_LABEL)?;

    // `wait_until` would end at a failed request, and the user would be told that the job does not exist.
    let start = Instant::now();
    while start.elapsed() < RECORD_TIMEOUT {
        if let Ok(record) = Api::<QueuedJob>::namespaced(client, namespace).get(name).await
            && !record.status.owner.name.is_empty()
        {
            return Some(Job::from(record)).filter(|job| reference.matches(job));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    None
}

/// Returns the jobs without duplicates, or an error if any reference does not name exactly one whole job.
pub(crate) async fn resolve(
    client: &HttpsClient,
    namespace: &str,
    references: &[Reference],
) -> Result<Vec<Job>> {
    ensure!(
        references.iter().all(|it| it.task.is_none()),
        "this command applies to a whole array; omit _TASK"
    );
    Ok(resolve_tasks(client, namespace, references).await?.into_iter().map(|(job, _)| job).collect())
}

/// Like [`resolve`], with the task that each reference names.
pub(crate) async fn resolve_tasks(
    client: &HttpsClient,
    namespace: &str,
    references: &[Reference],
) -> Result<Vec<(Job, Option<u32>)>> {
    let mut candidates: Vec<Job> = Vec::new();
    if let [only] = references
        && only.is_queued_job()
    {
        let record = Api::<QueuedJob>::namespaced(client, namespace).get_opt(&only.name).await?;
        candidates.extend(record.map(Job::from));
    } else {
        candidates =
            records::jobs(client, namespace, "", |job| references.iter().any(|it| it.matches(job))).await?;
    }
    let mut jobs: Vec<(Job, Option<u32>)> = Vec::new();
    for reference in references {
        if !candidates.iter().any(|job| reference.matches(job)) {
            candidates.extend(wait_for_record(client, namespace, reference).await);
        }

        let job = reference.choose(&candidates, namespace)?;
        if job.name != reference.name {
            ensure_latest(client, &job).await?;
        }
        if jobs.iter().all(|(known, task)| known.name != job.name || *task != reference.task) {
            jobs.push((job, reference.task));
        }
    }
    Ok(jobs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_reused_name_stands_for_the_active_or_the_latest_job() {
        for (phases, expected) in [
            (["Finished", "Finished", "Finished"], "c"),
            (["Finished", "Running", "Finished"], "b"),
            (["Finished", "Terminating", "Waiting"], "c"),
        ] {
            let jobs = [(1, "b"), (2, "c"), (0, "a")].map(|(index, name)| {
                let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "train", "uid": name});
                let time = format!("2026-01-01T00:00:0{index}Z");
                let status = json!({"phase": phases[index], "owner": owner, "submitTime": time});
                serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
            });

            let choose = |text: &str| text.parse::<Reference>().unwrap().choose(&jobs, "lab").unwrap().name;
            assert_eq!(choose("train"), expected, "{phases:?}");
            assert_eq!(choose("a"), "a");
        }
    }

    #[test]
    fn a_reference_names_one_job_or_lists_the_candidates() {
        let jobs = [
            ("train-1", "batch/v1", "Job", "train", "Finished"),
            ("train-2", "batch/v1", "Job", "train", "Waiting"),
            ("train-3", "jobset.x-k8s.io/v1alpha2", "JobSet", "train", "Waiting"),
            ("sweep-5", "batch/v1", "Job", "sweep-482193706", "Running"),
            ("run-6", "batch/v1", "Job", "run-7", "Running"),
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
            ("482193706", "sweep-5"),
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
            ("7", "there is no job"),
            ("job.volcano.sh/train", "there is no job"),
            ("lab/job/train", "pass NAME or KIND/NAME"),
            ("/train", "pass NAME or KIND/NAME"),
        ] {
            let error = choose(text).unwrap_err().to_string();
            assert!(error.contains(message), "{text}: {error}");
        }

        for (text, names) in [("train", ["train-2", "train-3"]), ("train-2", ["train-2", "solo-4"])] {
            let Ambiguous { candidates, .. } = choose(text).unwrap_err().downcast().unwrap();
            assert_eq!(Vec::from_iter(candidates.iter().map(|job| &job.name)), names);
        }
    }
}
