//! Jobs.
//!
//! Source: `pkg/registry/batch/job`, `pkg/apis/batch/v1/defaults.go`, `printJob`.

use super::job_spec::{INDEXED, given, job_spec};
use super::job_status;
use crate::core::pod_spec::legacy_defaults;
use crate::core::pod_spec::placement::label_selector;
use crate::core::pod_spec::warnings::warnings;
use crate::core::podtemplates::{
    CONTAINERS, IMAGES, default_template, template_cells, workload_name_warning,
};
use crate::json::{number, object, objects, set_default, set_text, text};
use crate::{
    AGE_COLUMN, Column, Context, GarbageCollectionPolicy, GenerationRule, NAME_COLUMN, SelectableField,
    Strategy, age_cell, at, copy_field, human_duration, name_cell, since,
};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};

/// The strategy of jobs.
#[derive(Debug)]
pub(crate) struct Jobs;

const JOB_NAME: &str = "batch.kubernetes.io/job-name";
const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";
/// The labels added to a Job's pods, in order, and whether each holds the Job's uid.
const GENERATED: [(&str, bool); 4] =
    [("controller-uid", true), ("job-name", false), (CONTROLLER_UID, true), (JOB_NAME, false)];
pub(super) const SELECTOR: Column = Column::new(
    "Selector",
    "A label query over pods that should match the pod count. Normally, the system sets this field for you. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors",
)
.wide();
const IMMUTABLE: &str = "field is immutable";

impl Strategy for Jobs {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default_garbage_collection_policy(&self) -> GarbageCollectionPolicy {
        GarbageCollectionPolicy::OrphanDependents
    }

    fn default(&self, job: &mut Value) {
        default_template(job);
        let Some(spec) = job.get_mut("spec").and_then(Value::as_object_mut) else { return };
        default_pod_failure_policy(spec);
        let has = |spec: &Map<String, Value>, key: &str| spec.get(key).is_some_and(|v| !v.is_null());
        if !has(spec, "completions") && !has(spec, "parallelism") {
            set_default(spec, "completions", 1);
        }
        set_default(spec, "parallelism", 1);
        set_default(spec, "backoffLimit", if has(spec, "backoffLimitPerIndex") { i32::MAX } else { 6 });
        set_default(spec, "completionMode", "NonIndexed");
        set_default(spec, "suspend", false);
        let replacement = if has(spec, "podFailurePolicy") { "Failed" } else { "TerminatingOrFailed" };
        set_default(spec, "podReplacementPolicy", replacement);
        set_default(spec, "manualSelector", false);
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, job: &mut Value) {
        job["status"] = json!({});
        if job.pointer("/spec/manualSelector").is_none_or(|manual| manual != true) {
            generate_selector(job);
        }
        take_labels(job);
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
        legacy_defaults::keep_in_template(new, old);
        take_labels(new);
    }

    fn validate(&self, _cx: &Context<'_>, job: &Value) -> Vec<Cause> {
        let spec = job.get("spec").unwrap_or(&Value::Null);
        let mut errors = Vec::new();
        if given(spec, "manualSelector").is_none_or(|manual| manual != true) {
            generated_selector(job, spec, &mut errors);
        }
        spec_and_name(job, spec, &mut errors);
        errors
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let (spec, before) = (&new["spec"], &old["spec"]);
        spec_and_name(new, spec, &mut errors);
        let path = Path::new("spec");
        let mut immutable = |key: &str| {
            if given(spec, key) != given(before, key) {
                errors.push(invalid(&path.child(key), spec[key].clone(), IMMUTABLE));
            }
        };
        let is_indexed = spec["completionMode"] == INDEXED;
        if !is_indexed {
            immutable("completions");
        }
        for key in [
            "selector",
            "completionMode",
            "podFailurePolicy",
            "backoffLimitPerIndex",
            "managedBy",
            "successPolicy",
        ] {
            immutable(key);
        }
        let size = given(spec, "completions");
        if is_indexed
            && size.is_some()
            && size != given(before, "completions")
            && size != given(spec, "parallelism")
        {
            let detail = "can only be modified in tandem with spec.parallelism";
            errors.push(invalid(&path.child("completions"), spec["completions"].clone(), detail));
        }
        template_update(spec, old, &mut errors);
        errors
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        job_status::errors(new, old)
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        let spec = |job: &'_ Value| job.get("spec").cloned().unwrap_or_default();
        let mut found = Vec::from_iter(workload_name_warning(new, old));
        found.extend(spec_warnings(&spec(new), old.map(spec).as_ref(), "spec"));
        found
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        const { &[SelectableField::new("status.successful", &[&["status", "succeeded"]]).or("0")] }
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Status", "Status of the job."),
                Column::new(
                    "Completions",
                    "The number of pods which reached phase Succeeded. The value increases monotonically for a given spec. However, it may decrease in reaction to scale down of elastic indexed jobs.",
                ),
                Column::new("Duration", "Time required to complete the job."),
                AGE_COLUMN,
                CONTAINERS,
                IMAGES,
                SELECTOR,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, job: &Value) -> Vec<Value> {
        let succeeded = number(job, &["status", "succeeded"]);
        let parallelism = number(job, &["spec", "parallelism"]);
        let completions = match at(job, &["spec", "completions"]).and_then(Value::as_i64) {
            Some(completions) => format!("{succeeded}/{completions}"),
            None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
            None => format!("{succeeded}/1"),
        };
        let mut cells = vec![
            name_cell(job),
            shown_status(job).into(),
            completions.into(),
            duration(cx, job).into(),
            age_cell(cx, job),
        ];
        cells.extend(template_cells(job));
        cells
    }
}

