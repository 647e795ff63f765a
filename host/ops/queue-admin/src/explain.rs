//! Reads what explains the state of a job.

use crate::directories;
use crate::records::{self, is_forbidden};
use crate::reference::{Reference, resolve_tasks};
use crate::tasks::{self, Task};
use anyhow::{Context, Result};
use orlop_client::HttpsClient;
use orlop_dashboard::queues::{Job, QueueTree};

/// A job and its circumstances. What the user may not read is empty.
pub struct Explanation {
    pub job: Job,
    /// The number of the task that the reference names.
    pub task: Option<u32>,
    /// That task, or else all tasks of an array.
    pub tasks: Vec<Task>,
    pub tree: QueueTree,
    /// What a submitted job sees besides its image.
    pub directories: Option<Vec<String>>,
}

pub async fn read(client: &HttpsClient, namespace: &str, reference: &Reference) -> Result<Explanation> {
    let (job, task) = resolve_tasks(client, namespace, std::slice::from_ref(reference))
        .await?
        .pop()
        .context("no job found")?;

    let tasks = match tasks::read(client, &job, task).await {
        Err(error) if task.is_none() && is_forbidden(&error) => Vec::new(),
        tasks => tasks?,
    };
    let tree = match records::tree(client).await {
        Err(error) if is_forbidden(&error) => QueueTree::default(),
        tree => tree?,
    };
    let directories = match directories::of_job(client, &job).await {
        Err(error) if is_forbidden(&error) => None,
        directories => directories?,
    };

    Ok(Explanation { job, task, tasks, tree, directories })
}
