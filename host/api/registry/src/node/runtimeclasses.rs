//! RuntimeClasses, which select a container runtime configuration by its handler name.
//!
//! Source: `pkg/registry/node/runtimeclass`, `pkg/apis/node/validation`.

use crate::core::pod_spec::validation::{resources, tolerations};
use crate::json::text;
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of runtimeclasses.
#[derive(Debug)]
pub(crate) struct RuntimeClasses;

impl Strategy for RuntimeClasses {
    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let handler = text(object, &["handler"]);
        let reason = names::dns1123_label(handler);
        let mut errors: Vec<Cause> =
            reason.iter().map(|reason| invalid(&Path::new("handler"), handler, reason)).collect();
        if let Some(fixed) = at(object, &["overhead", "podFixed"]) {
            let overhead = json!({"resources": {"limits": fixed}});
            resources(&overhead, &Path::new("overhead"), &mut errors);
        }
        if let Some(scheduling) = object.get("scheduling").filter(|s| s.is_object()) {
            let path = Path::new("scheduling");
            if let Some(selector) = scheduling.get("nodeSelector").and_then(Value::as_object) {
                names::check_labels(selector, &path.child("nodeSelector"), &mut errors);
            }
            tolerations(scheduling, &path, &mut errors);
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        if new.get("handler") != old.get("handler") {
            errors.push(invalid(&Path::new("handler"), text(new, &["handler"]), "field is immutable"));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Handler", "The name of the runtime handler on the nodes."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![name_cell(object), text(object, &["handler"]).into(), age_cell(cx, object)]
    }
}
