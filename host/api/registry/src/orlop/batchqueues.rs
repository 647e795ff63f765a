//! `orlop.dev/v1` BatchQueues. The scheduler checks the hierarchy, so that queues can be created in any order.

mod hardware;

use crate::json::{items, number, objects, or_none, set_text, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required, too_many};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Quantity, names, resources};
use orlop_batch::{GPU_TYPE_PREFIX, Span, file_systems};
use serde_json::{Value, json};

const PERIODS: [&str; 5] = ["Day", "Week", "Month", "Quarter", "Year"];
const MAX_BUDGETS: usize = 64;
const MAX_FILE_SYSTEMS: usize = 32;
const MAX_PRIORITY_CLASSES: usize = 64;

/// Validates the name of a queue, which is also the value of a label.
pub(super) fn check_queue_name(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    let reasons = names::dns1123_subdomain(name).into_iter().chain(names::label_value(name));
    errors.extend(reasons.take(1).map(|reason| invalid(path, name, &reason)));
}

/// Rejects names that no pod can request, such as `gpu`, because a limit on them would have no effect.
fn check_resource_name(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    if name.starts_with(GPU_TYPE_PREFIX) {
        return errors.push(invalid(path, name, "only limit and userLimit can name a GPU type"));
    }

    let is_known = matches!(name, "cpu" | "memory" | "ephemeral-storage" | "pods")
        || resources::is_hugepages(name)
        || resources::is_extended(name);
    if !is_known || !names::qualified_name(name).is_empty() {
        errors.push(invalid(path, name, "must be a resource name, such as cpu, memory or nvidia.com/gpu"));
    }
}

fn check_quantities(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for field in ["guaranteed", "limit", "userLimit"] {
        for (resource, amount) in spec[field].as_object().into_iter().flatten() {
            let at = path.child(field).key(resource);
            match resource.strip_prefix(GPU_TYPE_PREFIX).filter(|_| field != "guaranteed") {
                Some(gpu_type) => hardware::check_limited_type(spec, gpu_type, &at, errors),
                None => check_resource_name(resource, &at, errors),
            }

            let limit = Quantity::from_value(&spec["limit"][resource]).filter(|_| field == "guaranteed");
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

/// Validates a duration in a field of the spec, and returns it if it is set and valid.
pub(super) fn check_duration(spec: &Value, field: &str, errors: &mut Vec<Cause>) -> Option<Span> {
    let written = spec[field].as_str()?;
    let span = written.parse::<Span>().ok().filter(|span| span.0 > 0);
    if span.is_none() {
        let reason = "must be a duration above 0 and of up to 50 years, such as 90s, 1h30m or 7d";
        errors.push(invalid(&Path::new("spec").child(field), written, reason));
    }
    span
}

fn check_time_limits(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let default = check_duration(spec, "defaultTimeLimit", errors);
    let max = check_duration(spec, "maxTimeLimit", errors);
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

/// The schema does not type this field, because decoding drops an empty typed list, which overrides the parent's.
fn check_priority_classes(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let path = path.child("priorityClasses");
    let classes = match &spec["priorityClasses"] {
        Value::Null => return,
        Value::Array(classes) => classes,
        other => return errors.push(invalid(&path, other.clone(), "must be a list of PriorityClass names")),
    };
    if classes.len() > MAX_PRIORITY_CLASSES {
        return errors.push(too_many(&path, classes.len(), MAX_PRIORITY_CLASSES));
    }

    for (i, class) in classes.iter().enumerate() {
        if !names::dns1123_subdomain(text(class, &[])).is_empty() {
            errors.push(invalid(&path.index(i), class.clone(), "must be the name of a PriorityClass"));
        }
    }
}

/// The schema does not type this field either: an empty list overrides the parent's.
fn check_file_systems(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let path = path.child("fileSystems");
    let list = match &spec["fileSystems"] {
        Value::Null => return,
        Value::Array(list) => list,
        other => return errors.push(invalid(&path, other.clone(), "must be a list of directories")),
    };
    if list.len() > MAX_FILE_SYSTEMS {
        return errors.push(too_many(&path, list.len(), MAX_FILE_SYSTEMS));
    }

    let directories: Vec<_> = list.iter().map(|it| text(it, &[])).collect();
    for (i, directory) in directories.iter().enumerate() {
        if let Err(error) = file_systems::check(directory, &directories[..i]) {
            errors.push(invalid(&path.index(i), list[i].clone(), &error.to_string()));
        }
    }
}

fn check_user_defaults(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if let Some(image) = spec["defaultImage"].as_str()
        && (image.is_empty() || image.contains(char::is_whitespace))
    {
        let reason = "must be an image reference, such as python:3.13";
        errors.push(invalid(&path.child("defaultImage"), image, reason));
    }

    let homes = text(spec, &["homes", "path"]);
    let is_name = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(char::is_control);
    let relative = homes.trim_end_matches('/').strip_prefix('/');
    if spec["homes"].is_object() && !relative.is_some_and(|relative| relative.split('/').all(is_name)) {
        let reason = "must be an absolute path below / without '.' or '..', such as /home";
        errors.push(invalid(&path.child("homes").child("path"), homes, reason));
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
        check_duration(spec, "startTimeout", &mut errors);
        check_duration(spec, "retention", &mut errors);
        check_duration(spec, "minRunTime", &mut errors);
        hardware::check(spec, &path, &mut errors);
        check_priority_classes(spec, &path, &mut errors);
        check_file_systems(spec, &path, &mut errors);
        check_user_defaults(spec, &path, &mut errors);
        errors
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        let is_changed =
            old.is_some_and(|old| old["spec"]["priorityClasses"] != new["spec"]["priorityClasses"]);
        let has_jobs = ["waiting", "running"].iter().any(|count| number(new, &["status", count]) > 0);
        let warning = "spec.priorityClasses applies to new pods; those in the queue keep their priority";
        Vec::from_iter((is_changed && has_jobs).then(|| warning.to_owned()))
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
                Column::new("Default Image", "The default image, if this queue sets one.").wide(),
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
            or_none(text(object, &["spec", "defaultImage"]).to_owned()).into(),
        ]
    }
}
