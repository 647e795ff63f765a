//! Secrets.
//!
//! Source: `ValidateSecret`.

use super::configmaps::{MAX_SIZE, count, entries, frozen};
use crate::json::{set_default, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, SelectableField, Strategy, age_cell, at, name_cell};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The strategy of secrets.
#[derive(Debug)]
pub(crate) struct Secrets;

const SECRET_COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Type", "Used to facilitate programmatic handling of secret data."),
    Column::new("Data", "Number of entries").typed("string"),
    AGE_COLUMN,
];

impl Strategy for Secrets {
    fn default(&self, secret: &mut Value) {
        let Some(map) = secret.as_object_mut() else { return };
        if map.get("type").and_then(Value::as_str) == Some("") {
            map.remove("type");
        }
        set_default(map, "type", "Opaque");
        // `stringData` is write-only and is merged into `data`.
        let Some(Value::Object(texts)) = map.remove("stringData") else { return };
        let Some(data) = crate::json::object(map, "data") else { return };
        for (key, value) in texts {
            data.insert(key, STANDARD.encode(value.as_str().unwrap_or_default()).into());
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let mut size = 0;
        for (name, value) in entries(object, "data") {
            let at = Path::new("data").key(name);
            errors
                .extend(names::config_map_key(name).iter().map(|reason| invalid(&at, name.as_str(), reason)));
            match STANDARD.decode(value.as_str().unwrap_or_default()) {
                Ok(bytes) => size += bytes.len(),
                Err(error) => errors.push(invalid(&at, "<secret contents redacted>", &error.to_string())),
            }
        }
        if size > MAX_SIZE {
            errors.push(orlop_apimachinery::field::too_long(&Path::new("data"), MAX_SIZE));
        }
        let data = Path::new("data");
        let needed: &[&str] = match text(object, &["type"]) {
            "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
            "kubernetes.io/dockercfg" => &[".dockercfg"],
            "kubernetes.io/tls" => &["tls.crt", "tls.key"],
            "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
            "kubernetes.io/service-account-token" => {
                if at(object, &["metadata", "annotations", "kubernetes.io/service-account.name"]).is_none() {
                    let path =
                        Path::new("metadata").child("annotations").key("kubernetes.io/service-account.name");
                    errors.push(required(&path, ""));
                }
                &[]
            }
            "kubernetes.io/basic-auth"
                if ["username", "password"].iter().all(|key| object["data"][key].is_null()) =>
            {
                &["username", "password"]
            }
            _ => &[],
        };
        for key in needed {
            let is_json = |text: &str| {
                let bytes = STANDARD.decode(text).unwrap_or_default();
                serde_json::from_slice::<Value>(&bytes)
                    .is_ok_and(|value| value.is_object() || value.is_null())
            };
            match object["data"][key].as_str() {
                None => errors.push(required(&data.key(key), "")),
                Some(text) if key.starts_with(".docker") && !is_json(text) => {
                    errors.push(invalid(
                        &data.key(key),
                        "<secret contents redacted>",
                        "must be a JSON object",
                    ));
                }
                Some(_) => {}
            }
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        if new.get("type") != old.get("type") {
            errors.push(invalid(&Path::new("type"), text(new, &["type"]), "field is immutable"));
        }
        frozen(new, old, &["data"], &mut errors);
        errors
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        const { &[SelectableField::new("type", &[&["type"]])] }
    }

    fn columns(&self) -> &'static [Column] {
        SECRET_COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let kind = text(object, &["type"]);
        vec![name_cell(object), kind.into(), count(object, &["data"]).into(), age_cell(cx, object)]
    }
}
