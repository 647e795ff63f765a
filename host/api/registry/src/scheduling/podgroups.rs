//! `scheduling.k8s.io` PodGroups, which the batch queue schedules. Fields that it would ignore are rejected.

mod v1beta1;

use crate::json::{items, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, forbidden, invalid, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use orlop_batch::MAX_GANG_SIZE;
use serde_json::{Value, json};

#[derive(Debug)]
pub(crate) enum PodGroups {
    /// The storage version, which every release can read.
    V1alpha2,
    V1beta1,
}

impl PodGroups {
    /// A gang is always evicted whole, and other pods one by one.
    fn disruption_mode(&self, is_gang: bool) -> Value {
        match (self, is_gang) {
            (Self::V1alpha2, true) => json!("PodGroup"),
            (Self::V1alpha2, false) => json!("Pod"),
            (Self::V1beta1, true) => json!({"all": {}}),
            (Self::V1beta1, false) => json!({"single": {}}),
        }
    }
}

impl Strategy for PodGroups {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let (spec, path, mut errors) = (&object["spec"], Path::new("spec"), Vec::new());
        let (policy, at) = (&spec["schedulingPolicy"], path.child("schedulingPolicy"));
        let is_gang = policy["gang"].is_object();
        let count = policy["gang"]["minCount"].as_i64().unwrap_or(0);
        if is_gang == policy["basic"].is_object() {
            errors.push(invalid(&at, "<value>", "must specify exactly one of: `basic`, `gang`"));
        } else if is_gang && !(1..=i64::from(MAX_GANG_SIZE)).contains(&count) {
            let reason = format!("must be between 1 and {MAX_GANG_SIZE}");
            errors.push(invalid(&at.child("gang").child("minCount"), count, &reason));
        }
        let constraints = items(spec, &["schedulingConstraints", "topology"]);
        let at = path.child("schedulingConstraints").child("topology");
        match constraints {
            [] => {}
            [_] if !is_gang => errors.push(forbidden(&at, "is supported only with the gang policy")),
            [one] => names::check_label_name(text(one, &["key"]), &at.index(0).child("key"), &mut errors),
            _ => errors.push(too_many(&at, constraints.len(), 1)),
        }

        let mode = self.disruption_mode(is_gang);
        if let Some(other) = spec.get("disruptionMode").filter(|other| **other != mode) {
            let reason = format!("must be {mode} or unset with this scheduling policy");
            errors.push(invalid(&path.child("disruptionMode"), other.clone(), &reason));
        }

        if spec.get("parentCompositePodGroupName").is_some() {
            let reason = "is not supported; put the pods that start together in one PodGroup";
            errors.push(forbidden(&path.child("parentCompositePodGroupName"), reason));
        }
        for (field, instead) in [
            ("preemptionPolicy", "priorityClassName"),
            ("priority", "priorityClassName"),
            ("priorityClassName", "priorityClassName"),
            ("resourceClaims", "resourceClaims"),
        ] {
            if spec.get(field).is_some_and(|value| value != "") {
                errors.push(forbidden(
                    &path.child(field),
                    &format!("is not supported; set spec.{instead} of the pods"),
                ));
            }
        }
        errors
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let is_changed = new["spec"] != old["spec"];
        is_changed
            .then(|| invalid(&Path::new("spec"), "<changed>", "field is immutable"))
            .into_iter()
            .collect()
    }

    fn from_storage(&self, object: &mut Value) {
        if let Self::V1beta1 = self {
            v1beta1::from_v1alpha2(object);
        }
    }

    fn to_storage(&self, object: &mut Value) {
        if let Self::V1beta1 = self {
            v1beta1::to_v1alpha2(object);
        }
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Policy", "The scheduling policy: Basic or Gang."),
                Column::new("Min Count", "The number of pods that start together.").typed("integer"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let count = object["spec"]["schedulingPolicy"]["gang"]["minCount"].as_i64();
        let policy = if count.is_some() { "Gang" } else { "Basic" };
        vec![name_cell(object), policy.into(), count.unwrap_or(1).into(), age_cell(cx, object)]
    }
}
