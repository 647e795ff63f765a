//! The CRD controller: maintains the conditions of CRDs and deletes the custom resources of a deleted CRD.

use crate::controller::ControllerContext;
use crate::delete::DeleteRequest;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::{RequestCx, rfc3339};
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::json::path::text;
use orlop_apimachinery::{Selector, Status, UserInfo};
use orlop_cacher::cache::{Filter, Scope};
use orlop_cacher::selectors::FieldFilter;
use orlop_registry::apiextensions::{FINALIZER, GROUP, RESOURCE, has_condition};
use orlop_registry::{Row, at, built_in, find, set_condition};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// How soon to recheck a CRD that is waiting for custom resources with finalizers.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long the deletion of custom resources may take before the CRD's status reports a timeout.
const TIMEOUT: jiff::SignedDuration = jiff::SignedDuration::from_secs(60);

/// Reconciles CRDs until the server is cancelled.
pub async fn run(ctx: ControllerContext) {
    let Some(row) = find(GROUP, "v1", RESOURCE) else { return };
    let Ok(cacher) = ctx.cache.require(row) else { return };
    let user = Arc::new(UserInfo::master("system:apiserver"));
    loop {
        let everything =
            Filter { scope: Scope::All, labels: Selector::everything(), fields: FieldFilter::default() };
        let (_, mut subscription) = cacher.watch_now(everything);
        // Revisions of CRDs whose names are accepted. Other CRDs do not affect them, and they are large to parse.
        let mut settled = HashSet::new();
        loop {
            let mut waiting = false;
            let before = std::mem::take(&mut settled);
            for entry in cacher.all() {
                let revision = entry.object().meta().resource_version;
                if before.contains(&revision) {
                    settled.insert(revision);
                    continue;
                }
                let cx = RequestCx::new(user.clone(), "apiextensions");
                let definition = entry.object().to_value();
                match reconcile(&ctx, &cx, row, &definition).await {
                    Ok(true) if has_condition(&definition, "NamesAccepted") => {
                        settled.insert(revision);
                    }
                    Ok(done) => waiting |= !done,
                    Err(error) => {
                        waiting = true;
                        tracing::debug!(name = entry.object().name(), error = error.message, "definition");
                    }
                }
            }
            let pause = if waiting { RETRY_INTERVAL } else { Duration::from_secs(300) };
            tokio::select! {
                () = ctx.cancel.cancelled() => return,
                change = subscription.changes.recv() => if change.is_none() { break },
                () = tokio::time::sleep(pause) => {}
            }
            while subscription.changes.try_recv().is_ok() {}
        }
    }
}

