//! Maintains the `Available` condition of APIServices and fetches their discovery and OpenAPI documents.
//!
//! The Service and its endpoints are checked in the cache every second. The server itself is probed every 30 seconds,
//! or sooner after a failure.
//!
//! Source: `kube-aggregator/pkg/controllers/status`.

use super::error::RemoteError;
use super::{Remote, documents};
use crate::aggregation::Aggregation;
use futures::future::{BoxFuture, join_all, select_ok};
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::{ErrorChain, Selector, Status, UserInfo};
use orlop_cacher::cache::{Filter, Scope, WatchCache};
use orlop_cacher::selectors::FieldFilter;
use orlop_polling::backoff;
use orlop_registry::apiregistration::{GROUP, RESOURCE, local_condition};
use orlop_registry::{Row, at, find, set_condition};
use orlop_rest::controller::ControllerContext;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often Services are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often an available server is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// How many endpoints are probed concurrently. This matches upstream's number of attempts.
const ATTEMPTS: usize = 5;

/// The content of the `Available` condition.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Availability {
    status: &'static str,
    reason: &'static str,
    message: String,
}

/// The result of the last probe, and the time of the next one.
struct Probed {
    remote: Arc<Remote>,
    found: Availability,
    next: Instant,
    /// The number of consecutive probes that failed.
    failures: u32,
}

/// Runs until the server is cancelled.
pub(super) async fn run(ctx: ControllerContext, aggregation: Arc<Aggregation>) {
    let Some(row) = find(GROUP, "v1", RESOURCE) else { return };
    let user = Arc::new(UserInfo::master("system:kube-aggregator"));
    let mut asked: HashMap<Box<str>, Probed> = HashMap::new();
    loop {
        let Some(mut subscription) = ctx.cache.changes(row) else { return };
        let mut has_changed = true;
        loop {
            let cx = RequestCx::new(user.clone(), "kube-aggregator");
            let remotes = aggregation.remotes();
            if has_changed {
                check_local(&ctx, &cx, row, &remotes).await;
            }
            let mut looks: Vec<BoxFuture<'_, Probed>> = Vec::new();
            for remote in remotes.iter() {
                looks.push(Box::pin(check(&aggregation, remote.clone(), asked.remove(&remote.name))));
            }
            asked.clear();
            for now in join_all(looks).await {
                write_condition(&ctx, &cx, row, &now.remote.name, &now.found).await;
                asked.insert(now.remote.name.clone(), now);
            }
            has_changed = tokio::select! {
                () = ctx.cancel.cancelled() => return,
                change = subscription.changes.recv() => match change {
                    Some(_) => true,
                    None => break,
                },
                () = tokio::time::sleep(CHECK_INTERVAL), if !remotes.is_empty() => false,
            };
            while subscription.changes.try_recv().is_ok() {}
        }
    }
}

/// Marks local APIServices as available, which they always are.
async fn check_local(ctx: &ControllerContext, cx: &RequestCx, row: &Row, remotes: &[Arc<Remote>]) {
    let condition = local_condition("");
    let message = condition["message"].as_str().unwrap_or_default().to_owned();
    let local = Availability { status: "True", reason: "Local", message };
    for entry in ctx.cache.require(row).map(|cacher| cacher.all()).unwrap_or_default() {
        let name = entry.object().name();
        if !remotes.iter().any(|remote| &*remote.name == name) {
            write_condition(ctx, cx, row, name, &local).await;
        }
    }
}

async fn check(aggregation: &Aggregation, remote: Arc<Remote>, before: Option<Probed>) -> Probed {
    let now = Instant::now();
    if let Err(found) = check_service(&aggregation.cache, &remote) {
        return Probed { remote, found, next: now, failures: 0 };
    }
    let failures = match before.filter(|before| before.remote.has_same_spec(&remote)) {
        Some(before) if before.next > now => return before,
        Some(before) => before.failures,
        None => 0,
    };
    match probe(aggregation, &remote).await {
        Ok(()) => {
            let message = "all checks passed".to_owned();
            let found = Availability { status: "True", reason: "Passed", message };
            Probed { remote, found, next: Instant::now() + PROBE_INTERVAL, failures: 0 }
        }
        Err(error) => {
            let message = ErrorChain(&error).to_string();
            let found = Availability { status: "False", reason: "FailedDiscoveryCheck", message };
            let next = Instant::now() + backoff::delay(CHECK_INTERVAL, PROBE_INTERVAL, failures);
            Probed { remote, found, next, failures: failures.saturating_add(1) }
        }
    }
}

