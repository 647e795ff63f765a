//! VolumeAttachments and VolumeAttributesClasses.
//!
//! Source: `pkg/registry/storage/{volumeattachment,volumeattributesclass}`, `pkg/apis/storage/validation`.

use super::{IMMUTABLE, MAX_PARAMETER_BYTES, driver_name, flag, length, parameters, provisioner};
use crate::core::persistentvolumes::volume_spec;
use crate::json::text;
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, at};
use crate::{keep_all_but_status, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid, required, too_long};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of volumeattachments.
#[derive(Debug)]
pub(crate) struct Attachments;

/// The strategy of volumeattributesclasses.
#[derive(Debug)]
pub(crate) struct AttributesClasses;

/// Maximum length of a driver's error message.
const MAX_MESSAGE: usize = 1024;

impl Strategy for Attachments {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({"attached": false});
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let path = Path::new("spec");
        let spec = object.get("spec").unwrap_or(&Value::Null);
        driver_name(text(spec, &["attacher"]), &path.child("attacher"), &mut errors);
        let source = path.child("source");
        let inline = at(spec, &["source", "inlineVolumeSpec"]).filter(|v| !v.is_null());
        match (inline, text(spec, &["source", "persistentVolumeName"])) {
            (None, "") => {
                errors.push(required(
                    &source,
                    "must specify exactly one of inlineVolumeSpec and persistentVolumeName",
                ));
            }
            (Some(_), name) if !name.is_empty() => {
                errors.push(forbidden(
                    &source,
                    "must specify exactly one of inlineVolumeSpec and persistentVolumeName",
                ));
            }
            (Some(volume), _) => errors.extend(volume_spec(volume, true, &source.child("inlineVolumeSpec"))),
            (None, name) => {
                let path = source.child("persistentVolumeName");
                errors
                    .extend(names::dns1123_subdomain(name).iter().map(|reason| invalid(&path, name, reason)));
            }
        }
        let (name, path) = (text(spec, &["nodeName"]), path.child("nodeName"));
        errors.extend(names::dns1123_subdomain(name).iter().map(|reason| invalid(&path, name, reason)));
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        if new.get("spec") != old.get("spec") {
            errors.push(invalid(&Path::new("spec"), new.get("spec").cloned().unwrap_or_default(), IMMUTABLE));
        }
        errors
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let path = Path::new("status");
        let metadata = at(new, &["status", "attachmentMetadata"]).and_then(Value::as_object);
        if metadata.is_some_and(|metadata| length(metadata) > MAX_PARAMETER_BYTES) {
            errors.push(too_long(&path.child("attachmentMetadata"), MAX_PARAMETER_BYTES));
        }
        for key in ["attachError", "detachError"] {
            if text(new, &["status", key, "message"]).len() > MAX_MESSAGE {
                errors.push(too_long(&path.child(key).child("message"), MAX_MESSAGE));
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Attacher", "The driver that attaches the volume."),
                Column::new("PV", "The volume to attach."),
                Column::new("Node", "The node to which it is attached."),
                Column::new("Attached", "Whether the volume is attached.").typed("boolean"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![
            name_cell(object),
            text(object, &["spec", "attacher"]).into(),
            text(object, &["spec", "source", "persistentVolumeName"]).into(),
            text(object, &["spec", "nodeName"]).into(),
            flag(object, &["status", "attached"]).into(),
            age_cell(cx, object),
        ]
    }
}

impl Strategy for AttributesClasses {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        provisioner(object, "driverName", &mut errors);
        parameters(object, &mut errors);
        if object.get("parameters").and_then(Value::as_object).is_none_or(serde_json::Map::is_empty) {
            errors.push(required(&Path::new("parameters"), "must contain at least one key/value pair"));
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        for key in ["driverName", "parameters"] {
            if new.get(key) != old.get(key) {
                errors.push(forbidden(&Path::new(key), &format!("updates to {key} are forbidden.")));
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("DriverName", "The CSI driver that supports the attributes."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![name_cell(object), text(object, &["driverName"]).into(), age_cell(cx, object)]
    }
}
