//! Dynamic resource allocation: DeviceClasses, ResourceClaims, ResourceClaimTemplates and ResourceSlices.
//!
//! Most of their validation is in `constraints::devices`.
//!
//! Source: `pkg/registry/resource`, `pkg/apis/resource/v1`.

mod prepare;

pub(crate) use prepare::device_id;

use crate::json::{items, object, objects, set_text, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, SelectableField, Strategy};
use crate::{age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};

/// The strategy of deviceclasses.
#[derive(Debug)]
pub(crate) struct DeviceClasses;

/// The strategy of resourceclaims.
#[derive(Debug)]
pub(crate) struct ResourceClaims;

/// The strategy of resourceclaimtemplates.
#[derive(Debug)]
pub(crate) struct ResourceClaimTemplates;

/// The strategy of resourceslices.
#[derive(Debug)]
pub(crate) struct ResourceSlices;

const IMMUTABLE: &str = "field is immutable";

fn default_request(request: &mut Map<String, Value>) {
    set_text(request, "allocationMode", "ExactCount");
    if request.get("allocationMode").is_some_and(|mode| mode == "ExactCount")
        && request.get("count").is_none_or(|n| n.is_null() || n == 0)
    {
        request.insert("count".to_owned(), 1.into());
    }
    prepare::default_tolerations(request);
}

fn default_claim(spec: &mut Map<String, Value>) {
    let Some(devices) = spec.get_mut("devices").and_then(Value::as_object_mut) else { return };
    for request in objects(devices, "requests") {
        if request.contains_key("exactly")
            && let Some(exactly) = object(request, "exactly")
        {
            default_request(exactly);
        }
        objects(request, "firstAvailable").for_each(default_request);
    }
}

impl Strategy for DeviceClasses {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }
}

impl Strategy for ResourceClaims {
    fn guard(&self) -> crate::Guard {
        crate::Guard::AdminAccess
    }

    fn return_deleted_object(&self) -> bool {
        true
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            default_claim(spec);
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_status_update(&self, cx: &Context<'_>, new: &mut Value, old: &Value) {
        crate::keep_all_but_status(new, old);
        if let Some(Value::Object(status)) = new.get_mut("status") {
            prepare::claim_status(cx, status, &old["status"]);
        }
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        if new.get("spec") == old.get("spec") {
            return Vec::new();
        }
        vec![invalid(&Path::new("spec"), new.get("spec").cloned().unwrap_or_default(), IMMUTABLE)]
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let [allocation, allocated] = [new, old].map(|claim| &claim["status"]["allocation"]);
        let [reserved, before] = [new, old].map(|claim| items(claim, &["status", "reservedFor"]));
        let path = Path::new("status.reservedFor");
        let is_deleted = at(old, &["metadata", "deletionTimestamp"]).is_some();
        if allocation.is_null() && !reserved.is_empty() {
            errors.push(forbidden(&path, "may not be specified when `allocated` is not set"));
        } else if is_deleted && reserved.iter().any(|entry| !before.contains(entry)) {
            let reason =
                "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
            errors.push(forbidden(&path, reason));
        }
        if !allocation.is_null() && !allocated.is_null() && allocation != allocated {
            errors.push(invalid(&Path::new("status.allocation"), allocation.clone(), IMMUTABLE));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("State", "A summary of the current state (allocated, pending, reserved, etc.)."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let mut state = Vec::new();
        if at(object, &["metadata", "deletionTimestamp"]).is_some() {
            state.push("deleted");
        }
        if at(object, &["status", "allocation"]).is_some_and(|a| !a.is_null()) {
            state.push("allocated");
            if !items(object, &["status", "reservedFor"]).is_empty() {
                state.push("reserved");
            }
        } else {
            state.push("pending");
        }
        vec![name_cell(object), state.join(",").into(), age_cell(cx, object)]
    }
}

impl Strategy for ResourceClaimTemplates {
    fn guard(&self) -> crate::Guard {
        crate::Guard::AdminAccess
    }

    fn return_deleted_object(&self) -> bool {
        true
    }

    fn default(&self, object: &mut Value) {
        let spec = object.get_mut("spec").and_then(|s| s.get_mut("spec")).and_then(Value::as_object_mut);
        if let Some(spec) = spec {
            default_claim(spec);
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        for (field, value) in object["spec"]["metadata"].as_object().into_iter().flatten() {
            let path = Path::new("spec.metadata").child(field);
            match (field.as_str(), value) {
                (_, Value::Null) => {}
                ("labels", Value::Object(labels)) => names::check_labels(labels, &path, &mut errors),
                ("annotations", Value::Object(all)) => names::check_annotations(all, &path, &mut errors),
                _ => errors.push(forbidden(&path, "cannot be set")),
            }
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        ResourceClaims.validate_update(cx, new, old)
    }
}

impl Strategy for ResourceSlices {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, cx: &Context<'_>, object: &mut Value) {
        prepare::slice(cx, object, &Value::Null);
    }

    fn prepare_for_update(&self, cx: &Context<'_>, new: &mut Value, old: &Value) {
        prepare::slice(cx, new, old);
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, _old: Option<&Value>) -> Vec<String> {
        let driver = text(new, &["spec", "driver"]);
        let warning = || {
            format!("spec.driver: driver names should be lowercase; {driver:?} contains uppercase characters")
        };
        driver.contains(char::is_uppercase).then(warning).into_iter().collect()
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        for key in [&["driver"][..], &["pool", "name"], &["nodeName"]] {
            let path = key.iter().fold(Path::new("spec"), |path, part| path.child(part));
            let whole: Vec<&str> = std::iter::once("spec").chain(key.iter().copied()).collect();
            if at(new, &whole) != at(old, &whole) {
                errors.push(invalid(&path, text(new, &whole), IMMUTABLE));
            }
        }
        errors
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        const {
            &[
                SelectableField::new("spec.nodeName", &[&["spec", "nodeName"]]),
                SelectableField::new("spec.driver", &[&["spec", "driver"]]),
            ]
        }
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Node", "The node to which the devices belong."),
                Column::new("Driver", "The driver that manages the devices."),
                Column::new("Pool", "The pool that the slice is a part of."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let node = match text(object, &["spec", "nodeName"]) {
            "" => "<unset>",
            node => node,
        };
        vec![
            name_cell(object),
            node.into(),
            text(object, &["spec", "driver"]).into(),
            text(object, &["spec", "pool", "name"]).into(),
            age_cell(cx, object),
        ]
    }
}

#[cfg(test)]
mod tests;
