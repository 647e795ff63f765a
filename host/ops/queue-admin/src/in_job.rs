//! What `sbatch` and `scancel` need inside a job: the variables of their caller, and signals for other jobs.

use crate::control::{self, Confirm};
use crate::reference::{Reference, resolve_tasks};
use crate::submitter::Submitter;
use crate::tasks;
use anyhow::{Context, Result, ensure};
use kube::api::AttachParams;
use orlop_dashboard::queues::Job;
use orlop_submit::{CONTAINER, SIGNAL_COMMAND};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// A signal for the processes of a job.
#[derive(Clone, Copy, Debug)]
pub struct Signal<'a> {
    pub name: &'a str,
    /// `steps`, `batch` or `full`.
    pub target: &'a str,
}

/// Reads a file in the format of `/proc/PID/environ`.
pub fn read_environment(file: &Path) -> Result<BTreeMap<OsString, OsString>> {
    let environment = fs::read(file).context("cannot read the variables of the script")?;
    let variables = environment.split(|byte| *byte == 0).filter_map(|entry| {
        let (name, value) = entry.split_at(entry.iter().position(|byte| *byte == b'=')?);
        Some((OsStr::from_bytes(name).to_owned(), OsStr::from_bytes(&value[1..]).to_owned()))
    });
    Ok(variables.collect())
}

/// Cancels jobs or tasks, or sends them a signal instead.
pub async fn scancel(
    submitter: &Submitter,
    jobs: &[Reference],
    signal: Option<Signal<'_>>,
    confirm: Confirm,
) -> Result<()> {
    for (job, task) in resolve_tasks(&submitter.client, &submitter.namespace, jobs).await? {
        let result = match (signal, task) {
            (Some(signal), _) => send_signal(submitter, &job, task, [signal.target, signal.name]).await,
            (None, Some(task)) => tasks::cancel(&submitter.client, &job, task).await,
            (None, None) => control::cancel(&submitter.client, &job, confirm).await.map(drop),
        };

        // As in Slurm, a job that has ended is no error.
        match result {
            Err(error) if error.is::<control::HasEnded>() => {}
            result => result.with_context(|| format!("cannot cancel or signal {}", job.owner()))?,
        }
    }
    Ok(())
}

/// A job that is still waiting has no process to signal.
async fn send_signal(
    submitter: &Submitter,
    job: &Job,
    task: Option<u32>,
    arguments: [&str; 2],
) -> Result<()> {
    let names: Vec<String> = if task.is_some() {
        let tasks = tasks::read(&submitter.client, job, task).await?;
        tasks
            .into_iter()
            .filter(|task| task.state == tasks::State::Running)
            .filter_map(|task| task.pod)
            .collect()
    } else {
        let pods = submitter.pods_of(&job.status.owner.name, "status.phase=Running").await?;
        pods.iter().map(|pod| pod.name().to_owned()).collect()
    };

    // The first pod to get the signal can be the one in which this runs, so all requests are sent at once.
    let pods = kube::Api::<Pod>::namespaced(submitter.kube.clone(), &submitter.namespace);
    let parameters = AttachParams::default().container(CONTAINER);
    let signal = async |name: &String| {
        let mut process = pods.exec(name, SIGNAL_COMMAND.into_iter().chain(arguments), &parameters).await?;
        let status = process.take_status().context("it has no streams")?.await.unwrap_or_default();
        ensure!(
            status.status.as_deref() == Some("Success"),
            "{name}: {}",
            status.message.unwrap_or_default()
        );
        Ok(())
    };
    futures::future::join_all(names.iter().map(signal)).await.into_iter().collect()
}
