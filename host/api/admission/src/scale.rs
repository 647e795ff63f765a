//! The `Scale` object of a scalable resource.

use crate::metadata;
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{Status, field};
use orlop_registry::{ScalePaths, at, at_dotted};
use serde_json::{Map, Value, json};

pub fn replicas(scale: &Value) -> Result<i64, Status> {
    let replicas = at(scale, &["spec", "replicas"]).and_then(Value::as_i64).unwrap_or(0);
    if (0..=i64::from(i32::MAX)).contains(&replicas) {
        return Ok(replicas);
    }
    let path = field::Path::new("spec").child("replicas");
    let fault = field::invalid(&path, replicas, "must be greater than or equal to 0");
    Err(Status::invalid("autoscaling", "Scale", metadata::text(scale, "name"), vec![fault]))
}

pub fn scale_value(object: &Value, paths: &ScalePaths) -> Value {
    let replicas = at_dotted(object, &paths.spec_replicas).and_then(Value::as_i64).unwrap_or(0);
    let current = at_dotted(object, &paths.status_replicas).and_then(Value::as_i64).unwrap_or(0);
    let found = at_dotted(object, &paths.selector).filter(|_| !paths.selector.is_empty());
    let selector = found.map(|selector| {
        if let Some(text) = selector.as_str() {
            // Custom resources store the selector as a string.
            text.to_owned()
        } else if paths.selector_is_map {
            Selector::from_map(selector).to_string()
        } else {
            Selector::from_label_selector(selector).map(|s| s.to_string()).unwrap_or_default()
        }
    });
    let mut meta = Map::new();
    for key in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = at(object, &["metadata", key]) {
            meta.insert(key.to_owned(), value.clone());
        }
    }
    let mut spec = Map::new();
    if replicas != 0 {
        spec.insert("replicas".to_owned(), replicas.into());
    }
    let mut status = Map::new();
    status.insert("replicas".to_owned(), current.into());
    if let Some(selector) = selector.filter(|s| !s.is_empty()) {
        status.insert("selector".to_owned(), selector.into());
    }
    json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": meta, "spec": spec, "status": status})
}
