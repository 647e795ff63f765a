//! Deployments.
//!
//! Source: `pkg/apis/apps/v1/defaults.go`, `ValidateDeployment`, `printDeployment`.

use crate::core::pod_spec::legacy_defaults;
use crate::core::podtemplates::{
    CONTAINERS, IMAGES, NOT_NEGATIVE, SELECTOR, default_template, immutable_selector, not_negative,
    selector_errors, template_cells, template_errors, template_warnings, workload_name_warning,
};
use crate::json::{number, object, set_default, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of deployments.
#[derive(Debug)]
pub(crate) struct Deployments;

const DEPLOYMENT_COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Ready", "Number of the pod with ready state"),
    Column::new(
        "Up-to-date",
        "Total number of non-terminated pods targeted by this deployment that have the desired template spec.",
    )
    .typed("integer"),
    Column::new(
        "Available",
        "Total number of available pods (ready for at least minReadySeconds) targeted by this deployment.",
    )
    .typed("integer"),
    AGE_COLUMN,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

impl Strategy for Deployments {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, deployment: &mut Value) {
        default_template(deployment);
        let Some(spec) = deployment.get_mut("spec").and_then(Value::as_object_mut) else { return };
        set_default(spec, "replicas", 1);
        set_default(spec, "revisionHistoryLimit", 10);
        set_default(spec, "progressDeadlineSeconds", 600);
        let Some(strategy) = object(spec, "strategy") else { return };
        if strategy.get("type").and_then(Value::as_str) == Some("") {
            strategy.remove("type");
        }
        set_default(strategy, "type", "RollingUpdate");
        if strategy.get("type").and_then(Value::as_str) == Some("RollingUpdate")
            && let Some(rolling) = object(strategy, "rollingUpdate")
        {
            set_default(rolling, "maxUnavailable", "25%");
            set_default(rolling, "maxSurge", "25%");
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        crate::copy_field(new, old, "status");
        legacy_defaults::keep_until_rollout(new, old);

        // Annotations are copied to the ReplicaSets, so the controller must observe them. It writes the revision itself.
        let annotations = |deployment: &Value| {
            let mut all = deployment["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
            all.remove("deployment.kubernetes.io/revision");
            all
        };
        let generation = number(old, &["metadata", "generation"]);
        new["metadata"]["generation"] =
            generation.saturating_add((annotations(new) != annotations(old)).into()).into();
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        crate::keep_only_status(new, old);
        if let Some(metadata) = new.get_mut("metadata") {
            crate::copy_field(metadata, old.get("metadata").unwrap_or(&Value::Null), "labels");
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let mut errors = Vec::new();
        not_negative(spec, &["replicas", "minReadySeconds", "revisionHistoryLimit"], &path, &mut errors);
        selector_errors(spec, "deployment", &path, &mut errors);
        template_errors(spec, &path, &mut errors);
        let (ready, deadline) =
            (number(spec, &["minReadySeconds"]), number(spec, &["progressDeadlineSeconds"]));
        if spec.get("progressDeadlineSeconds").is_some_and(|d| !d.is_null()) {
            let at = path.child("progressDeadlineSeconds");
            if deadline < 0 {
                errors.push(invalid(&at, deadline, NOT_NEGATIVE));
            }
            if deadline <= ready {
                errors.push(invalid(&at, deadline, "must be greater than minReadySeconds"));
            }
        }
        strategy_errors(spec, &path.child("strategy"), &mut errors);
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        immutable_selector(new, old, &mut errors);
        errors
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        workload_name_warning(new, old).into_iter().chain(template_warnings(new, old)).collect()
    }

    fn columns(&self) -> &'static [Column] {
        DEPLOYMENT_COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let (ready, wanted) =
            (number(object, &["status", "readyReplicas"]), number(object, &["spec", "replicas"]));
        let mut cells = vec![
            name_cell(object),
            format!("{ready}/{wanted}").into(),
            number(object, &["status", "updatedReplicas"]).into(),
            number(object, &["status", "availableReplicas"]).into(),
            age_cell(cx, object),
        ];
        cells.extend(template_cells(object));
        cells
    }
}

fn strategy_errors(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let rolling = at(spec, &["strategy", "rollingUpdate"]).filter(|r| !r.is_null());
    match text(spec, &["strategy", "type"]) {
        "Recreate" => {
            if rolling.is_some() {
                let detail = "may not be specified when strategy `type` is 'Recreate'";
                errors.push(forbidden(&path.child("rollingUpdate"), detail));
            }
        }
        "RollingUpdate" => {
            let at = path.child("rollingUpdate");
            let Some(rolling) = rolling else {
                errors.push(required(&at, "this should be defaulted and never be nil"));
                return;
            };
            let mut zero = 0;
            for key in ["maxUnavailable", "maxSurge"] {
                match int_or_percent(rolling.get(key)) {
                    Some(0) => zero += 1,
                    Some(_) => {}
                    None => {
                        let value = rolling.get(key).cloned().unwrap_or_default();
                        let detail = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
                        let detail = if value.is_number() { NOT_NEGATIVE } else { detail };
                        errors.push(invalid(&at.child(key), value, detail));
                    }
                }
                if key == "maxUnavailable" && percent(rolling.get(key)).is_some_and(|p| p > 100) {
                    let value = rolling.get(key).cloned().unwrap_or_default();
                    errors.push(invalid(&at.child(key), value, "must not be greater than 100%"));
                }
            }
            if zero == 2 {
                let value = rolling.get("maxUnavailable").cloned().unwrap_or_default();
                errors.push(invalid(&at.child("maxUnavailable"), value, "may not be 0 when `maxSurge` is 0"));
            }
        }
        other => errors.push(not_supported(&path.child("type"), other, &["Recreate", "RollingUpdate"])),
    }
}

fn percent(value: Option<&Value>) -> Option<u64> {
    value?.as_str()?.strip_suffix('%')?.parse().ok()
}

fn int_or_percent(value: Option<&Value>) -> Option<u64> {
    value.and_then(Value::as_u64).or_else(|| percent(value))
}

#[cfg(test)]
mod tests;
