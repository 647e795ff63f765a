//! Maintains the default FlowSchemas and priority levels, reports FlowSchemas whose level is missing, and adjusts seat
//! borrowing.

use super::GROUP;
use crate::fairness::Fairness;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::{Reason, Status, UserInfo};
use orlop_registry::flowcontrol::{flow_schemas, priority_levels};
use orlop_registry::{Row, at, find, set_condition};
use orlop_rest::controller::ControllerContext;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

const FOLLOWS: &str = "apf.kubernetes.io/autoupdate-spec";
/// How often seat borrowing is recalculated. This matches upstream.
const BORROWING_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the server is cancelled.
pub(crate) async fn run(ctx: ControllerContext, fairness: Arc<Fairness>) {
    let rows = (find(GROUP, "v1", "prioritylevelconfigurations"), find(GROUP, "v1", "flowschemas"));
    let (Some(levels), Some(schemas)) = rows else { return };
    let user = Arc::new(UserInfo::master("system:apiserver"));
    let mut ticks = interval(BORROWING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let Some((mut level, mut schema)) = ctx.cache.changes(levels).zip(ctx.cache.changes(schemas)) else {
            return;
        };
        loop {
            let cx = RequestCx::new(user.clone(), "api-priority-and-fairness-config-producer-v1");
            let failed = settle(&ctx, &cx, levels, schemas).await;
            if let Err(error) = &failed {
                tracing::debug!(error = error.message, "failed to reconcile FlowSchemas and priority levels");
            }
            let mut is_open = true;
            while is_open {
                tokio::select! {
                    () = ctx.cancel.cancelled() => return,
                    _ = ticks.tick() => {
                        fairness.share();
                        if failed.is_err() { break }
                    }
                    change = level.changes.recv() => { is_open = change.is_some(); break }
                    change = schema.changes.recv() => { is_open = change.is_some(); break }
                }
            }
            if !is_open {
                break;
            }
            while level.changes.try_recv().is_ok() || schema.changes.try_recv().is_ok() {}
        }
    }
}

async fn settle(ctx: &ControllerContext, cx: &RequestCx, levels: &Row, schemas: &Row) -> Result<(), Status> {
    for (row, wanted) in [(levels, priority_levels()), (schemas, flow_schemas())] {
        for object in wanted {
            keep(ctx, cx, row, object).await?;
        }
    }
    let levels = ctx.cache.require(levels)?;
    for entry in ctx.cache.require(schemas)?.all() {
        let schema = entry.object().to_value();
        let level = at(&schema, &["spec", "priorityLevelConfiguration", "name"]).and_then(Value::as_str);
        let level = level.unwrap_or_default();
        set_dangling_condition(ctx, cx, schemas, &schema, level, levels.get(level).is_some()).await?;
    }
    Ok(())
}

/// Creates an object if it is missing, and corrects it if it is updated automatically.
async fn keep(ctx: &ControllerContext, cx: &RequestCx, row: &Row, wanted: Value) -> Result<(), Status> {
    let name = metadata::text(&wanted, "name").to_owned();
    let query = WriteQuery::default();
    let target = Target { row, namespace: "", name: &name, subresource: None };
    let Some(known) = ctx.cache.require(row)?.get(&name) else {
        return match ctx.writer.create(cx, &Target { name: "", ..target }, wanted, &query).await {
            Err(status) if !status.is(Reason::AlreadyExists) => Err(status),
            _ => Ok(()),
        };
    };
    let known = known.object().to_value();
    let follows = at(&known, &["metadata", "annotations", FOLLOWS]).is_some_and(|follows| follows == "true");
    if !follows || known.get("spec") == wanted.get("spec") {
        return Ok(());
    }
    let transform = |old: Option<&Value>| {
        let mut object = old.cloned().ok_or_else(|| target.not_found())?;
        metadata::of(&mut object)?.remove("resourceVersion");
        object["spec"] = wanted["spec"].clone();
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    ctx.writer.update(cx, &target, Part::Main, false, &query, &transform).await.map(drop)
}

/// Reports in the status of a FlowSchema whether its level exists.
async fn set_dangling_condition(
    ctx: &ControllerContext,
    cx: &RequestCx,
    row: &Row,
    schema: &Value,
    level: &str,
    is_there: bool,
) -> Result<(), Status> {
    let (status, reason, end) = match is_there {
        true => ("False", "Found", "and it exists"),
        false => ("True", "NotFound", "but there is no such object"),
    };
    let message =
        format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {end}");
    let conditions = at(schema, &["status", "conditions"]).and_then(Value::as_array);
    let mut conditions = conditions.into_iter().flatten();
    if conditions
        .any(|c| c["type"] == "Dangling" && c["status"] == status && c["message"] == message.as_str())
    {
        return Ok(());
    }
    let name = metadata::text(schema, "name");
    let target = Target { row, namespace: "", name, subresource: row.subresource("status") };
    let condition = json!({"type": "Dangling", "status": status, "reason": reason, "message": message,
        "lastTransitionTime": cx.timestamp()});
    let transform = |old: Option<&Value>| {
        let mut object = old.cloned().ok_or_else(|| target.not_found())?;
        metadata::of(&mut object)?.remove("resourceVersion");
        set_condition(&mut object, condition.clone());
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    match ctx.writer.update(cx, &target, Part::Status, false, &WriteQuery::default(), &transform).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(()),
    }
}
