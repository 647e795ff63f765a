//! The data of the Devices page. Everything is read as the user.

use crate::{UserRequest, internal, status};
use orlop_apimachinery::Status;
use orlop_device_report::{Report, Snapshot};
use orlop_responses::devices::{DeviceInventory, PodReference, ProblemRow};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Instant;
use tokio::sync::Semaphore;

/// The number of rows in one page of a table.
const PAGE: usize = 50;

/// Builds a report on a blocking thread. A request that is cancelled keeps its turn until the work ends.
pub(crate) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    static TURNS: Semaphore = Semaphore::const_new(2);
    let turn = TURNS.acquire().await;
    let work = move || {
        let _turn = turn;
        work()
    };
    tokio::task::spawn_blocking(work).await.map_err(internal)
}

/// `?namespace&node&filter&offset`. The namespace selects the pods with problems, and is where a tenant's claims are read.
pub(crate) async fn answer(user_request: &UserRequest<'_>) -> Result<DeviceInventory, Status> {
    let (start, offset) = (Instant::now(), user_request.number("offset")?);
    let [namespace, node, filter] =
        ["namespace", "node", "filter"].map(|it| user_request.text(it).to_owned());
    let snapshot = Snapshot::read(&*user_request.client(), &namespace).await.map_err(status)?;
    compute(move || {
        let mut report = Report::of_cluster(&snapshot);
        report.pods.retain(|pod| namespace.is_empty() || pod.namespace == namespace);
        report.devices.retain(|it| node.is_empty() || it.node.as_ref() == Some(&node));
        report.extended_resources.retain(|it| node.is_empty() || it.node == node);
        page(report, &filter.to_lowercase(), offset, start)
    })
    .await
}

/// Whether a text of the row contains `filter`, which is in lower case.
fn matches(row: &impl Serialize, filter: &str) -> bool {
    fn contains(value: &Value, filter: &str) -> bool {
        match value {
            Value::String(text) => text.to_lowercase().contains(filter),
            Value::Array(items) => items.iter().any(|item| contains(item, filter)),
            Value::Object(fields) => fields.values().any(|field| contains(field, filter)),
            _ => false,
        }
    }
    filter.is_empty() || contains(&json!(row), filter)
}

fn page(mut report: Report, filter: &str, offset: usize, start: Instant) -> DeviceInventory {
    let mut states = BTreeMap::new();
    for device in &report.devices {
        *states.entry(device.state.clone()).or_insert(0) += 1;
    }

    report.devices.retain(|row| matches(row, filter));
    report.extended_resources.retain(|row| matches(row, filter));
    let problems = problems(&report);

    DeviceInventory {
        states,
        rows: report.devices.len().max(report.extended_resources.len()),
        devices: report.devices.into_iter().skip(offset).take(PAGE).collect(),
        extended_resources: report.extended_resources.into_iter().skip(offset).take(PAGE).collect(),
        problem_count: problems.len(),
        problems: problems.into_iter().take(PAGE).collect(),
        hidden: report.hidden,
        milliseconds: start.elapsed().as_millis(),
    }
}

/// Lists the problems of pools and nodes, and then those of pods.
fn problems(report: &Report) -> Vec<ProblemRow> {
    // The pods of one workload have the same problem.
    let mut groups = BTreeMap::new();
    for pod in &report.pods {
        let Some(problem) = &pod.problem else { continue };
        let row = groups.entry((&pod.namespace, &problem.cause)).or_insert_with(|| ProblemRow {
            problem: problem.into(),
            pod: Some(PodReference { namespace: pod.namespace.clone(), name: pod.name.clone() }),
            count: None,
        });
        *row.count.get_or_insert(0) += 1;
    }

    let others = report.problems.iter().map(|it| ProblemRow { problem: it.into(), pod: None, count: None });
    others.chain(groups.into_values()).collect()
}
