//! DaemonSets.
//!
//! Source: `pkg/registry/apps/daemonset`, `ValidateDaemonSet`.

use crate::core::pod_spec::legacy_defaults;
use crate::core::podtemplates::{
    CONTAINERS, IMAGES, SELECTOR, default_template, immutable_selector, not_negative, selector_errors,
    template_cells, template_errors, template_warnings,
};
use crate::json::{number, object, or_none, set_default, set_text, text};
use crate::policy::poddisruptionbudgets::int_or_percent;
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, copy_field, name_cell,
};
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of daemonsets.
#[derive(Debug)]
pub(crate) struct DaemonSets;

const STRATEGIES: [&str; 2] = ["OnDelete", "RollingUpdate"];
/// The annotation for the template generation, which only the first API version had as a field.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
const COUNTS: [&str; 5] = [
    "desiredNumberScheduled",
    "currentNumberScheduled",
    "numberReady",
    "updatedNumberScheduled",
    "numberAvailable",
];

const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Desired", "The total number of nodes that should be running the daemon pod.").typed("integer"),
    Column::new("Current", "The number of nodes that are running at least 1 daemon pod and are supposed to run the daemon pod.").typed("integer"),
    Column::new("Ready", "The number of nodes that should be running the daemon pod and have one or more of the daemon pod running with a Ready Condition.").typed("integer"),
    Column::new("Up-to-date", "The total number of nodes that are running updated daemon pod").typed("integer"),
    Column::new("Available", "The number of nodes that should be running the daemon pod and have one or more of the daemon pod running and available.").typed("integer"),
    Column::new("Node Selector", "The nodes on which the daemon pods run."),
    AGE_COLUMN,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

