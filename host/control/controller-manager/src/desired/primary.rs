//! Writes the status and the finalizer of a primary. A conflict is resolved here, without a new decision.

use super::kinds::{Phase, PrimaryKind, Subject};
use super::retention;
use super::writer::{Edit, ObjectId, Writer};
use crate::apply::failure;
use crate::plan::{Condition, ConditionStatus, Failure, Op, Plan};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::list;
use orlop_apimachinery::patch::{merge_diff, merge_patch};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;

const READY: &str = "Ready";

/// A condition with the fields that the host adds.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StampedCondition<'a> {
    #[serde(flatten)]
    condition: &'a Condition,
    #[serde(skip_serializing_if = "Option::is_none")]
    observed_generation: Option<i64>,
    last_transition_time: &'a str,
}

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

/// Deletes the children that the garbage collector cannot find, and removes the finalizer.
pub(crate) async fn finish_finalizing(writer: &mut Writer<'_>, subject: &Subject) -> Result<(), Failure> {
    let kind = &subject.kind;
    let Some(current) = kind.current(&subject.object) else { return Ok(()) };
    writer.verify_reads().await.map_err(|error| failure(Op::Patch, &kind.shared.gvr.resource, &error))?;
    if !subject.is_orphaning {
        retention::delete_unreferenced(writer, &subject.object, &subject.children).await?;
    }

    let remove = |object: &Object| {
        let others = finalizers(object).filter(|name| *name != kind.declared.finalizer);
        Ok((kind.phase(object) == Phase::Finalizing).then(|| set_finalizers(others)))
    };
    writer.edit(&kind.shared.gvr, current, remove).await.map(drop)
}

/// The status that a decision has set.
#[derive(Clone)]
pub(crate) struct StatusUpdate {
    kind: Arc<PrimaryKind>,
    /// The primary as the decision saw it.
    object: Arc<Object>,
    fields: Map<String, Value>,
    conditions: Vec<Condition>,
    /// The status that `fields` are based on.
    basis: Value,
}

impl StatusUpdate {
    /// Each field of the plan's status replaces the one that the handler saw.
    pub(crate) fn new(subject: &Subject, plan: &Plan, writer: &mut Writer<'_>) -> Self {
        let mut update = Self {
            kind: subject.kind.clone(),
            object: subject.object.clone(),
            fields: plan.status.clone(),
            conditions: plan.conditions.clone(),
            basis: Value::Null,
        };
        if update.fields.is_empty() {
            return update;
        }

        let latest = writer.reads.latest(&ObjectId::of(&subject.kind.shared.gvr, &subject.object));
        update.basis = latest.and_then(Option::as_ref).unwrap_or(&subject.object).value_at("status");

        let seen = subject.object.value_at("status");
        for (name, value) in
            update.fields.iter_mut().filter(|(name, it)| it.is_object() && seen[name].is_object())
        {
            *value = merge_diff(&seen[name], value);
        }
        update
    }

    /// Overrides the condition `Ready`, if the decision has set it.
    pub(crate) fn set_not_ready(&mut self, reason: &str, message: String) {
        if let Some(ready) = self.conditions.iter_mut().find(|condition| condition.kind == READY) {
            ready.status = ConditionStatus::False;
            reason.clone_into(&mut ready.reason);
            ready.message = message;
        }
    }

    /// Keeps `Ready` from reporting a write that has failed. After a conflict, the next decision sets it.
    pub(crate) fn note_failure(&mut self, failure: &Failure) {
        if failure.is_conflict() {
            self.omit_ready();
        } else {
            self.set_failed();
        }
    }

    pub(crate) fn omit_ready(&mut self) {
        self.conditions.retain(|condition| condition.kind != READY);
    }

    /// A handler that skips the generations it has observed must return its children again.
    pub(crate) fn omit_observed_generation(&mut self) {
        self.fields.remove("observedGeneration");
    }

    fn set_failed(&mut self) {
        self.set_not_ready("ReconcileFailed", "A write failed; see the object's Events".to_owned());
    }

