//! Writes the status and the finalizer of a primary. A conflict is resolved here, without a new decision.

use super::kinds::{Phase, PrimaryKind, Subject};
use super::writer::{Edit, Writer};
use crate::plan::{Condition, ConditionStatus, Failure, Plan};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::list;
use orlop_apimachinery::patch::{merge_diff, merge_patch};
use serde_json::{Value, json};
use std::sync::Arc;

fn set_finalizers<'f>(finalizers: impl Iterator<Item = &'f str>) -> Edit {
    Edit::Merge(json!({ "metadata": { "finalizers": finalizers.collect::<Vec<_>>() } }))
}

fn finalizers(object: &Object) -> impl Iterator<Item = &str> {
    object.meta().finalizers.iter().map(AsRef::as_ref)
}

/// Adds the finalizer if the object needs it.
pub(crate) async fn add_finalizer(
    writer: &mut Writer<'_>,
    kind: &PrimaryKind,
    object: Arc<Object>,
) -> Result<(), Failure> {
    let add = |object: &Object| {
        let all = finalizers(object).chain([kind.declared.finalizer.as_str()]);
        Ok((kind.phase(object) == Phase::NeedsFinalizer).then(|| set_finalizers(all)))
    };
    writer.edit(&kind.shared.gvr, object, add).await.map(drop)
}

pub(super) async fn remove_finalizer(writer: &mut Writer<'_>, subject: &Subject) -> Result<(), Failure> {
    let Some(current) = subject.current() else { return Ok(()) };
    let kind = &subject.kind;
    let remove = |object: &Object| {
        let others = finalizers(object).filter(|name| *name != kind.declared.finalizer);
        Ok((kind.phase(object) == Phase::Finalizing).then(|| set_finalizers(others)))
    };
    writer.edit(&kind.shared.gvr, current, remove).await.map(drop)
}

pub(super) async fn write_status(
    writer: &mut Writer<'_>,
    subject: &Subject,
    plan: &Plan,
) -> Result<(), Failure> {
    let has_status = !plan.status.is_empty() || !plan.conditions.is_empty();
    let Some(current) = subject.current().filter(|_| has_status) else { return Ok(()) };
    let now =
        jiff::Timestamp::from_second((writer.controller.clock)() / 1000).unwrap_or_default().to_string();

    let update = |object: &Object| {
        let old = Some(object.value_at("status")).filter(Value::is_object).unwrap_or_else(|| json!({}));
        let new = merged_status(&old, plan, subject.object.meta().generation, &now);
        Ok((new != old).then(|| Edit::MergeStatus(json!({ "status": merge_diff(&old, &new) }))))
    };
    writer.edit(&subject.kind.shared.gvr, current, update).await.map(drop).map_err(|mut failure| {
        if failure.reason == "NotFound" {
            failure.message =
                "the kind has no status subresource; a CRD needs `subresources.status`".to_owned();
        }
        failure
    })
}

/// Sets the `Ready` condition of a plan that could not be committed to false. Plans without one write nothing.
pub(super) async fn write_not_ready(
    writer: &mut Writer<'_>,
    subject: &Subject,
    plan: &Plan,
) -> Result<(), Failure> {
    let Some(ready) = plan.conditions.iter().find(|condition| condition.kind == "Ready") else {
        return Ok(());
    };
    let not_ready = Condition {
        kind: ready.kind.clone(),
        status: ConditionStatus::False,
        reason: "ReconcileFailed".to_owned(),
        message: "A write failed; see the object's Events".to_owned(),
    };
    write_status(writer, subject, &Plan { conditions: vec![not_ready], ..Plan::default() }).await
}

/// `generation` is the one that the decision saw.
fn merged_status(old: &Value, plan: &Plan, generation: i64, now: &str) -> Value {
    let mut status = old.clone();
    merge_patch(&mut status, &plan.status.clone().into());
    if plan.conditions.is_empty() {
        return status;
    }

    let mut conditions = list(&status["conditions"]).to_vec();
    for condition in &plan.conditions {
        let mut new = json!(condition);
        if generation > 0 {
            new["observedGeneration"] = generation.into();
        }

        let unchanged = list(&old["conditions"])
            .iter()
            .find(|it| it["type"] == new["type"] && it["status"] == new["status"]);
        new["lastTransitionTime"] =
            unchanged.and_then(|it| it["lastTransitionTime"].as_str()).unwrap_or(now).into();

        match conditions.iter_mut().find(|it| it["type"] == condition.kind) {
            Some(existing) => merge_patch(existing, &new),
            None => conditions.push(new),
        }
    }
    status["conditions"] = conditions.into();
    status
}
