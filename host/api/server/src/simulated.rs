//! Responds in place of the simulated nodes of `orlop dev`, which have no agent to connect to.
//!
//! Simulated nodes and pods are recognised by their addresses in 239.0.0.0/8. That range is multicast, so nothing real
//! has such an address, and TCP cannot connect to one. This module only explains why.

use crate::body::Chain;
use crate::proxy::Proxy;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use hyper::body::Frame;
use orlop_admission::query::Query;
use orlop_apimachinery::json::{items, text};
use orlop_apimachinery::{Object, Status};
use orlop_cacher::cache::WatchCache;
use orlop_registry::find;
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const NETWORK: u8 = 239;
/// How often a followed log checks whether its container has exited.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
pub(crate) const SERVICE_HINT: &str = "the Service's pods are simulated, so nothing listens on their ports";

pub(crate) fn is_address(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.octets()[0] == NETWORK)
}

fn has_address(list: &Value, key: &str) -> bool {
    items(list).any(|entry| text(&entry[key]).parse().is_ok_and(is_address))
}

pub(crate) fn is_node(node: &Value) -> bool {
    has_address(&node["status"]["addresses"], "address")
}

pub(crate) fn is_service(cache: &WatchCache, namespace: &str, name: &str) -> bool {
    cached(cache, "endpoints", &format!("{namespace}/{name}")).is_some_and(|endpoints| {
        items(&endpoints.value_at("subsets")).any(|subset| has_address(&subset["addresses"], "ip"))
    })
}

fn cached(cache: &WatchCache, resource: &str, key: &str) -> Option<Arc<Object>> {
    Some(cache.cacher(find("", "v1", resource)?)?.get(key)?.object().clone())
}

/// Returns the error for a connection to a pod or a node.
pub(crate) fn refusal(subject: &str) -> Status {
    Status::bad_request(format!(
        "{subject} is simulated, so it has no processes or ports; use `orlop server` to run real containers"
    ))
}

/// Adds the cause to the error of a webhook whose pods look ready, but are simulated.
pub(crate) fn explain_webhook_error(cache: &WatchCache, mut status: Status) -> Status {
    if service_without_endpoints(&status.message)
        .is_some_and(|(name, namespace)| is_service(cache, namespace, name))
    {
        status.message +=
            &format!(": {SERVICE_HINT}; run the webhook on this host, and set its clientConfig.url");
    }
    status
}

fn service_without_endpoints(message: &str) -> Option<(&str, &str)> {
    let (request, _) = message.split_once("no endpoints available for service")?;
    let (_, url) = request.rsplit_once("https://")?;
    url.split_once(".svc:")?.0.split_once('.')
}

/// Returns the statuses of all containers in a pod's status.
pub(crate) fn containers(status: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.into_iter().flat_map(|list| items(&status[list]))
}

/// Returns a log of one line. With `follow`, it stays open until the container exits.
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
    let follows = query.flag("follow") && !query.flag("previous");
    let exit = proxy.tasks.cancel.clone().run_until_cancelled_owned(async move {
        while follows && cached(&cache, "pods", &key).is_some_and(|pod| is_running(&pod, &id)) {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    });

    let line = stream::iter([Ok(Frame::data(line.into()))]);
    Ok(line.chain(stream::pending().take_until(exit)).boxed())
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
