//! ConfigMaps, and the validation that Secrets share with them.
//!
//! Source: `ValidateConfigMap`.

use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};

/// The strategy of configmaps.
#[derive(Debug)]
pub(crate) struct ConfigMaps;

/// Maximum total size of all values in bytes.
pub(crate) const MAX_SIZE: usize = 1024 * 1024;

const SIZED: &[Column] = &[NAME_COLUMN, Column::new("Data", "Number of entries").typed("string"), AGE_COLUMN];

pub(crate) fn entries<'a>(object: &'a Value, key: &str) -> impl Iterator<Item = (&'a String, &'a Value)> {
    object.get(key).and_then(Value::as_object).into_iter().flatten()
}

pub(crate) fn count(object: &Value, keys: &[&str]) -> usize {
    keys.iter().map(|key| object.get(*key).and_then(Value::as_object).map_or(0, Map::len)).sum()
}

/// Rejects changes to an object with `immutable: true`.
pub(crate) fn frozen(new: &Value, old: &Value, keys: &[&str], errors: &mut Vec<Cause>) {
    if old.get("immutable").and_then(Value::as_bool) != Some(true) {
        return;
    }
    if new.get("immutable").and_then(Value::as_bool) != Some(true) {
        errors.push(forbidden(&Path::new("immutable"), "field is immutable when `immutable` is set"));
    }
    for key in keys {
        if new.get(key) != old.get(key) {
            errors.push(forbidden(&Path::new(key), "field is immutable when `immutable` is set"));
        }
    }
}

impl Strategy for ConfigMaps {
    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let mut size = 0;
        for key in ["data", "binaryData"] {
            for (name, value) in entries(object, key) {
                let at = Path::new(key).key(name);
                errors.extend(
                    names::config_map_key(name).iter().map(|reason| invalid(&at, name.as_str(), reason)),
                );
                let text = value.as_str().unwrap_or_default();
                size += if key == "data" { text.len() } else { text.trim_end_matches('=').len() * 3 / 4 };
                if key == "binaryData" && object.get("data").is_some_and(|d| d.get(name).is_some()) {
                    errors.push(invalid(&at, name.as_str(), "duplicate of key present in data"));
                }
            }
        }
        if size > MAX_SIZE {
            errors.push(orlop_apimachinery::field::too_long(&Path::new("[]"), MAX_SIZE));
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        frozen(new, old, &["data", "binaryData"], &mut errors);
        errors
    }

    fn columns(&self) -> &'static [Column] {
        SIZED
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![name_cell(object), count(object, &["data", "binaryData"]).into(), age_cell(cx, object)]
    }
}
