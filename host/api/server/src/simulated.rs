//! Responds in place of the simulated nodes of `orlop dev`, which have no agent to connect to.

use crate::body::Chain;
use crate::proxy::Proxy;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use hyper::body::Frame;
use orlop_admission::query::Query;
use orlop_admission::webhook_client::is_simulated_address;
use orlop_apimachinery::json::{items, text};
use orlop_apimachinery::{Object, Status};
use orlop_cacher::cache::WatchCache;
use orlop_registry::find;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// How often a followed log checks whether its container has exited.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn is_node(node: &Value) -> bool {
    items(&node["status"]["addresses"])
        .any(|entry| text(&entry["address"]).parse().is_ok_and(is_simulated_address))
}

fn cached_pod(cache: &WatchCache, key: &str) -> Option<Arc<Object>> {
    Some(cache.cacher(find("", "v1", "pods")?)?.get(key)?.object().clone())
}

/// Returns the error for a connection to a pod or a node.
pub(crate) fn refusal(subject: &str) -> Status {
    Status::bad_request(format!(
        "{subject} is simulated, so it has no processes or ports; use `orlop server` to run real containers"
    ))
}

/// Returns the statuses of all containers in a pod's status.
pub(crate) fn containers(status: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.into_iter().flat_map(|list| items(&status[list]))
}

/// Returns a log of one line. With `follow`, it stays open until the container exits, unless that is interactive.
pub(crate) fn log(
    proxy: &Proxy,
    pod: &Value,
    container: &str,
    query: &Query,
) -> Result<BoxStream<'static, std::io::Result<Frame<Chain>>>, Status> {
    let name = text(&pod["metadata"]["name"]);
    let status = containers(&pod["status"]).find(|it| it["name"] == container).unwrap_or(&Value::Null);
    let line = log_line(name, container, status, query)?;

    let cache = proxy.cache.clone();
    let key = format!("{}/{name}", text(&pod["metadata"]["namespace"]));
    let id = status["containerID"].clone();
    let follows = query.flag("follow") && !query.flag("previous") && !is_interactive(pod, container);
    let exit = proxy.tasks.cancel.clone().run_until_cancelled_owned(async move {
        while follows && cached_pod(&cache, &key).is_some_and(|pod| is_running(&pod, &id)) {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    });

    let line = stream::iter([Ok(Frame::data(line.into()))]);
    Ok(line.chain(stream::pending().take_until(exit)).boxed())
}

/// When `kubectl run -i` or `kubectl debug -i` cannot attach, it may follow the log instead, and wait for its end.
fn is_interactive(pod: &Value, container: &str) -> bool {
    let mut specs =
        ["containers", "ephemeralContainers"].into_iter().flat_map(|list| items(&pod["spec"][list]));
    specs.any(|spec| spec["name"] == container && spec["stdin"] == true)
}

fn is_running(pod: &Object, id: &Value) -> bool {
    containers(&pod.value_at("status"))
        .any(|it| it["containerID"] == *id && it["state"]["running"].is_object())
}

/// The line is not filtered by time or by `tailLines`, because an empty log would not say why it is empty.
fn log_line(pod: &str, container: &str, status: &Value, query: &Query) -> Result<Bytes, Status> {
    let state = &status["state"];
    let previous = status["lastState"].get("terminated");
    let run = if query.flag("previous") {
        previous
            .ok_or_else(|| format!("previous terminated container {container:?} in pod {pod:?} not found"))
    } else {
        let reason = state["waiting"]["reason"].as_str().unwrap_or("ContainerCreating");
        let latest = state.get("running").or(state.get("terminated")).or(previous);
        latest.ok_or_else(|| format!("container {container:?} in pod {pod:?} is waiting to start: {reason}"))
    };
    let started = run.map_err(Status::bad_request)?["startedAt"].as_str();

    let time =
        started.filter(|_| query.flag("timestamps")).map(|time| format!("{time} ")).unwrap_or_default();
    let mut line =
        Bytes::from(format!("{time}pod {pod} is simulated, so container {container} has no output\n"));
    if let Some(limit) = query.number("limitBytes")?.and_then(|limit| usize::try_from(limit).ok()) {
        line.truncate(limit);
    }
    Ok(line)
}
