//! The data of the Devices page. Everything is read as the user.

use crate::{UserRequest, internal, status};
use orlop_apimachinery::Status;
use orlop_device_report::{Problem, Report, Snapshot};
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
pub(crate) async fn answer(user_request: &UserRequest<'_>) -> Result<Value, Status> {
    let (start, offset) = (Instant::now(), user_request.number("offset")?);
    let [namespace, node, filter] =
        ["namespace", "node", "filter"].map(|it| user_request.text(it).to_owned());
    let snapshot = Snapshot::read(&*user_request.client(), &namespace).await.map_err(status)?;
    let mut page = compute(move || {
        let mut report = Report::of_cluster(&snapshot);
        report.pods.retain(|pod| namespace.is_empty() || pod.namespace == namespace);
        report.devices.retain(|it| node.is_empty() || it.node.as_ref() == Some(&node));
        report.extended_resources.retain(|it| node.is_empty() || it.node == node);
        page(report, &filter.to_lowercase(), offset)
    })
    .await?;
    page["milliseconds"] = json!(start.elapsed().as_millis());
    Ok(page)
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

fn page(mut report: Report, filter: &str, offset: usize) -> Value {
    let mut states = BTreeMap::new();
    report.devices.iter().for_each(|device| *states.entry(device.state).or_insert(0) += 1);
    report.devices.retain(|row| matches(row, filter));
    report.extended_resources.retain(|row| matches(row, filter));
    // The pods of one workload have the same problem.
    let mut groups = BTreeMap::new();
    for (pod, Problem { cause, .. }) in report.pods.iter().filter_map(|it| Some((it, it.problem.as_ref()?))) {
        groups.entry((&pod.namespace, cause)).or_insert((pod, 0)).1 += 1;
    }
    let of_pods = groups.values().map(|(pod, count)| {
        json!({"problem": pod.problem, "pod": {"namespace": pod.namespace, "name": pod.name}, "count": count})
    });
    let problems = report.problems.iter().map(|problem| json!({"problem": problem})).chain(of_pods);
    json!({
        "states": states,
        "devices": Vec::from_iter(report.devices.iter().skip(offset).take(PAGE)),
        "extendedResources": Vec::from_iter(report.extended_resources.iter().skip(offset).take(PAGE)),
        "rows": report.devices.len().max(report.extended_resources.len()),
        "problems": Vec::from_iter(problems.take(PAGE)),
        "problemCount": report.problems.len() + groups.len(),
        "hidden": report.hidden,
    })
}
