//! `orlop.dev/v1` Instances, which are machines at a cloud provider, and NodeGroups, which create and delete Instances.

use crate::json::{items, number, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, invalid, not_supported, required, too_long};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Quantity, names};
use serde_json::{Value, json};

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
const MAX_USER_DATA: usize = 64 << 10;
const MAX_SIZE: i64 = 1000;
/// Leaves space for the dash and five characters that are appended in the names of the group's machines.
const MAX_GROUP_NAME: usize = names::LABEL_MAX - 6;

fn each(path: &Path, value: &str, reason: &[String], errors: &mut Vec<Cause>) {
    errors.extend(reason.iter().map(|reason| invalid(path, value, reason)));
}

/// Validates an Instance spec, and the object's name, which becomes a hostname.
fn check(object: &Value, spec: &Value, path: &Path) -> Vec<Cause> {
    let (mut errors, name) = (Vec::new(), text(object, &["metadata", "name"]));
    each(&Path::new("metadata").child("name"), name, &names::dns1123_label(name), &mut errors);
    match text(spec, &["cloud"]) {
        "" => errors.push(required(&path.child("cloud"), "must be the name of a cloud Plugin")),
        cloud => each(&path.child("cloud"), cloud, &names::dns1123_label(cloud), &mut errors),
    }
    if spec.get("parameters").is_some_and(|it| !it.is_object()) {
        errors.push(invalid(&path.child("parameters"), "<value>", "must be an object"));
    }
    if text(spec, &["userData"]).len() > MAX_USER_DATA {
        errors.push(too_long(&path.child("userData"), MAX_USER_DATA));
    }
    if let Some(labels) = spec["labels"].as_object() {
        names::check_labels(labels, &path.child("labels"), &mut errors);
    }
    for (i, taint) in items(spec, &["taints"]).iter().enumerate() {
        let at = path.child("taints").index(i);
        let [key, value, effect] = ["key", "value", "effect"].map(|field| text(taint, &[field]));
        names::check_label_name(key, &at.child("key"), &mut errors);
        each(&at.child("value"), value, &names::label_value(value), &mut errors);
        if !EFFECTS.contains(&effect) {
            errors.push(not_supported(&at.child("effect"), effect, &EFFECTS));
        }
    }
    errors
}

/// The strategy of instances.
#[derive(Debug)]
pub(crate) struct Instances;

impl Strategy for Instances {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        let message = format!("waiting for the cloud plugin {:.63}", text(object, &["spec", "cloud"]));
        object["status"] = json!({ "phase": "Pending", "message": message });
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        check(object, &object["spec"], &Path::new("spec"))
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let reason = "field is immutable; create a new Instance for a different machine";
        (new["spec"] != old["spec"])
            .then(|| invalid(&Path::new("spec"), "<changed>", reason))
            .into_iter()
            .collect()
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Cloud", "The cloud plugin that provisions the machine."),
                Column::new("Phase", "The provisioning phase."),
                Column::new("Node", "The name of the machine's Node."),
                Column::new("ID", "The provider's identifier for the machine.").wide(),
                Column::new("Message", "What the Instance is waiting for, or the last error."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let said = ["phase", "nodeName", "providerID", "message"]
            .map(|field| text(object, &["status", field]).into());
        let first = [name_cell(object), text(object, &["spec", "cloud"]).into()];
        first.into_iter().chain(said).chain([age_cell(cx, object)]).collect()
    }
}

/// The strategy of nodegroups.
#[derive(Debug)]
pub(crate) struct NodeGroups;

impl Strategy for NodeGroups {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        let cloud = text(object, &["spec", "template", "cloud"]);
        object["status"] =
            json!({ "message": format!("waiting for the cloud plugin {cloud:.63} and the autoscaler") });
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let (spec, path) = (&object["spec"], Path::new("spec"));
        let mut errors = check(object, &spec["template"], &path.child("template"));
        if text(object, &["metadata", "name"]).len() > MAX_GROUP_NAME {
            errors.push(too_long(&Path::new("metadata").child("name"), MAX_GROUP_NAME));
        }
        if spec["maxSize"].is_null() {
            errors.push(required(&path.child("maxSize"), "must specify the maximum number of machines"));
        }
        for (field, minimum, maximum) in [
            ("minSize", 0, MAX_SIZE),
            ("maxSize", number(spec, &["minSize"]), MAX_SIZE),
            ("scaleDownUtilizationPercent", 0, 100),
            ("scaleDownUnneededSeconds", 0, 365 * 86_400),
            ("maxNodeProvisionSeconds", 1, 86_400),
        ] {
            if let Some(value) = spec[field].as_i64().filter(|value| !(minimum..=maximum).contains(value)) {
                errors.push(invalid(
                    &path.child(field),
                    value,
                    &format!("must be between {minimum} and {maximum}"),
                ));
            }
        }
        let (allocatable, at) = (&spec["allocatable"], path.child("allocatable"));
        for resource in ["cpu", "memory"].into_iter().filter(|resource| allocatable[resource].is_null()) {
            errors.push(required(&at.key(resource), "must specify the allocatable amount of one machine"));
        }
        for (resource, amount) in allocatable.as_object().into_iter().flatten() {
            let written = amount.as_str().map_or_else(|| amount.to_string(), str::to_owned);
            if !Quantity::parse(&written).is_ok_and(|amount| amount.signum() >= 0) {
                errors.push(invalid(&at.key(resource), written, "must be a quantity, such as 2 or 4Gi"));
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Cloud", "The cloud plugin that provisions the machines."),
                Column::new("Min", "The minimum number of machines.").typed("integer"),
                Column::new("Max", "The maximum number of machines.").typed("integer"),
                Column::new("Size", "Its Instances.").typed("integer"),
                Column::new("Ready", "The number of Instances whose node is ready.").typed("integer"),
                Column::new("Message", "The reason why the group cannot scale up."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let counts = [["spec", "minSize"], ["spec", "maxSize"], ["status", "size"], ["status", "ready"]];
        let first = [name_cell(object), text(object, &["spec", "template", "cloud"]).into()];
        let last = [text(object, &["status", "message"]).into(), age_cell(cx, object)];
        first.into_iter().chain(counts.map(|path| number(object, &path).into())).chain(last).collect()
    }
}