/// Checks that the Service exists, has the port, and has a ready endpoint.
fn check_service(cache: &WatchCache, remote: &Remote) -> Result<(), Availability> {
    let (namespace, name, port) = (&remote.service.namespace, &remote.service.name, remote.service.port);
    let no = |reason, message| Err(Availability { status: "False", reason, message });
    let cacher = |group, resource| find(group, "v1", resource).and_then(|row| cache.cacher(row));
    let service = cacher("", "services").and_then(|services| services.get(&format!("{namespace}/{name}")));
    let Some(service) = service.map(|service| service.object().to_value()) else {
        return no("ServiceNotFound", format!("service/{name} in {namespace:?} is not present"));
    };
    if at(&service, &["spec", "type"]).is_some_and(|kind| *kind != "ClusterIP") {
        return Ok(());
    }
    let list =
        |value: &Value, path: &[&str]| at(value, path).and_then(Value::as_array).cloned().unwrap_or_default();
    let ports = list(&service, &["spec", "ports"]);
    let Some(found) = ports.iter().find(|one| one["port"] == port) else {
        return no(
            "ServicePortError",
            format!("service/{name} in {namespace:?} is not listening on port {port}"),
        );
    };
    let wanted = found.get("name").and_then(Value::as_str).unwrap_or_default();
    let labels = Selector::from_map(&json!({"kubernetes.io/service-name": name}));
    let scope = Scope::Namespace(namespace.as_str().into());
    let filter = Filter { scope, labels, fields: FieldFilter::default() };
    let slices =
        cacher("discovery.k8s.io", "endpointslices").map(|slices| slices.list(&filter, "", 0).entries);
    let slices = slices.unwrap_or_default();
    if slices.is_empty() {
        let message = format!("cannot find endpointslices for service/{name} in {namespace:?}");
        return no("EndpointsNotFound", message);
    }
    let is_ready = |endpoint: &Value| at(endpoint, &["conditions", "ready"]) != Some(&Value::Bool(false));
    let has_port = |port: &Value| {
        port.get("name").and_then(Value::as_str).unwrap_or_default() == wanted && port.get("port").is_some()
    };
    let serves = slices.iter().any(|slice| {
        let slice = slice.object().to_value();
        list(&slice, &["endpoints"]).iter().any(is_ready) && list(&slice, &["ports"]).iter().any(has_port)
    });
    if !serves {
        let message = format!(
            "endpointslices for service/{name} in {namespace:?} have no addresses with port name {wanted:?}"
        );
        return no("MissingEndpoints", message);
    }
    Ok(())
}

/// Checks that the server responds to discovery, and fetches its OpenAPI documents.
async fn probe(aggregation: &Aggregation, remote: &Remote) -> Result<(), RemoteError> {
    let backends = remote.backends(aggregation)?;
    let root = remote.root();
    let attempts = backends.iter().take(ATTEMPTS).map(|backend| -> BoxFuture<'_, _> {
        let root = &root;
        Box::pin(async move {
            Ok::<_, RemoteError>((backend, remote.fetch(&aggregation.tasks, backend, root, "").await?))
        })
    });
    let ((backend, list), _) = select_ok(attempts).await?;
    let parsed = |body: Option<bytes::Bytes>| serde_json::from_slice::<Value>(&body.unwrap_or_default()).ok();
    if let Some(list) = parsed(list.body) {
        let resources = documents::resources(&list, &remote.group, &remote.version);
        remote.update_discovered(|discovered| discovered.resources = Some(Arc::new(resources)));
    }
    // Not every server publishes OpenAPI documents.
    if let Ok(index) = remote.fetch(&aggregation.tasks, backend, "/openapi/v3", "").await {
        let index = parsed(index.body).unwrap_or_default();
        let place = at(&index, &["paths", root.trim_start_matches('/'), "serverRelativeURL"]);
        let place = place.and_then(Value::as_str).map(str::to_owned);
        remote.update_discovered(|discovered| discovered.openapi_v3 = place);
    }
    let known = remote.discovered().openapi_v2.map(|(tag, _)| tag).unwrap_or_default();
    if let Ok(document) = remote.fetch(&aggregation.tasks, backend, "/openapi/v2", &known).await
        && let Some(whole) = parsed(document.body)
    {
        let own = Arc::new(documents::own_openapi(whole, &root));
        remote.update_discovered(|discovered| discovered.openapi_v2 = Some((document.tag, own)));
    }
    Ok(())
}

/// Updates the condition if it has changed.
async fn write_condition(ctx: &ControllerContext, cx: &RequestCx, row: &Row, name: &str, now: &Availability) {
    let target = Target { row, namespace: "", name, subresource: row.subresource("status") };
    let condition = |object: &Value| {
        let list = at(object, &["status", "conditions"]).and_then(Value::as_array);
        list.into_iter().flatten().find(|condition| condition["type"] == "Available").cloned()
    };
    let says = |condition: &Value| {
        condition["status"] == now.status
            && condition["reason"] == now.reason
            && condition["message"] == now.message.as_str()
    };
    let known = ctx.cache.require(row).ok().and_then(|cacher| cacher.get(name));
    let Some(known) = known.map(|entry| entry.object().to_value()) else { return };
    if condition(&known).is_some_and(|condition| says(&condition)) {
        return;
    }
    let transform = |old: Option<&Value>| {
        let mut object = old.cloned().ok_or_else(|| target.not_found())?;
        metadata::of(&mut object)?.remove("resourceVersion");
        let since = condition(&object)
            .filter(|before| before["status"] == now.status)
            .map_or_else(|| Value::from(cx.timestamp()), |before| before["lastTransitionTime"].clone());
        let new = json!({"type": "Available", "status": now.status, "reason": now.reason,
            "message": now.message, "lastTransitionTime": since});
        set_condition(&mut object, new);
        Ok::<_, Status>(DesiredObject { object, kind: WriteKind::Update })
    };
    let written =
        ctx.writer.update(cx, &target, Part::Status, false, &WriteQuery::default(), &transform).await;
    match written {
        Err(error) if error.code != 404 => {
            tracing::debug!(name, error = error.message, "failed to update the condition of an APIService");
        }
        _ => tracing::info!(
            name,
            status = now.status,
            reason = now.reason,
            "the availability of an APIService changed"
        ),
    }
}