/// Returns `false` if the CRD must be checked again later.
async fn reconcile(
    ctx: &ControllerContext,
    cx: &RequestCx,
    row: &Row,
    definition: &Value,
) -> Result<bool, Status> {
    let name = metadata::text(definition, "name");
    let target = Target { row, namespace: "", name, subresource: row.subresource("status") };
    if !metadata::text(definition, "deletionTimestamp").is_empty() {
        if !metadata::finalizers(definition).iter().any(|f| f == FINALIZER) {
            return Ok(true);
        }
        return cleanup(ctx, cx, row, definition).await;
    }
    let names = definition.pointer("/spec/names").cloned().unwrap_or_default();
    let conflict = conflict(ctx, row, definition)?;
    let accepted = conflict.is_none();
    let settled = has_condition(definition, "NamesAccepted") == accepted
        && condition_is_known(definition, "NamesAccepted")
        && (!accepted || at(definition, &["status", "acceptedNames"]) == Some(&names))
        && (!accepted || has_condition(definition, "Established"));
    if settled {
        return Ok(true);
    }
    let now = cx.timestamp();
    let transform = |old: Option<&Value>| {
        let mut object = old.ok_or_else(|| target.not_found())?.clone();
        metadata::of(&mut object)?.remove("resourceVersion");
        let (status, reason, message) = match &conflict {
            None => ("True", "NoConflicts", "no conflicts found".to_owned()),
            Some((reason, message)) => ("False", *reason, message.clone()),
        };
        set_condition(
            &mut object,
            json!({"type": "NamesAccepted", "status": status, "reason": reason, "message": message,
                "lastTransitionTime": now}),
        );
        let established = accepted || has_condition(&object, "Established");
        let (status, reason, message) = if established {
            ("True", "InitialNamesAccepted", "the initial names have been accepted")
        } else {
            ("False", "NotAccepted", "not all names are accepted")
        };
        if has_condition(&object, "Established") != established || !condition_is_known(&object, "Established")
        {
            set_condition(
                &mut object,
                json!({"type": "Established", "status": status, "reason": reason, "message": message,
                    "lastTransitionTime": now}),
            );
        }
        if accepted && let Some(status) = object.get_mut("status").and_then(Value::as_object_mut) {
            status.insert("acceptedNames".to_owned(), names.clone());
        }
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    ctx.writer.update(cx, &target, Part::Status, false, &write(), &transform).await?;
    Ok(conflict.is_none())
}

fn write() -> WriteQuery {
    WriteQuery {
        dry_run: false,
        field_manager: String::new(),
        field_validation: orlop_admission::query::FieldValidation::Ignore,
        force: None,
        patch_bytes: 0,
    }
}

fn condition_is_known(definition: &Value, kind: &str) -> bool {
    let list = at(definition, &["status", "conditions"]).and_then(Value::as_array);
    list.into_iter().flatten().any(|c| c.get("type").is_some_and(|t| t == kind))
}

/// Returns the reason and message if another type in the group already uses one of the names.
fn conflict(
    ctx: &ControllerContext,
    row: &Row,
    definition: &Value,
) -> Result<Option<(&'static str, String)>, Status> {
    let group = text(definition, &["spec", "group"]);
    let mut words = Vec::new();
    let mut kinds = Vec::new();
    for other in built_in().filter(|r| r.gvr.group == group) {
        words.extend([other.gvr.resource.to_string(), other.singular.to_string()]);
        words.extend(other.short_names.iter().map(ToString::to_string));
        kinds.extend([other.kind.to_string(), other.list_kind()]);
    }
    for entry in ctx.cache.require(row)?.all() {
        // A CRD's name consists of its plural and its group.
        let name = entry.object().name();
        if name == metadata::text(definition, "name")
            || name.split_once('.').is_none_or(|(_, of)| of != group)
        {
            continue;
        }
        let accepted = entry.object().written("status.acceptedNames");
        if let Some(names) = &accepted.and_then(|names| serde_json::from_slice::<Value>(&names).ok()) {
            words.extend([text(names, &["plural"]).to_owned(), text(names, &["singular"]).to_owned()]);
            words.extend(strings(names.get("shortNames")));
            kinds.extend([text(names, &["kind"]).to_owned(), text(names, &["listKind"]).to_owned()]);
        }
    }
    let Some(names) = at(definition, &["spec", "names"]) else { return Ok(None) };
    for (key, reason, taken) in [
        ("plural", "PluralConflict", &words),
        ("singular", "SingularConflict", &words),
        ("kind", "KindConflict", &kinds),
        ("listKind", "ListKindConflict", &kinds),
    ] {
        let name = text(names, &[key]);
        if !name.is_empty() && taken.iter().any(|t| t == name) {
            return Ok(Some((reason, format!("\"{name}\" is already in use"))));
        }
    }
    let short = strings(names.get("shortNames")).into_iter().find(|s| words.contains(s));
    Ok(short.map(|s| ("ShortNamesConflict", format!("\"{s}\" is already in use"))))
}

fn strings(list: Option<&Value>) -> Vec<String> {
    let items = list.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Deletes the custom resources, after which the CRD can be removed.
async fn cleanup(
    ctx: &ControllerContext,
    cx: &RequestCx,
    row: &Row,
    definition: &Value,
) -> Result<bool, Status> {
    let name = metadata::text(definition, "name");
    if let Some(instances) = &ctx.cache.resources.stored(name) {
        let Some(cacher) = ctx.cache.cacher(instances) else { return Ok(false) };
        let reason = terminating(definition).map_or("", |c| text(c, &["reason"]));
        if matches!(reason, "" | "InstanceDeletionPending") {
            set_terminating(
                ctx,
                cx,
                row,
                definition,
                "InstanceDeletionInProgress",
                "CustomResource deletion is in progress",
            )
            .await?;
        }
        for entry in cacher.all() {
            let object = entry.object();
            if object.is_being_deleted() {
                continue;
            }
            let target = Target {
                row: instances,
                namespace: object.namespace(),
                name: object.name(),
                subresource: None,
            };
            match ctx.writer.delete(&cx.without_webhooks(), &target, &DeleteRequest::default()).await {
                Ok(_) => {}
                Err(status) if status.code == 404 => {}
                Err(status) => {
                    let why = format!("could not issue all deletes: {}", status.message);
                    set_terminating(ctx, cx, row, definition, "InstanceDeletionFailed", &why).await?;
                    return Err(status);
                }
            }
        }
        ctx.cache.wait_current().await.map_err(|e| orlop_cacher::status::from_store(&e))?;
        cacher.ensure_readable(&orlop_cacher::cache::Scope::All)?;
        if !cacher.is_empty() {
            let is_late =
                waits_since(definition).is_some_and(|since| cx.now.duration_since(since) >= TIMEOUT);
            if is_late && reason != "InstanceDeletionCheck" {
                let why =
                    "could not confirm zero CustomResources remaining: timed out waiting for the condition";
                set_terminating(ctx, cx, row, definition, "InstanceDeletionCheck", why).await?;
            }
            return Ok(false);
        }
    }
    let target = Target { row, namespace: "", name, subresource: None };
    let transform = |old: Option<&Value>| {
        let mut object = old.ok_or_else(|| target.not_found())?.clone();
        let left: Vec<String> =
            metadata::finalizers(&object).into_iter().filter(|f| f != FINALIZER).collect();
        set_condition(
            &mut object,
            json!({"type": "Terminating", "status": "False", "reason": "InstanceDeletionCompleted",
                "message": "removed all instances", "lastTransitionTime": rfc3339(cx.now)}),
        );
        let meta = metadata::of(&mut object)?;
        meta.remove("resourceVersion");
        meta.insert("finalizers".to_owned(), left.into());
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    match ctx.writer.update(cx, &target, Part::Field, false, &write(), &transform).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(true),
    }
}

/// Returns the condition that reports the progress of the deletion.
fn terminating(definition: &Value) -> Option<&Value> {
    let list = at(definition, &["status", "conditions"]).and_then(Value::as_array)?;
    list.iter().find(|c| text(c, &["type"]) == "Terminating")
}

/// Returns when a CRD started waiting for its custom resources.
fn waits_since(definition: &Value) -> Option<jiff::Timestamp> {
    text(terminating(definition)?, &["lastTransitionTime"]).parse().ok()
}

/// Reports in the status why a deleted CRD still exists.
async fn set_terminating(
    ctx: &ControllerContext,
    cx: &RequestCx,
    row: &Row,
    definition: &Value,
    reason: &str,
    message: &str,
) -> Result<(), Status> {
    let name = metadata::text(definition, "name");
    let target = Target { row, namespace: "", name, subresource: row.subresource("status") };
    let since = waits_since(definition).unwrap_or(cx.now);
    let transform = |old: Option<&Value>| {
        let mut object = old.ok_or_else(|| target.not_found())?.clone();
        metadata::of(&mut object)?.remove("resourceVersion");
        set_condition(
            &mut object,
            json!({"type": "Terminating", "status": "True", "reason": reason, "message": message,
                "lastTransitionTime": rfc3339(since)}),
        );
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    match ctx.writer.update(cx, &target, Part::Status, false, &write(), &transform).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(()),
    }
}
