//! ReplicaSets.

use crate::core::podtemplates::{
    default_template, immutable_selector, not_negative, selector_errors, template_errors, template_warnings,
    workload_name_warning,
};
use crate::core::replicationcontrollers::{REPLICA_COLUMNS, REPLICA_FIELDS, replica_cells};
use crate::json::set_default;
use crate::{Column, Context, GenerationRule, SelectableField, Strategy};
use orlop_apimachinery::field::Path;
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of replicasets.
#[derive(Debug)]
pub(crate) struct ReplicaSets;

impl Strategy for ReplicaSets {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        default_template(object);
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            set_default(spec, "replicas", 1);
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({ "replicas": 0 });
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let mut errors = Vec::new();
        not_negative(spec, &["replicas", "minReadySeconds"], &path, &mut errors);
        selector_errors(spec, "deployment", &path, &mut errors);
        template_errors(spec, &path, &mut errors);
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        immutable_selector(new, old, &mut errors);
        errors
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        REPLICA_FIELDS
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        workload_name_warning(new, old).into_iter().chain(template_warnings(new, old)).collect()
    }

    fn columns(&self) -> &'static [Column] {
        REPLICA_COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        replica_cells(cx, object)
    }
}
