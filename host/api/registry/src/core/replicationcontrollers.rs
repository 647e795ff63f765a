//! ReplicationControllers, and the code that ReplicaSets share with them.

use super::podtemplates::{
    CONTAINERS, IMAGES, SELECTOR, default_template, not_negative, template_cells, template_errors,
    template_warnings, workload_name_warning,
};
use crate::json::{number, set_default};
use crate::{
    AGE_COLUMN, Column, Context, GarbageCollectionPolicy, GenerationRule, NAME_COLUMN, SelectableField,
    Strategy, age_cell, at, name_cell,
};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};

/// The strategy of replicationcontrollers.
#[derive(Debug)]
pub(crate) struct ReplicationControllers;

pub(crate) const REPLICA_COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Desired", "Replicas is the number of desired replicas.").typed("integer"),
    Column::new("Current", "Replicas is the most recently observed number of replicas.").typed("integer"),
    Column::new("Ready", "The number of ready replicas.").typed("integer"),
    AGE_COLUMN,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

pub(crate) const REPLICA_FIELDS: &[SelectableField] =
    &[SelectableField::new("status.replicas", &[&["status", "replicas"]]).or("0")];

impl Strategy for ReplicationControllers {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, controller: &mut Value) {
        default_template(controller);
        let Some(spec) = controller.get_mut("spec").and_then(Value::as_object_mut) else { return };
        set_default(spec, "replicas", 1);
        let labels = spec.get("template").and_then(|t| at(t, &["metadata", "labels"])).cloned();
        let Some(Value::Object(labels)) = labels else { return };
        if spec.get("selector").and_then(Value::as_object).is_none_or(Map::is_empty) {
            spec.insert("selector".into(), Value::Object(labels.clone()));
        }
        if let Some(metadata) = controller.get_mut("metadata").and_then(Value::as_object_mut)
            && metadata.get("labels").and_then(Value::as_object).is_none_or(Map::is_empty)
        {
            metadata.insert("labels".into(), Value::Object(labels));
        }
    }

    fn default_garbage_collection_policy(&self) -> GarbageCollectionPolicy {
        GarbageCollectionPolicy::OrphanDependents
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({ "replicas": 0 });
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let mut errors = Vec::new();
        not_negative(spec, &["replicas", "minReadySeconds"], &path, &mut errors);
        let selector = spec.get("selector").and_then(Value::as_object);
        if selector.is_none_or(Map::is_empty) {
            errors.push(required(&path.child("selector"), ""));
        } else if let (Some(selector), Some(template)) = (selector, spec.get("template")) {
            let labels = at(template, &["metadata", "labels"]).unwrap_or(&Value::Null);
            if selector.iter().any(|(key, value)| labels.get(key) != Some(value)) {
                let at = path.child("template").child("metadata").child("labels");
                errors.push(invalid(&at, labels.clone(), "`selector` does not match template `labels`"));
            }
        }
        template_errors(spec, &path, &mut errors);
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

pub(crate) fn replica_cells(cx: &Context<'_>, object: &Value) -> Vec<Value> {
    let mut cells = vec![
        name_cell(object),
        number(object, &["spec", "replicas"]).into(),
        number(object, &["status", "replicas"]).into(),
        number(object, &["status", "readyReplicas"]).into(),
        age_cell(cx, object),
    ];
    cells.extend(template_cells(object));
    cells
}