fn shown_status(job: &Value) -> &'static str {
    let first = |conditions: &[&'static str]| conditions.iter().copied().find(|c| job_status::is(job, c));
    if let Some(end) = first(&["Complete", "Failed"]) {
        return end;
    }
    if at(job, &["metadata", "deletionTimestamp"]).is_some() {
        return "Terminating";
    }
    first(&["Suspended", "FailureTarget", "SuccessCriteriaMet"]).unwrap_or("Running")
}

fn duration(cx: &Context<'_>, job: &Value) -> String {
    let time = |key: &str| text(job, &["status", key]).parse::<jiff::Timestamp>().ok();
    match (time("startTime"), time("completionTime")) {
        (None, _) => String::new(),
        (Some(_), None) => since(cx, at(job, &["status", "startTime"])),
        (Some(start), Some(end)) => human_duration(end.as_second() - start.as_second()),
    }
}

/// Defaults a pod failure policy, including one in a CronJob.
pub(super) fn default_pod_failure_policy(spec: &mut Map<String, Value>) {
    let Some(policy) = spec.get_mut("podFailurePolicy").and_then(Value::as_object_mut) else { return };
    for rule in objects(policy, "rules") {
        for pattern in objects(rule, "onPodConditions") {
            set_text(pattern, "status", "True");
        }
    }
}

/// Generates unique pod labels and a selector for them. Values that the user set are kept, so that validation can
/// reject them.
fn generate_selector(job: &mut Value) {
    let (name, uid) = (at(job, &["metadata", "name"]).cloned(), at(job, &["metadata", "uid"]).cloned());
    let (name, uid) = (name.unwrap_or_default(), uid.unwrap_or_default());
    let Some(spec) = job.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if let Some(labels) = object(spec, "template")
        .and_then(|template| object(template, "metadata"))
        .and_then(|metadata| object(metadata, "labels"))
    {
        for (key, is_uid) in GENERATED {
            set_default(labels, key, if is_uid { uid.clone() } else { name.clone() });
        }
    }
    if let Some(labels) = object(spec, "selector").and_then(|selector| object(selector, "matchLabels")) {
        set_default(labels, CONTROLLER_UID, uid);
    }
}

/// Gives a Job without labels the labels of its pod template.
fn take_labels(job: &mut Value) {
    let labels = at(job, &["spec", "template", "metadata", "labels"]).cloned();
    let Some(Value::Object(labels)) = labels else { return };
    if let Some(metadata) = job.get_mut("metadata").and_then(Value::as_object_mut)
        && metadata.get("labels").and_then(Value::as_object).is_none_or(Map::is_empty)
    {
        metadata.insert("labels".into(), Value::Object(labels));
    }
}

