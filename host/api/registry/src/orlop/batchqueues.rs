//! `orlop.dev/v1` BatchQueues. The scheduler checks the hierarchy, so that queues can be created in any order.

use crate::json::{items, number, objects, or_none, set_text, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required, too_many};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Quantity, names, resources};
use orlop_batch::Span;
use serde_json::{Value, json};

const PERIODS: [&str; 5] = ["Day", "Week", "Month", "Quarter", "Year"];
const MAX_BUDGETS: usize = 64;

/// Validates the name of a queue, which is also the value of a label.
pub(super) fn check_queue_name(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    let reasons = names::dns1123_subdomain(name).into_iter().chain(names::label_value(name));
    errors.extend(reasons.take(1).map(|reason| invalid(path, name, &reason)));
}

/// Rejects names that no pod can request, such as `gpu`, because a limit on them would have no effect.
fn check_resource_name(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    let is_known = matches!(name, "cpu" | "memory" | "ephemeral-storage" | "pods")
        || resources::is_hugepages(name)
        || resources::is_extended(name);
    if !is_known || !names::qualified_name(name).is_empty() {
        errors.push(invalid(path, name, "must be a resource name, such as cpu, memory or nvidia.com/gpu"));
    }
}

fn check_quantities(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for field in ["guaranteed", "limit"] {
        for (resource, amount) in spec[field].as_object().into_iter().flatten() {
            let at = path.child(field).key(resource);
            check_resource_name(resource, &at, errors);
            let limit = Quantity::from_value(&spec["limit"][resource]);
            match (Quantity::from_value(amount).filter(|amount| amount.signum() >= 0), limit) {
                (None, _) => errors.push(invalid(&at, amount.clone(), "must be greater than or equal to 0")),
                (Some(parsed), Some(limit)) if parsed > limit => {
                    errors.push(invalid(
                        &at,
                        amount.clone(),
                        &format!("must not exceed the limit of {limit}"),
                    ));
                }
                _ => {}
            }
        }
    }
}

fn check_time_limits(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let [default, max] = ["defaultTimeLimit", "maxTimeLimit"].map(|field| {
        let written = spec[field].as_str()?;
        let span = written.parse::<Span>().ok().filter(|span| span.0 > 0);
        if span.is_none() {
            let reason = "must be a duration above 0 and of up to 50 years, such as 90s, 1h30m or 7d";
            errors.push(invalid(&path.child(field), written, reason));
        }
        span
    });
    if default.zip(max).is_some_and(|(default, max)| default > max) {
        let written = text(spec, &["defaultTimeLimit"]);
        errors.push(invalid(&path.child("defaultTimeLimit"), written, "must not exceed maxTimeLimit"));
    }
}

fn check_budgets(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let budgets = items(spec, &["budgets"]);
    if budgets.len() > MAX_BUDGETS {
        return errors.push(too_many(&path.child("budgets"), budgets.len(), MAX_BUDGETS));
    }
    if !budgets.is_empty() && spec["defaultTimeLimit"].is_null() && spec["maxTimeLimit"].is_null() {
        let reason = "a queue with budgets must set defaultTimeLimit or maxTimeLimit, so that the cost of a job is known before it starts";
        errors.push(required(&path.child("defaultTimeLimit"), reason));
    }
    let mut seen = Vec::new();
    for (i, budget) in budgets.iter().enumerate() {
        let at = path.child("budgets").index(i);
        let (resource, period) = (text(budget, &["resource"]), text(budget, &["period"]));
        check_resource_name(resource, &at.child("resource"), errors);
        match budget["hours"].as_f64() {
            None => errors.push(required(&at.child("hours"), "")),
            Some(hours) if hours < 0.0 => {
                errors.push(invalid(&at.child("hours"), hours, "must be greater than or equal to 0"));
            }
            Some(_) => {}
        }
        if !PERIODS.contains(&period) {
            errors.push(not_supported(&at.child("period"), period, &PERIODS));
        }
        let key = (resource, period, budget["perUser"] == true);
        if seen.contains(&key) {
            errors.push(duplicate(&at, format!("{resource} per {period}")));
        }
        seen.push(key);
    }
}

#[derive(Debug)]
pub(crate) struct BatchQueues;

impl Strategy for BatchQueues {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            objects(spec, "budgets").for_each(|budget| set_text(budget, "period", "Month"));
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let (spec, path, mut errors) = (&object["spec"], Path::new("spec"), Vec::new());
        let name = text(object, &["metadata", "name"]);
        if name.len() > names::LABEL_MAX {
            check_queue_name(name, &Path::new("metadata").child("name"), &mut errors);
        }
        let parent = text(spec, &["parent"]);
        if !parent.is_empty() {
            check_queue_name(parent, &path.child("parent"), &mut errors);
        }
        for (i, namespace) in items(spec, &["namespaces"]).iter().enumerate() {
            if namespace != "*" && !names::dns1123_label(text(namespace, &[])).is_empty() {
                let reason = "must be the name of a namespace, or \"*\" for all namespaces";
                errors.push(invalid(&path.child("namespaces").index(i), namespace.clone(), reason));
            }
        }
        if let Some(weight) = spec["weight"].as_i64().filter(|weight| *weight < 1) {
            errors.push(invalid(&path.child("weight"), weight, "must be greater than or equal to 1"));
        }
        check_quantities(spec, &path, &mut errors);
        check_time_limits(spec, &path, &mut errors);
        check_budgets(spec, &path, &mut errors);
        errors
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        super::check_readable::<orlop_batch::QueueStatus>(new, "status")
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Parent", "The parent queue."),
                Column::new("Ready", "Whether the queue can be used, or why it cannot."),
                Column::new("Waiting", "The number of groups that wait.").typed("integer"),
                Column::new("Running", "The number of groups that run.").typed("integer"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let ready = items(object, &["status", "conditions"]).iter().find(|it| it["type"] == "Ready");
        let ready = match ready.map(|it| (text(it, &["status"]), text(it, &["reason"]))) {
            None => "Unknown".to_owned(),
            Some(("True", _)) if object["spec"]["paused"] == true => "True (paused)".to_owned(),
            Some((status @ "True", _) | (status, "")) => status.to_owned(),
            Some((status, reason)) => format!("{status} ({reason})"),
        };
        vec![
            name_cell(object),
            or_none(text(object, &["spec", "parent"]).to_owned()).into(),
            ready.into(),
            number(object, &["status", "waiting"]).into(),
            number(object, &["status", "running"]).into(),
            age_cell(cx, object),
        ]
    }
}
