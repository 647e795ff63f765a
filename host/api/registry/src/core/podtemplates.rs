//! PodTemplates, and the pod templates in other types.
//!
//! Source: `ValidatePodTemplateSpecForReplicaSet` and related functions.

use super::pod_spec::default_pod_spec;
use super::pod_spec::placement::label_selector;
use super::pod_spec::validation::{SpecOwner, pod_spec};
use super::pod_spec::warnings::{name_warning, warnings};
use crate::json::{items, number, text};
use crate::{Column, Context, GenerationRule, NAME_COLUMN, Strategy, at, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::selector::{Selector, format_label_selector};
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};

/// The strategy of podtemplates.
#[derive(Debug)]
pub(crate) struct PodTemplates;

pub(crate) const NOT_NEGATIVE: &str = "must be greater than or equal to 0";
pub(crate) const CONTAINERS: Column =
    Column::new("Containers", "Names of each container in the template.").wide();
pub(crate) const IMAGES: Column =
    Column::new("Images", "Images referenced by each container in the template.").wide();
pub(crate) const SELECTOR: Column = Column::new("Selector", "Label selector for pods.").wide();

impl Strategy for PodTemplates {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) =
            object.get_mut("template").and_then(|t| t.get_mut("spec")).and_then(Value::as_object_mut)
        {
            default_pod_spec(spec);
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let path = Path::new("template");
        let Some(template) = object.get("template") else { return vec![required(&path, "")] };
        terminating_template_errors(template, &path)
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        if old.is_some_and(|old| old["template"] == new["template"]) {
            return Vec::new();
        }
        warnings(&new["template"], &Path::new("template"))
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Containers", "Names of each container in the template."),
                Column::new("Images", "Images referenced by each container in the template."),
                Column::new("Pod Labels", "The labels for the pod template."),
            ]
        }
    }

    fn cells(&self, _cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let containers = items(object, &["template", "spec", "containers"]);
        let joined =
            |key: &str| Value::from(containers.iter().map(|c| text(c, &[key])).collect::<Vec<_>>().join(","));
        let labels = at(object, &["template", "metadata", "labels"]).cloned().unwrap_or_default();
        let labels = format_label_selector(&json!({ "matchLabels": labels }));
        vec![name_cell(object), joined("name"), joined("image"), labels.into()]
    }
}

/// Warnings about the template of a workload that is new, or whose generation changes.
pub(crate) fn template_warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    if old.is_some_and(|old| old["metadata"]["generation"] == new["metadata"]["generation"]) {
        return Vec::new();
    }
    warnings(&new["spec"]["template"], &Path::new("spec.template"))
}

/// The warning about the name of a new workload, after which its pods are named.
pub(crate) fn workload_name_warning(new: &Value, old: Option<&Value>) -> Option<String> {
    old.is_none().then(|| name_warning(new, "Pod names and hostnames")).flatten()
}

pub(crate) fn default_template(object: &mut Value) {
    let spec = object.get_mut("spec").and_then(|s| s.get_mut("template")).and_then(|t| t.get_mut("spec"));
    if let Some(spec) = spec.and_then(Value::as_object_mut) {
        default_pod_spec(spec);
    }
}

pub(crate) fn not_negative(spec: &Value, keys: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    for key in keys {
        let value = number(spec, &[key]);
        if value < 0 {
            errors.push(invalid(&path.child(key), value, NOT_NEGATIVE));
        }
    }
}

pub(crate) fn selector_errors(spec: &Value, what: &str, path: &Path, errors: &mut Vec<Cause>) {
    let at_selector = path.child("selector");
    let Some(selector) = spec.get("selector").filter(|s| !s.is_null()) else {
        errors.push(required(&at_selector, ""));
        return;
    };
    if selector.as_object().is_some_and(Map::is_empty) {
        let detail = format!("empty selector is invalid for {what}");
        errors.push(invalid(&at_selector, selector.clone(), &detail));
        return;
    }
    let before = errors.len();
    label_selector(selector, &at_selector, errors);
    if errors.len() > before {
        return;
    }
    match Selector::from_label_selector(selector) {
        Ok(parsed) => {
            let labels = at(spec, &["template", "metadata", "labels"]).unwrap_or(&Value::Null);
            if !parsed.matches_value(labels) {
                let at = path.child("template").child("metadata").child("labels");
                errors.push(invalid(&at, labels.clone(), "`selector` does not match template `labels`"));
            }
        }
        Err(error) => errors.push(invalid(&at_selector, selector.clone(), &error.to_string())),
    }
}

pub(crate) fn template_errors(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let at_template = path.child("template");
    let Some(template) = spec.get("template").filter(|t| !t.is_null()) else {
        errors.push(required(&at_template, ""));
        return;
    };
    errors.extend(metadata_errors(template, &at_template));
    let pod = template.get("spec").unwrap_or(&Value::Null);
    let at_spec = at_template.child("spec");
    let claims = items(spec, &["volumeClaimTemplates"]);
    errors.extend(pod_spec(pod, SpecOwner::RestartingTemplate(claims), &at_spec));
    if pod.get("activeDeadlineSeconds").is_some_and(|d| !d.is_null()) {
        let detail = "activeDeadlineSeconds in ReplicaSet is not Supported";
        errors.push(forbidden(&at_spec.child("activeDeadlineSeconds"), detail));
    }
}

/// Validates a template of pods that may terminate.
pub(crate) fn terminating_template_errors(template: &Value, path: &Path) -> Vec<Cause> {
    let mut errors = metadata_errors(template, path);
    let pod = template.get("spec").unwrap_or(&Value::Null);
    errors.extend(pod_spec(pod, SpecOwner::Template, &path.child("spec")));
    errors
}

fn metadata_errors(template: &Value, path: &Path) -> Vec<Cause> {
    let mut errors = Vec::new();
    let path = path.child("metadata");
    if let Some(labels) = at(template, &["metadata", "labels"]).and_then(Value::as_object) {
        names::check_labels(labels, &path.child("labels"), &mut errors);
    }
    if let Some(annotations) = at(template, &["metadata", "annotations"]).and_then(Value::as_object) {
        names::check_annotations(annotations, &path.child("annotations"), &mut errors);
        errors.extend(super::pods::app_armor::errors(template).into_iter().map(|error| {
            let field = error.field.replacen("metadata", path.as_str(), 1);
            Cause { field, ..error }
        }));
    }
    errors
}

pub(crate) fn immutable_selector(new: &Value, old: &Value, errors: &mut Vec<Cause>) {
    let (new, old) = (at(new, &["spec", "selector"]), at(old, &["spec", "selector"]));
    if new != old {
        let value = new.cloned().unwrap_or_default();
        errors.push(invalid(&Path::new("spec").child("selector"), value, "field is immutable"));
    }
}

pub(crate) fn template_cells(object: &Value) -> [Value; 3] {
    let containers = items(object, &["spec", "template", "spec", "containers"]);
    let joined = |key: &str| -> Value {
        containers.iter().map(|c| text(c, &[key])).collect::<Vec<_>>().join(",").into()
    };
    let selector = at(object, &["spec", "selector"]).cloned().unwrap_or_default();
    let is_map = selector.get("matchLabels").is_none() && selector.get("matchExpressions").is_none();
    let selector = if is_map { json!({ "matchLabels": selector }) } else { selector };
    [joined("name"), joined("image"), format_label_selector(&selector).into()]
}
