//! The tasks of an array that `orlop queue submit` has created. Their states come from the Job and its pods.

use crate::batch_job::{self, BatchJob, JobPod};
use crate::control::HasEnded;
use anyhow::{Context, Result, bail, ensure};
use orlop_batch::condition::TIME_LIMIT_EXCEEDED;
use orlop_batch::{CANCELLED_INDEXES_ANNOTATION, Outcome};
use orlop_client::{Api, ApiError, HttpsClient};
use orlop_dashboard::queues::Job;
use orlop_submit::{ARRAY_ANNOTATION, Array, ID_LABEL};
use orlop_types::prelude::*;
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum State {
    Waiting,
    Running,
    Succeeded,
    Failed,
    TimedOut,
    Cancelled,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// Such as `482193706_7`.
    pub id: String,
    pub number: u32,
    pub state: State,
    pub exit_code: Option<i64>,
    pub node: Option<String>,
    pub pod: Option<String>,
    pub reason: Option<String>,
}

/// Returns the IDs of the tasks in each state.
pub fn by_state(tasks: &[Task]) -> Vec<(State, Array)> {
    let states: BTreeSet<State> = tasks.iter().map(|task| task.state).collect();
    let ids = |state: State| {
        Array::from_iter(tasks.iter().filter(|task| task.state == state).map(|task| task.number))
    };
    states.into_iter().map(|state| (state, ids(state))).collect()
}

/// Returns the task IDs of a Job, if it is an array.
fn array_of(owner: &BatchJob) -> Option<Array> {
    owner.annotation(ARRAY_ANNOTATION)?.parse().ok()
}

fn not_an_array(job: &Job) -> String {
    format!("{} is not an array of this version of `orlop queue submit`, or it has been deleted", job.owner())
}

/// Returns all tasks, which are none unless the job is an array, or else the one with this number.
pub(crate) async fn read(client: &HttpsClient, job: &Job, number: Option<u32>) -> Result<Vec<Task>> {
    let owner = batch_job::owner_of::<BatchJob>(client, job).await?;
    let Some((array, owner)) = owner.and_then(|owner| Some((array_of(&owner)?, owner))) else {
        ensure!(number.is_none(), not_an_array(job));
        return Ok(Vec::new());
    };

    let pods = batch_job::pods_of(client, &job.namespace, owner.name(), "").await?;
    let mut tasks = tasks(&owner, &array, pods, job.status.outcome);
    if let Some(number) = number {
        tasks.retain(|task| task.number == number);
        ensure!(!tasks.is_empty(), "there is no task {number}; the array has {array}");
    }
    Ok(tasks)
}

/// Parses a list such as `1,3-5`.
fn indexes(list: Option<&str>) -> BTreeSet<u32> {
    let array = list.and_then(|list| list.parse::<Array>().ok());
    array.iter().flat_map(Array::ids).collect()
}

fn tasks(job: &BatchJob, array: &Array, mut pods: Vec<JobPod>, outcome: Option<Outcome>) -> Vec<Task> {
    let succeeded = indexes(job.status.completed_indexes.as_deref());
    let failed = indexes(job.status.failed_indexes.as_deref());
    let cancelled = indexes(job.annotation(CANCELLED_INDEXES_ANNOTATION));

    pods.sort_by_key(JobPod::creation_timestamp);
    let latest: BTreeMap<u32, &JobPod> = pods.iter().filter_map(|pod| Some((pod.index()?, pod))).collect();
    let no_pod = JobPod::default();

    let task = |(index, number): (u32, u32)| {
        let pod = latest.get(&index).copied().unwrap_or(&no_pod);
        let state = match outcome {
            _ if succeeded.contains(&index) => State::Succeeded,
            // The pod of a lost node keeps its phase.
            None if pod.is_running() && !failed.contains(&index) => State::Running,
            _ if cancelled.contains(&index) => State::Cancelled,
            _ if pod.condition(TIME_LIMIT_EXCEEDED).is_some() => State::TimedOut,
            _ if failed.contains(&index) => State::Failed,
            Some(_) => State::Cancelled,
            None => State::Waiting,
        };

        let exit = pod.exit();
        let reason = non_empty(exit.and_then(|exit| exit.message.as_deref()))
            .or_else(|| non_empty(pod.status.reason.as_deref()))
            .or_else(|| exit?.reason.clone().filter(|reason| reason == "OOMKilled"));
        Task {
            id: format!("{}_{number}", job.label(ID_LABEL).unwrap_or_default()),
            number,
            state,
            exit_code: exit.map(|exit| exit.exit_code.into()),
            node: non_empty(pod.node_name()),
            pod: non_empty(Some(pod.name())),
            reason,
        }
    };
    (0..).zip(array.ids()).map(task).collect()
}

fn non_empty(text: Option<&str>) -> Option<String> {
    text.map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Marks a task as cancelled. The Job controller stops its pod, or does not create one.
pub(crate) async fn cancel(client: &HttpsClient, job: &Job, number: u32) -> Result<()> {
    let owner = &job.status.owner;
    ensure!(owner.kind == "Job", not_an_array(job));

    let mark = |current: BatchJob| {
        let array =
            array_of(&current).filter(|_| current.uid() == owner.uid).with_context(|| not_an_array(job))?;
        let index = (0..).zip(array.ids()).find_map(|(index, id)| (id == number).then_some(index));
        let index: u32 =
            index.with_context(|| format!("there is no task {number}; the array has {array}"))?;

        let ended = [&current.status.completed_indexes, &current.status.failed_indexes];
        let has_ended = ended.iter().any(|list| indexes(list.as_deref()).contains(&index));
        ensure!(!has_ended && job.status.outcome.is_none(), HasEnded::Task);

        let mut cancelled = indexes(current.annotation(CANCELLED_INDEXES_ANNOTATION));
        cancelled.insert(index);
        let list = cancelled.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        anyhow::Ok(Some(json!({"metadata": {"annotations": {CANCELLED_INDEXES_ANNOTATION: list}}})))
    };

    match Api::namespaced(client, &job.namespace).try_modify(&owner.name, mark).await {
        Err(error) if error.downcast_ref().is_some_and(ApiError::is_not_found) => bail!(not_an_array(job)),
        marked => marked.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_have_their_own_ids_and_the_state_of_their_latest_pod() {
        let job = json!({
            "metadata": {"labels": {ID_LABEL: "7"}, "annotations": {CANCELLED_INDEXES_ANNOTATION: "3"}},
            "status": {"completedIndexes": "0", "failedIndexes": "1,3"},
        });
        let pod = |created: &str, phase: &str| json!({"metadata": {"creationTimestamp": created, "annotations": {batch_job::INDEX_ANNOTATION: "2"}}, "status": {"phase": phase}});
        let pods = [pod("2026-01-02T00:00:00Z", "Running"), pod("2026-01-01T00:00:00Z", "Failed")];
        let pods = pods.map(|pod| JobPod::from_manifest(&pod).unwrap());
        let job = BatchJob::from_manifest(&job).unwrap();

        let tasks = tasks(&job, &"700-712:2".parse().unwrap(), pods.into(), None);
        assert_eq!(tasks[1].id, "7_702");
        let expected = [
            (State::Waiting, "708-712:2"),
            (State::Running, "704"),
            (State::Succeeded, "700"),
            (State::Failed, "702"),
            (State::Cancelled, "706"),
        ];
        let found = by_state(&tasks).into_iter().map(|(state, ids)| (state, ids.to_string()));
        assert_eq!(Vec::from_iter(found), expected.map(|(state, ids)| (state, ids.to_owned())));
    }
}
