//! Registers an APIService for each locally served group and version. Those of built-in types are created once at
//! startup. Those of CRDs are created and deleted with the CRDs.
//!
//! If a user removes the label from an APIService, it is no longer managed.
//!
//! Source: `kube-aggregator/pkg/controllers/autoregister`.

use super::priority;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::{Reason, Status, UserInfo};
use orlop_cacher::cache::Entry;
use orlop_registry::apiregistration::{GROUP, RESOURCE};
use orlop_registry::{Row, apiextensions, find};
use orlop_rest::controller::ControllerContext;
use orlop_rest::delete::DeleteRequest;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";
const ON_START: &str = "onstart";
const ALWAYS: &str = "true";
/// The delay after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const MANAGER: &str = "kube-aggregator";

/// Served by this server without an APIService, so that the chart of metrics-server or prometheus-adapter can create one.
const METRICS: &str = "metrics.k8s.io";

/// Runs until the server is cancelled.
pub(super) async fn run(ctx: ControllerContext) {
    let services = find(GROUP, "v1", RESOURCE);
    let definitions = find(apiextensions::GROUP, "v1", apiextensions::RESOURCE);
    let (Some(services), Some(definitions)) = (services, definitions) else { return };
    let user = Arc::new(UserInfo::master("system:kube-aggregator"));
    let mut is_start = true;
    loop {
        let watched = ctx.cache.changes(services).zip(ctx.cache.changes(definitions));
        let Some((mut service, mut definition)) = watched else { return };
        loop {
            let cx = RequestCx::new(user.clone(), MANAGER);
            let failed = match settle(&ctx, &cx, services, is_start).await {
                Ok(()) => {
                    is_start = false;
                    false
                }
                Err(error) => {
                    tracing::debug!(error = error.message, "failed to reconcile APIServices, retrying");
                    true
                }
            };
            tokio::select! {
                () = ctx.cancel.cancelled() => return,
                change = service.changes.recv() => if change.is_none() { break },
                change = definition.changes.recv() => if change.is_none() { break },
                () = tokio::time::sleep(RETRY_INTERVAL), if failed => {}
            }
            while service.changes.try_recv().is_ok() || definition.changes.try_recv().is_ok() {}
        }
    }
}

/// Returns the desired APIServices by name, each with the value of its label.
fn wanted(served: &[Row]) -> BTreeMap<String, (&'static str, Value)> {
    let mut wanted = BTreeMap::new();
    for row in served.iter().filter(|row| row.gvr.group != GROUP && row.gvr.group != METRICS) {
        let (group, version) = (&*row.gvr.group, &*row.gvr.version);
        let (group_priority, version_priority) = priority(group, version);
        let label = if row.custom.is_some() { ALWAYS } else { ON_START };
        let mut spec = json!({"version": version, "groupPriorityMinimum": group_priority,
            "versionPriority": version_priority});
        if !group.is_empty() {
            spec["group"] = group.into();
        }
        wanted.insert(format!("{version}.{group}"), (label, spec));
    }
    wanted
}

async fn settle(ctx: &ControllerContext, cx: &RequestCx, row: &Row, is_start: bool) -> Result<(), Status> {
    let served: Vec<Row> = ctx.cache.resources.served();
    let mut wanted = wanted(&served);
    for entry in ctx.cache.require(row)?.all() {
        let object = entry.object();
        let label = object.label(LABEL).unwrap_or_default();
        let known = wanted.remove(object.name());
        let is_managed = label == ALWAYS || (label == ON_START && is_start);
        if !is_managed || object.is_being_deleted() {
            continue;
        }
        match known {
            None => remove(ctx, cx, row, &entry).await?,
            Some((_, spec)) => correct(ctx, cx, row, &entry, &spec).await?,
        }
    }
    for (name, (label, spec)) in wanted {
        if label == ON_START && !is_start {
            continue;
        }
        let body = json!({"apiVersion": row.gvr.api_version(), "kind": row.kind,
            "metadata": {"name": name, "labels": {LABEL: label}}, "spec": spec});
        let target = Target { row, namespace: "", name: "", subresource: None };
        match ctx.writer.create(cx, &target, body, &WriteQuery::default()).await {
            Err(status) if !status.is(Reason::AlreadyExists) => return Err(status),
            _ => {}
        }
    }
    Ok(())
}

async fn remove(ctx: &ControllerContext, cx: &RequestCx, row: &Row, entry: &Entry) -> Result<(), Status> {
    let object = entry.object();
    let target = Target { row, namespace: "", name: object.name(), subresource: None };
    // A user may be taking it over right now.
    let request = DeleteRequest {
        uid: Some(object.uid().to_owned()),
        resource_version: Some(object.meta().resource_version),
        ..DeleteRequest::default()
    };
    match ctx.writer.delete(cx, &target, &request).await {
        Err(status) if !matches!(status.code, 404 | 409) => Err(status),
        _ => Ok(()),
    }
}

async fn correct(
    ctx: &ControllerContext,
    cx: &RequestCx,
    row: &Row,
    entry: &Entry,
    spec: &Value,
) -> Result<(), Status> {
    let object = entry.object();
    if object.to_value().get("spec") == Some(spec) {
        return Ok(());
    }
    let target = Target { row, namespace: "", name: object.name(), subresource: None };
    let transform = |old: Option<&Value>| {
        let mut object = old.cloned().ok_or_else(|| target.not_found())?;
        metadata::of(&mut object)?.remove("resourceVersion");
        object["spec"] = spec.clone();
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    match ctx.writer.update(cx, &target, Part::Main, false, &WriteQuery::default(), &transform).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(()),
    }
}
