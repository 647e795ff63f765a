//! Lists jobs, or the tasks of an array.

use crate::records;
use crate::reference::{Reference, resolve_tasks};
use crate::tasks::{self, Task};
use anyhow::{Context, Result, ensure};
use orlop_batch::JobPhase;
use orlop_client::HttpsClient;
use orlop_dashboard::queues::{ACTIVE_JOBS, Job, QueueTree};

/// Selects jobs.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// An empty namespace stands for all.
    pub namespace: &'a str,
    /// Only this queue and its descendants.
    pub queue: Option<&'a str>,
    pub user: Option<&'a str>,
    /// How many of the latest finished jobs to return.
    pub max_finished: usize,
}

pub struct JobList {
    /// The unfinished jobs in the order of the plan, and then the latest finished ones.
    pub jobs: Vec<Job>,
    /// The number of unfinished jobs.
    pub active: usize,
    /// The number of finished jobs that were read, including those beyond the limit.
    pub finished: usize,
    /// Whether the options name a queue that does not exist.
    pub is_queue_unknown: bool,
}

pub async fn jobs(client: &HttpsClient, options: Options<'_>) -> Result<JobList> {
    let tree = if options.queue.is_some() { records::tree(client).await? } else { QueueTree::default() };
    let queues = options.queue.map(|name| tree.selected_by(name));
    let is_wanted = |job: &Job| {
        queues.as_ref().is_none_or(|queues| queues.contains(&*job.status.queue))
            && options.user.is_none_or(|user| user == job.status.user)
    };

    let fields = if options.max_finished == 0 { ACTIVE_JOBS } else { "" };
    let mut jobs = records::jobs(client, options.namespace, fields, is_wanted).await?;
    jobs.sort_unstable_by(|a, b| a.plan_order().cmp(&b.plan_order()));

    let active = jobs.partition_point(|job| job.status.phase != JobPhase::Finished);
    let finished = jobs.len() - active;
    jobs.truncate(active.saturating_add(options.max_finished));

    let is_queue_unknown = options.queue.is_some_and(|name| tree.subtree(name).is_empty());
    Ok(JobList { jobs, active, finished, is_queue_unknown })
}

/// Returns the tasks of an array, or the one that the reference names.
pub async fn tasks(client: &HttpsClient, namespace: &str, array: &Reference) -> Result<Vec<Task>> {
    let (job, task) =
        resolve_tasks(client, namespace, std::slice::from_ref(array)).await?.pop().context("no job found")?;
    let tasks = tasks::read(client, &job, task).await?;
    ensure!(!tasks.is_empty(), "{array} has no tasks to list; see `orlop queue explain {array}`");

    Ok(tasks)
}
