//! StorageClasses, which describe how volumes are provisioned.
//!
//! Source: `pkg/registry/storage/storageclass`, `pkg/apis/storage/validation`.

use super::{IMMUTABLE, flag, parameters, provisioner};
use crate::core::persistentvolumes::one_of;
use crate::json::{items, set_text, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

/// The strategy of storageclasses.
#[derive(Debug)]
pub(crate) struct StorageClasses;

impl Strategy for StorageClasses {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn default(&self, object: &mut Value) {
        if let Value::Object(map) = object {
            set_text(map, "reclaimPolicy", "Delete");
            set_text(map, "volumeBindingMode", "Immediate");
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        provisioner(object, "provisioner", &mut errors);
        parameters(object, &mut errors);
        let root = Path::root();
        one_of(object, "reclaimPolicy", &["Delete", "Retain"], &root, &mut errors);
        one_of(object, "volumeBindingMode", &["Immediate", "WaitForFirstConsumer"], &root, &mut errors);
        let mut terms = BTreeSet::new();
        for (i, term) in items(object, &["allowedTopologies"]).iter().enumerate() {
            let path = Path::new("allowedTopologies").index(i);
            if !terms.insert(term.to_string()) {
                errors.push(duplicate(&path.child("matchLabelExpressions"), ""));
            }
            for (j, one) in items(term, &["matchLabelExpressions"]).iter().enumerate() {
                let path = path.child("matchLabelExpressions").index(j);
                names::check_label_name(text(one, &["key"]), &path.child("key"), &mut errors);
                if items(one, &["values"]).is_empty() {
                    errors.push(required(&path.child("values"), ""));
                }
            }
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        for key in ["parameters", "provisioner", "reclaimPolicy"] {
            if new.get(key) != old.get(key) {
                errors.push(forbidden(&Path::new(key), &format!("updates to {key} are forbidden.")));
            }
        }
        let mode = "volumeBindingMode";
        if new.get(mode) != old.get(mode) {
            errors.push(invalid(&Path::new(mode), text(new, &[mode]), IMMUTABLE));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Provisioner", "Provisioner indicates the type of the provisioner."),
                Column::new("ReclaimPolicy", "The reclaim policy for released volumes of this class."),
                Column::new("VolumeBindingMode", "When volumes are provisioned and bound."),
                Column::new("AllowVolumeExpansion", "Whether volumes of this class can be expanded.")
                    .typed("boolean"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let default = [
            "storageclass.kubernetes.io/is-default-class",
            "storageclass.beta.kubernetes.io/is-default-class",
        ]
        .into_iter()
        .any(|key| text(object, &["metadata", "annotations", key]) == "true");
        let name = text(object, &["metadata", "name"]);
        vec![
            if default { format!("{name} (default)").into() } else { name.into() },
            text(object, &["provisioner"]).into(),
            text(object, &["reclaimPolicy"]).into(),
            text(object, &["volumeBindingMode"]).into(),
            flag(object, &["allowVolumeExpansion"]).into(),
            age_cell(cx, object),
        ]
    }
}