    /// Writes only that the primary is not ready.
    pub(crate) async fn write_not_ready(mut self, writer: &mut Writer<'_>) {
        self.fields.clear();
        self.conditions.retain(|condition| condition.kind == READY);
        self.set_failed();

        // The first failure is the one to report, and the key is retried anyway.
        let _ = self.write(writer).await;
    }

    pub(crate) async fn write(&self, writer: &mut Writer<'_>) -> Result<(), Failure> {
        let is_empty = self.fields.is_empty() && self.conditions.is_empty();
        let Some(current) = self.kind.current(&self.object).filter(|_| !is_empty) else { return Ok(()) };
        let controller = writer.controller;
        let now = jiff::Timestamp::from_second((controller.clock)() / 1000).unwrap_or_default().to_string();

        let update = |object: &Object| {
            let old = Some(object.value_at("status")).filter(Value::is_object).unwrap_or_else(|| json!({}));
            let new = self.merged(&old, &now);
            Ok((new != old).then(|| Edit::MergeStatus(json!({ "status": merge_diff(&old, &new) }))))
        };
        let stored = writer.edit(&self.kind.shared.gvr, current, update).await.map_err(|mut failure| {
            if failure.reason == "NotFound" {
                failure.message =
                    "the kind has no status subresource; a CRD needs `subresources.status`".to_owned();
            }
            failure
        })?;

        if let Some(path) = stored.and_then(|stored| self.dropped(&stored.value_at("status"))) {
            writer.dropped_field = Some(format!("status.{path:.300}"));
        }
        Ok(())
    }

    /// Returns the path of a field that the API server has not stored.
    fn dropped(&self, stored: &Value) -> Option<String> {
        let lacks_conditions = !self.conditions.is_empty() && stored["conditions"].is_null();
        let mut fields = self.fields.iter();
        fields
            .find_map(|(name, value)| Some(format!("{name}{}", dropped(value, &stored[name])?)))
            .or_else(|| lacks_conditions.then(|| "conditions".to_owned()))
    }

    fn merged(&self, old: &Value, now: &str) -> Value {
        let mut status = old.clone();
        let mut fields = self.fields.clone();
        remove_conflicts(&mut fields, &self.basis, old);
        merge_patch(&mut status, &fields.into());
        if self.conditions.is_empty() {
            return status;
        }

        let generation = self.object.meta().generation;
        let mut conditions = list(&status["conditions"]).to_vec();
        for condition in &self.conditions {
            let is_unchanged =
                |it: &&Value| it["type"] == condition.kind && it["status"] == json!(condition.status);
            let unchanged = list(&old["conditions"]).iter().find(is_unchanged);
            let new = json!(StampedCondition {
                condition,
                observed_generation: Some(generation).filter(|generation| *generation > 0),
                last_transition_time: unchanged
                    .and_then(|it| it["lastTransitionTime"].as_str())
                    .unwrap_or(now),
            });

            match conditions.iter_mut().find(|it| it["type"] == condition.kind) {
                Some(existing) => merge_patch(existing, &new),
                None => conditions.push(new),
            }
        }
        status["conditions"] = conditions.into();
        status
    }
}

/// Leaves out the fields that another client has changed. That change causes the next run.
fn remove_conflicts(patch: &mut Map<String, Value>, basis: &Value, current: &Value) {
    patch.retain(|name, value| match value {
        Value::Object(fields) if current[name].is_object() => {
            remove_conflicts(fields, &basis[name], &current[name]);
            true
        }
        _ => basis[name] == current[name],
    });
}

/// Returns the rest of the path to a value that `stored` lacks. Built-in types omit zero values, so those do not count.
fn dropped(set: &Value, stored: &Value) -> Option<String> {
    match set {
        Value::Object(fields) => {
            fields.iter().find_map(|(name, value)| Some(format!(".{name}{}", dropped(value, &stored[name])?)))
        }
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(i, item)| Some(format!("[{i}]{}", dropped(item, &stored[i])?))),
        _ if set.is_null() || *set == false || *set == 0 || *set == "" => None,
        _ => stored.is_null().then(String::new),
    }
}
