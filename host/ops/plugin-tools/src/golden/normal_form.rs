//! Gives the results of a plugin with `queries` a form that does not depend on its language or SDK.

use super::TestFailure;
use orlop_apimachinery::json::pointer::{items, text};
use serde_json::Value;

/// Where the output for a request has the error of a plan, and of a verdict.
const ERRORS: [&str; 2] = ["/plan/error", "/error"];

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

/// Shows a verdict's patch only by its effect. `written` is the test's object, and `sent` is the same with its defaults.
pub(super) fn verdict(result: &mut Value, written: &Value, sent: &Value) {
    let Value::Object(fields) = result else { return };
    fields.remove("patch");
    if let Some(mut patched) = fields.remove("object").filter(|patched| patched != sent) {
        remove_defaults(&mut patched, written, sent);
        fields.insert("object".to_owned(), patched);
    }

    if let Some(error) = fields.get("status").and_then(|status| status.get("error")).cloned() {
        fields.remove("allowed");
        fields.remove("status");
        fields.insert("error".to_owned(), error);
    }
}

/// Restores the written form of everything that the plugin has not changed.
fn remove_defaults(patched: &mut Value, written: &Value, sent: &Value) {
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
                        items(sent, "").position(|other| other["name"] == *name)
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
    let requests = output.get_mut("requests").and_then(Value::as_array_mut).into_iter().flatten();
    for request in requests {
        let title = request["title"].clone();
        for at in ERRORS {
            let Some(Value::String(error)) = request.pointer_mut(at) else { continue };
            let parts = items(expected, "/requests").filter(|it| it["title"] == title).map(|it| text(it, at));
            if let Some(part) =
                parts.filter(|part| !part.is_empty() && error.contains(part)).max_by_key(|part| part.len())
            {
                part.clone_into(error);
            }
        }
    }
}

/// Returns the requests for which the plugin could not decide, for example because of an exception.
pub fn decision_errors(output: &Value) -> impl Iterator<Item = TestFailure> {
    items(output, "/requests").filter_map(|request| {
        let message = ERRORS.iter().map(|at| text(request, at)).find(|error| !error.is_empty())?;
        Some(TestFailure { subject: text(request, "/title").to_owned(), message: message.to_owned() })
    })
}