impl Strategy for DaemonSets {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, set: &mut Value) {
        default_template(set);
        let Some(spec) = set.get_mut("spec").and_then(Value::as_object_mut) else { return };
        set_default(spec, "revisionHistoryLimit", 10);
        let Some(strategy) = object(spec, "updateStrategy") else { return };
        set_text(strategy, "type", "RollingUpdate");
        if strategy.get("type").is_some_and(|t| t == "RollingUpdate")
            && let Some(rolling) = object(strategy, "rollingUpdate")
        {
            set_default(rolling, "maxUnavailable", 1);
            set_default(rolling, "maxSurge", 0);
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({
            "currentNumberScheduled": 0, "numberMisscheduled": 0, "desiredNumberScheduled": 0, "numberReady": 0,
        });
        number_template(object, template_generation(object).max(1));
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
        legacy_defaults::keep_until_rollout(new, old);

        let template = ["spec", "template"];
        let changed = at(new, &template) != at(old, &template);
        number_template(new, template_generation(old).saturating_add(i64::from(changed)));
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let mut errors = Vec::new();
        selector_errors(spec, "daemonset", &path, &mut errors);
        template_errors(spec, &path, &mut errors);
        not_negative(spec, &["minReadySeconds", "revisionHistoryLimit"], &path, &mut errors);
        let at_strategy = path.child("updateStrategy");
        match text(spec, &["updateStrategy", "type"]) {
            "OnDelete" => {}
            "RollingUpdate" => rolling(spec, &at_strategy.child("rollingUpdate"), &mut errors),
            other => errors.push(not_supported(&at_strategy.child("type"), other, &STRATEGIES)),
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        immutable_selector(new, old, &mut errors);
        errors
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let keys = [
            "currentNumberScheduled",
            "numberMisscheduled",
            "desiredNumberScheduled",
            "numberReady",
            "updatedNumberScheduled",
            "numberAvailable",
            "numberUnavailable",
        ];
        not_negative(new.get("status").unwrap_or(&Value::Null), &keys, &Path::new("status"), &mut errors);
        errors
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        if old.is_some_and(|old| old["spec"]["template"] == new["spec"]["template"]) {
            return Vec::new();
        }
        template_warnings(new, old)
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let selector = at(object, &["spec", "template", "spec", "nodeSelector"]).and_then(Value::as_object);
        let selector: Vec<String> = selector
            .into_iter()
            .flatten()
            .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
            .collect();
        let mut cells = vec![name_cell(object)];
        cells.extend(COUNTS.map(|key| Value::from(number(object, &["status", key]))));
        cells.extend([or_none(selector.join(",")).into(), age_cell(cx, object)]);
        cells.extend(template_cells(object));
        cells
    }
}

fn template_generation(set: &Value) -> i64 {
    text(set, &["metadata", "annotations", TEMPLATE_GENERATION]).parse().unwrap_or(0)
}

fn number_template(set: &mut Value, generation: i64) {
    let metadata = set.get_mut("metadata").and_then(Value::as_object_mut);
    if let Some(annotations) = metadata.and_then(|metadata| object(metadata, "annotations")) {
        annotations.insert(TEMPLATE_GENERATION.to_owned(), generation.to_string().into());
    }
}

fn rolling(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let Some(rolling) = at(spec, &["updateStrategy", "rollingUpdate"]).filter(|r| !r.is_null()) else {
        errors.push(required(path, ""));
        return;
    };
    let is_zero = |key: &str| rolling.get(key).is_none_or(|v| v == 0 || v == "0%" || v.is_null());
    for key in ["maxUnavailable", "maxSurge"] {
        if let Some(value) = rolling.get(key).filter(|v| !v.is_null()) {
            int_or_percent(value, &path.child(key), errors);
        }
    }
    let maximum = || rolling.get("maxUnavailable").cloned().unwrap_or_default();
    match (is_zero("maxUnavailable"), is_zero("maxSurge")) {
        (true, true) => {
            errors.push(invalid(&path.child("maxUnavailable"), maximum(), "cannot be 0 when maxSurge is 0"));
        }
        (false, false) => {
            let value = rolling.get("maxSurge").cloned().unwrap_or_default();
            let detail = "may not be set when maxUnavailable is non-zero";
            errors.push(invalid(&path.child("maxSurge"), value, detail));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;

    fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
        let user = UserInfo::master("admin");
        f(&Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 })
    }

    fn set() -> Value {
        let mut set = json!({"metadata": {"name": "log"}, "spec": {
            "selector": {"matchLabels": {"app": "log"}}, "template": {"metadata": {"labels": {"app": "log"}},
            "spec": {"nodeSelector": {"disk": "ssd"}, "containers": [{"name": "a", "image": "i"}]}}}});
        DaemonSets.default(&mut set);
        set
    }

    #[test]
    fn the_default_update_is_one_node_at_a_time() {
        let set = set();
        assert_eq!(
            set["spec"]["updateStrategy"],
            json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}})
        );
        assert_eq!(with(|cx| DaemonSets.validate(cx, &set)), []);
        assert_eq!(with(|cx| DaemonSets.cells(cx, &set))[6], "disk=ssd");
    }

    #[test]
    fn templates_are_numbered() {
        let number = |set: &Value| set["metadata"]["annotations"][TEMPLATE_GENERATION].clone();
        let mut first = set();
        with(|cx| DaemonSets.prepare_for_create(cx, &mut first));
        assert_eq!(number(&first), "1");
        let update = |change: &dyn Fn(&mut Value)| {
            let mut new = first.clone();
            change(&mut new);
            with(|cx| DaemonSets.prepare_for_update(cx, &mut new, &first));
            with(|cx| DaemonSets.prepare_for_update(cx, &mut new, &first));
            number(&new)
        };
        assert_eq!(update(&|set| set["spec"]["minReadySeconds"] = json!(3)), "1");
        assert_eq!(update(&|set| set["spec"]["template"]["spec"]["hostNetwork"] = json!(true)), "2");
        assert_eq!(update(&|set| set["metadata"]["annotations"] = json!({TEMPLATE_GENERATION: "9"})), "1");
    }

    #[test]
    fn max_surge_and_max_unavailable_exclude_each_other() {
        let mut set = set();
        let mut error = |rolling: Value| {
            set["spec"]["updateStrategy"]["rollingUpdate"] = rolling;
            let found = with(|cx| DaemonSets.validate(cx, &set));
            found.iter().map(|f| format!("{}: {}", f.field, f.message)).collect::<Vec<_>>()
        };
        assert_eq!(
            error(json!({"maxUnavailable": 0, "maxSurge": 0})),
            [
                "spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: 0: cannot be 0 when maxSurge is 0"
            ]
        );
        assert_eq!(
            error(json!({"maxUnavailable": 1, "maxSurge": "10%"})),
            [
                "spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: \"10%\": may not be set when maxUnavailable is non-zero"
            ]
        );
        assert_eq!(error(json!({"maxUnavailable": 0, "maxSurge": 1})), [""; 0]);
    }
}
