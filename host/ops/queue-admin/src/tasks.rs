//! The tasks of an array that `orlop queue submit` has created. Their states come from the Job and its pods.

use crate::api::Api;
use crate::control::HasEnded;
use crate::submitter::{JOBS, PODS, pods_of};
use anyhow::{Context, Result, ensure};
use orlop_apimachinery::json::pointer::{items, text};
use orlop_batch::condition::TIME_LIMIT_EXCEEDED;
use orlop_batch::{CANCELLED_INDEXES_ANNOTATION, Outcome};
use orlop_client::{ApiClient, PatchType, ResourceRef, WriteOptions};
use orlop_dashboard::queues::Job;
use orlop_submit::{ARRAY_ANNOTATION, Array, ID_LABEL};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const INDEX_ANNOTATION: &str = "batch.kubernetes.io/job-completion-index";
/// How often a cancellation is tried while the Job changes.
const MAX_ATTEMPTS: usize = 20;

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

/// Returns the Job and its task IDs, or `None` if it is not an array or no longer exists.
async fn read_array(api: &Api, job: &Job) -> Result<Option<(Value, Array)>> {
    let owner = &job.status.owner;
    if owner.kind != "Job" {
        return Ok(None);
    }

    let object: Value = match api.0.query(ResourceRef::new(&JOBS, &job.namespace, &owner.name), &[]).await {
        Err(error) if error.is_not_found() => return Ok(None),
        body => serde_json::from_slice(&body?)?,
    };
    let array = object["metadata"]["annotations"][ARRAY_ANNOTATION].as_str().and_then(|ids| ids.parse().ok());
    Ok(array.filter(|_| object["metadata"]["uid"] == owner.uid).map(|array| (object, array)))
}

fn not_an_array(job: &Job) -> String {
    format!("{} is not an array of this version of `orlop queue submit`, or it has been deleted", job.owner())
}

/// Returns all tasks, which are none unless the job is an array, or else the one with this number.
pub(crate) async fn read(api: &Api, job: &Job, number: Option<u32>) -> Result<Vec<Task>> {
    let Some((object, array)) = read_array(api, job).await? else {
        ensure!(number.is_none(), not_an_array(job));
        return Ok(Vec::new());
    };

    let selector = pods_of(&job.status.owner.name);
    let pods =
        api.0.query(ResourceRef::new(&PODS, &job.namespace, ""), &[("labelSelector", &selector)]).await?;
    let pods: Value = serde_json::from_slice(&pods)?;

    let mut tasks = tasks(&object, &array, &pods, job.status.outcome);
    if let Some(number) = number {
        tasks.retain(|task| task.number == number);
        ensure!(!tasks.is_empty(), "there is no task {number}; the array has {array}");
    }
    Ok(tasks)
}

/// Parses a list such as `1,3-5`.
fn indexes(list: &Value) -> BTreeSet<u32> {
    let array = list.as_str().and_then(|list| list.parse::<Array>().ok());
    array.iter().flat_map(Array::ids).collect()
}

fn tasks(job: &Value, array: &Array, pods: &Value, outcome: Option<Outcome>) -> Vec<Task> {
    let succeeded = indexes(&job["status"]["completedIndexes"]);
    let failed = indexes(&job["status"]["failedIndexes"]);
    let cancelled = indexes(&job["metadata"]["annotations"][CANCELLED_INDEXES_ANNOTATION]);

    let mut pods: Vec<&Value> = items(pods, "/items").collect();
    pods.sort_by_key(|pod| text(pod, "/metadata/creationTimestamp"));
    let index_of =
        |pod: &Value| pod["metadata"]["annotations"][INDEX_ANNOTATION].as_str()?.parse::<u32>().ok();
    let latest: BTreeMap<u32, &Value> =
        pods.into_iter().filter_map(|pod| Some((index_of(pod)?, pod))).collect();

    let task = |(index, number): (u32, u32)| {
        let pod = latest.get(&index).copied().unwrap_or(&Value::Null);
        let is_timed_out = items(pod, "/status/conditions").any(|it| it["type"] == TIME_LIMIT_EXCEEDED);
        let state = match text(pod, "/status/phase") {
            _ if succeeded.contains(&index) => State::Succeeded,
            // The pod of a lost node keeps its phase.
            "Running" if outcome.is_none() && !failed.contains(&index) => State::Running,
            _ if cancelled.contains(&index) => State::Cancelled,
            _ if is_timed_out => State::TimedOut,
            _ if failed.contains(&index) => State::Failed,
            _ if outcome.is_some() => State::Cancelled,
            _ => State::Waiting,
        };

        let field = |pointer: &str| Some(text(pod, pointer).trim().to_owned()).filter(|it| !it.is_empty());
        let exit = "/status/containerStatuses/0/state/terminated";
        let reason = field(&format!("{exit}/message")).or_else(|| field("/status/reason"));
        Task {
            id: format!("{}_{number}", job["metadata"]["labels"][ID_LABEL].as_str().unwrap_or_default()),
            number,
            state,
            exit_code: pod.pointer(&format!("{exit}/exitCode")).and_then(Value::as_i64),
            node: field("/spec/nodeName"),
            pod: field("/metadata/name"),
            reason: reason.or_else(|| field(&format!("{exit}/reason")).filter(|it| it == "OOMKilled")),
        }
    };
    (0..).zip(array.ids()).map(task).collect()
}

/// Marks a task as cancelled. The Job controller stops its pod, or does not create one.
pub(crate) async fn cancel(api: &Api, job: &Job, number: u32) -> Result<()> {
    let mut attempts = 0;
    loop {
        let (object, array) = read_array(api, job).await?.with_context(|| not_an_array(job))?;
        let index = (0..).zip(array.ids()).find_map(|(index, id)| (id == number).then_some(index));
        let index: u32 =
            index.with_context(|| format!("there is no task {number}; the array has {array}"))?;

        let has_ended = ["completedIndexes", "failedIndexes"]
            .iter()
            .any(|it| indexes(&object["status"][it]).contains(&index));
        ensure!(!has_ended && job.status.outcome.is_none(), HasEnded::Task);

        let mut cancelled = indexes(&object["metadata"]["annotations"][CANCELLED_INDEXES_ANNOTATION]);
        cancelled.insert(index);
        let list = cancelled.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let version = &object["metadata"]["resourceVersion"];
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": {CANCELLED_INDEXES_ANNOTATION: list}}});

        let at = ResourceRef::new(&JOBS, &job.namespace, &job.status.owner.name);
        match api.0.patch(at, PatchType::Merge, patch.to_string().into(), &WriteOptions::default()).await {
            Err(error) if error.is_conflict() && attempts < MAX_ATTEMPTS => attempts += 1,
            result => return Ok(result.map(drop)?),
        }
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
        let pod = |created: &str, phase: &str| json!({"metadata": {"creationTimestamp": created, "annotations": {INDEX_ANNOTATION: "2"}}, "status": {"phase": phase}});
        let pods = json!({"items": [pod("2", "Running"), pod("1", "Failed")]});

        let tasks = tasks(&job, &"700-712:2".parse().unwrap(), &pods, None);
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