fn generated_selector(job: &Value, spec: &Value, errors: &mut Vec<Cause>) {
    let Some(selector) = given(spec, "selector") else { return };
    let (name, uid) = (text(job, &["metadata", "name"]), text(job, &["metadata", "uid"]));
    let labels = at(spec, &["template", "metadata", "labels"]).cloned().unwrap_or_default();
    let path = Path::new("spec").child("template").child("metadata").child("labels");
    let mut expected = Map::new();
    for (key, is_uid) in GENERATED {
        let value = if is_uid { uid } else { name };
        expected.insert(key.to_owned(), value.into());
        let detail = format!("must be '{value}'");
        match labels.get(key) {
            None => errors.push(required(&path.key(key), &detail)),
            Some(found) if found != value => {
                errors.push(invalid(&path.key(key), labels.clone(), &detail));
            }
            Some(_) => {}
        }
    }
    let matches = |s: &Selector| s.matches_value(&Value::Object(expected.clone()));
    if Selector::from_label_selector(selector).is_ok_and(|selector| !matches(&selector)) {
        let at = Path::new("spec").child("selector");
        errors.push(invalid(&at, selector.clone(), "`selector` not auto-generated"));
    }
}

fn spec_and_name(job: &Value, spec: &Value, errors: &mut Vec<Cause>) {
    let path = Path::new("spec");
    errors.extend(job_spec(spec, &path));
    let selector = given(spec, "selector");
    match selector {
        Some(selector) => label_selector(selector, &path.child("selector"), errors),
        None => errors.push(required(&path.child("selector"), "")),
    }
    let labels = at(spec, &["template", "metadata", "labels"]).unwrap_or(&Value::Null);
    let parsed = Selector::from_label_selector(selector.unwrap_or(&Value::Null));
    if parsed.is_ok_and(|selector| !selector.matches_value(labels)) {
        let at = path.child("template").child("metadata").child("labels");
        errors.push(invalid(&at, labels.clone(), "`selector` does not match template `labels`"));
    }
    let completions = number(spec, &["completions"]);
    if text(spec, &["completionMode"]) == INDEXED && completions > 0 {
        let name = text(job, &["metadata", "name"]);
        let last = format!("{name}-{}", completions - 1);
        if !names::dns1123_label(&last).is_empty() {
            let detail = format!("will not able to create pod with invalid DNS label: {last}");
            errors.push(invalid(&Path::new("metadata").child("name"), name, &detail));
        }
    }
}

/// Validates a template update. Only placement and resources may change, and only while no pod is running.
fn template_update(spec: &Value, old: &Value, errors: &mut Vec<Cause>) {
    let mut allowed = at(old, &["spec", "template"]).cloned().unwrap_or_default();
    let template = spec.get("template").unwrap_or(&Value::Null);
    let path = Path::new("spec").child("template");
    let is_idle = at(old, &["spec", "suspend"]).is_some_and(|s| s == true)
        && (at(old, &["status", "startTime"]).is_none() || job_status::is(old, "Suspended"))
        && number(old, &["status", "active"]) == 0;
    if !is_idle {
        if template != &allowed {
            errors.push(invalid(&path, template.clone(), IMMUTABLE));
        }
        return;
    }
    let (new, Some(allowed)) = (&template["spec"], allowed.get_mut("spec")) else { return };
    for key in ["nodeSelector", "tolerations", "schedulingGates"] {
        copy_field(allowed, new, key);
    }
    let mut affinity = allowed.get("affinity").cloned().unwrap_or_else(|| json!({}));
    copy_field(&mut affinity, new.get("affinity").unwrap_or(&Value::Null), "nodeAffinity");
    let is_empty = affinity.as_object().is_some_and(Map::is_empty);
    if let Some(allowed) = allowed.as_object_mut() {
        if is_empty && new.get("affinity").is_none() {
            allowed.remove("affinity");
        } else {
            allowed.insert("affinity".into(), affinity);
        }
        for list in ["containers", "initContainers"] {
            let wanted = new.get(list).and_then(Value::as_array);
            let had = allowed.get_mut(list).and_then(Value::as_array_mut);
            let (Some(wanted), Some(had)) = (wanted, had) else { continue };
            for (new, old) in
                wanted.iter().zip(had.iter_mut()).filter(|(new, old)| new["name"] == old["name"])
            {
                copy_field(old, new, "resources");
            }
        }
    }
    if new != &*allowed {
        errors.push(invalid(&path.child("spec"), new.clone(), IMMUTABLE));
    }
}

/// Returns warnings about the Job spec at `path`, if it is new or changed.
pub(super) fn spec_warnings(spec: &Value, old: Option<&Value>, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    if old == Some(spec) {
        return found;
    }
    let is_large = number(spec, &["completions"]) > 100_000 && number(spec, &["parallelism"]) > 10_000;
    if text(spec, &["completionMode"]) == INDEXED && is_large {
        found.push(format!(
            "{path}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
        ));
    }
    found.extend(warnings(&spec["template"], &Path::new(path).child("template")));
    found
}

#[cfg(test)]
mod tests;
