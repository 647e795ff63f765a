//! Gives the results of a plugin with `queries` a form that does not depend on its language or SDK.

use super::summary::Summary;
use orlop_apimachinery::json::items;
use orlop_apimachinery::patch::merge_patch;
use serde_json::{Value, json};

/// Removes the fields of a plan that mean the same as their absence.
pub(super) fn plan(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(plan),
        Value::Object(fields) => fields.retain(|name, value| match name.as_str() {
            "children" | "memo" | "body" => !value.is_null(),
            "status" => !is_empty(value),
            _ => {
                plan(value);
                !is_empty(value)
            }
        }),
        _ => {}
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// Restores the written form of everything that the plugin has not changed. `written` is the test's object, and `sent`
/// is the same with its defaults.
pub(super) fn remove_defaults(patched: &mut Value, written: &Value, sent: &Value) {
    match patched {
        _ if patched == sent && !written.is_null() => patched.clone_from(written),
        Value::Object(fields) => fields.retain(|name, value| {
            let is_default = written.get(name).is_none() && sent.get(name) == Some(value);
            remove_defaults(value, &written[name], &sent[name]);
            !is_default
        }),
        Value::Array(list) if written.is_array() => {
            for (i, item) in list.iter_mut().enumerate() {
                let origin = match item.get("name") {
                    Some(name) if sent[i]["name"] != *name => {
                        items(sent).position(|other| other["name"] == *name)
                    }
                    _ => Some(i),
                };
                if let Some(at) = origin {
                    remove_defaults(item, &written[at], &sent[at]);
                }
            }
        }
        _ => {}
    }
}

/// Replaces each error that contains the expected one with it, so that a test need not depend on line numbers.
pub fn shorten_errors(output: &mut Value, expected: &Value) {
    let expected = Summary::of(expected).requests;

    for request in output.get_mut("requests").and_then(Value::as_array_mut).into_iter().flatten() {
        let actual = Summary::of(request);
        let longest_part = |which: usize| {
            let parts = expected.iter().filter(|it| it.title == actual.title).map(|it| it.errors()[which]);
            parts
                .filter(|part| !part.is_empty() && actual.errors()[which].contains(part))
                .max_by_key(|part| part.len())
        };
        let [of_plan, of_verdict] = [0, 1].map(longest_part);

        if let Some(error) = of_plan {
            merge_patch(request, &json!({ "plan": { "error": error } }));
        }
        if let Some(error) = of_verdict {
            merge_patch(request, &json!({ "error": error }));
        }
    }
}
