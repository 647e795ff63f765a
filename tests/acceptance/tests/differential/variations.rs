//! Changes one field of a valid object at a time, and compares dry runs of creating it and of updating to it.

use crate::differential::normalize;
use crate::differential::objects::Object;
use crate::differential::report::Report;
use crate::differential::servers::{Controllers, JSON, Servers};
use anyhow::Result;
use serde_json::{Value, json};

pub(crate) fn compare(servers: &Servers, object: &Object, report: &mut Report) -> Result<()> {
    for pointer in changeable(&object.manifest) {
        for replacement in replacements(object.manifest.pointer(&pointer).unwrap_or(&Value::Null)) {
            let change = format!(
                "{pointer}={}",
                replacement.as_ref().map_or_else(|| "absent".to_owned(), Value::to_string)
            );
            let mut varied = object.manifest.clone();
            replace(&mut varied, &pointer, replacement);

            // The name of a CRD or an APIService follows from its spec, so there can be no second one.
            let mut second = varied.clone();
            second["metadata"]["name"] = format!("{}-2", object.name()).into();
            let mut is_valid = true;
            if !matches!(object.kind(), "CustomResourceDefinition" | "APIService") {
                let path = format!("{}?dryRun=All", object.collection);
                let answers = servers.both(|server| {
                    Ok(normalize::answer(server.send("POST", &path, JSON, &second)?, Controllers::Stopped))
                })?;
                is_valid = report.compare(object, &format!("create with {change}"), &answers)
                    && answers[0]["code"] == 201;
            }
            if is_valid {
                let answers = servers.both(|server| {
                    let mut varied = varied.clone();
                    varied["metadata"]["resourceVersion"] =
                        server.get(&object.path())?.body["metadata"]["resourceVersion"].take();
                    let answer =
                        server.send("PUT", &format!("{}?dryRun=All", object.path()), JSON, &varied)?;
                    Ok(normalize::answer(answer, Controllers::Stopped))
                })?;
                report.compare(object, &format!("update to {change}"), &answers);
            }
        }
    }
    Ok(())
}

/// The JSON pointers of the fields that do not identify the object.
pub(crate) fn changeable(manifest: &Value) -> Vec<String> {
    let identity = ["/apiVersion", "/kind", "/metadata", "/metadata/name", "/metadata/namespace"];
    pointers(manifest).into_iter().filter(|pointer| !identity.contains(&pointer.as_str())).collect()
}

/// The JSON pointers of all values inside of a value, parents first.
fn pointers(value: &Value) -> Vec<String> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => {
            fields.iter().map(|(key, inner)| (key.replace('~', "~0").replace('/', "~1"), inner)).collect()
        }
        Value::Array(items) => {
            items.iter().enumerate().map(|(index, inner)| (index.to_string(), inner)).collect()
        }
        _ => Vec::new(),
    };
    let below = |(step, inner): (String, &Value)| {
        [String::new()].into_iter().chain(pointers(inner)).map(move |rest| format!("/{step}{rest}"))
    };
    children.into_iter().flat_map(below).collect()
}

/// Sets the value at a pointer, or removes it. Does nothing if there is none.
pub(crate) fn replace(object: &mut Value, pointer: &str, replacement: Option<Value>) {
    let (parent, step) = pointer.rsplit_once('/').unwrap_or_default();
    match replacement {
        Some(value) => object.pointer_mut(pointer).into_iter().for_each(|place| place.clone_from(&value)),
        None => match (object.pointer_mut(parent), step.parse::<usize>()) {
            (Some(Value::Array(items)), Ok(index)) if index < items.len() => drop(items.remove(index)),
            (Some(Value::Object(fields)), _) => {
                drop(fields.remove(&step.replace("~1", "/").replace("~0", "~")))
            }
            _ => {}
        },
    }
}

/// What templates commonly produce in place of a value, and a wrong one. `None` removes it.
fn replacements(value: &Value) -> Vec<Option<Value>> {
    let others = match value {
        Value::String(_) => vec![json!(""), json!("Odd value!")],
        Value::Number(_) => vec![json!(0), json!(-1)],
        Value::Bool(flag) => vec![json!(!flag)],
        Value::Array(items) => {
            let doubled = items.iter().chain(items.first()).cloned().collect();
            vec![json!([]), Value::Null, Value::Array(doubled)]
        }
        Value::Object(_) => vec![json!({}), Value::Null],
        Value::Null => Vec::new(),
    };
    [None].into_iter().chain(others.into_iter().filter(|other| other != value).map(Some)).collect()
}
