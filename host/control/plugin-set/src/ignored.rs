//! Reports the parts of a plugin's results that have no effect.
//!
//! A cluster warns in the plugin's log, and `orlop plugin test` fails. Results that cannot be parsed at all are left to
//! their consumers, which count them as failures.

use crate::vocabulary::{self, Known, NameError};
use orlop_apimachinery::{Status, raw};
use orlop_controller_manager::plan::{Op, Response, Write, ignored};
use orlop_plugin::admission::{Outcome, Request, Verdict};
use orlop_plugin::{Plugin, World, did_you_mean};
use serde_json::{Value, json};

/// The maximum number of messages about one result.
const MAX_MESSAGES: usize = 16;
/// A JSON patch is checked down to this depth. No built-in type is deeper.
const MAX_DEPTH: usize = 32;

/// Reports the messages that another function of this module found.
pub fn report<W: World>(plugin: &Plugin<W>, messages: impl IntoIterator<Item = String>) {
    for message in messages.into_iter().take(MAX_MESSAGES) {
        plugin.report_ignored(&message);
    }
}

/// Checks a controller's response, which was parsed from `text`.
pub fn in_plans(text: &[u8], response: &Response) -> impl Iterator<Item = String> {
    let mut outer = Vec::new();
    // The text is known to be valid.
    let _ = raw::Reader::document(text, |name, _| {
        if name != "plans" && outer.len() < MAX_MESSAGES {
            outer.push(format!("ignored: the response has the unknown field `{name}`; expected only plans"));
        }
        Ok(())
    });

    let plans = response.plans.iter().flat_map(ignored::in_plan).map(|found| found.to_string());
    let targets = response.plans.iter().flat_map(|plan| &plan.writes).filter_map(|write| in_target(write));
    outer.into_iter().chain(plans).chain(targets)
}

/// Checks a write of a scheduler plugin.
pub fn in_scheduler_write(text: &[u8]) -> Vec<String> {
    let Ok(write) = serde_json::from_slice::<Write>(text) else { return Vec::new() };
    let mut found: Vec<String> = ignored::in_write(&write).iter().map(ToString::to_string).collect();
    found.extend(in_target(&write));

    let for_controllers = [
        ("count", write.count.is_some()),
        ("parallel", write.parallel),
        ("event", write.event.is_some()),
        ("failureEvent", write.failure_event.is_some()),
    ];
    for (field, _) in for_controllers.into_iter().filter(|(_, is_set)| *is_set) {
        found.push(format!("ignored: a write has `{field}`, which only controllers can use"));
    }
    found
}

/// Checks the verdicts of an admission plugin.
pub fn in_verdicts(requests: &[Request], verdicts: &[Verdict]) -> impl Iterator<Item = String> {
    requests.iter().zip(verdicts).flat_map(|(request, verdict)| in_verdict(request, verdict))
}

fn in_verdict(request: &Request, verdict: &Verdict) -> Vec<String> {
    let mut found = Vec::new();
    if let Outcome::Deny(status) = &verdict.outcome
        && let Ok(status) = serde_json::from_slice(status)
    {
        found.extend(in_status(&status));
    }

    if let Ok(patch) = serde_json::from_slice(verdict.patch()) {
        let api_version = format!("{}/{}", request.group, request.version);
        let known = vocabulary::resource(api_version.trim_start_matches('/'), &request.resource);
        let error = known.ok().and_then(|known| in_body(known, &request.subresource, &patch));
        found.extend(error.map(|error| format!("ignored: the patch of a verdict: {error}")));
    }
    found
}

fn in_status(status: &Value) -> Vec<String> {
    let fields = ["apiVersion", "kind", "metadata", "status", "message", "reason", "details", "code"];
    let mut found = unknown_fields("the status of a verdict", status, &fields);

    let details = &status["details"];
    let fields = ["name", "group", "kind", "uid", "causes", "retryAfterSeconds"];
    found.extend(unknown_fields("`status.details`", details, &fields));
    found.extend(unknown_fields(
        "`status.details.causes`",
        &details["causes"],
        &["reason", "message", "field"],
    ));

    let parsed = serde_json::from_value::<Status>(status.clone());
    if !parsed.is_ok_and(|status| matches!(status.code, 0 | 400..=599)) {
        found
            .push("refused: the status of a verdict must be a Status with a code from 400 to 599".to_owned());
    }
    found
}

/// Checks a cloud plugin's response to a request.
#[must_use]
pub fn in_cloud_response(request: &[u8], response: &[u8]) -> Vec<String> {
    let [Ok(request), Ok(response)] = [request, response].map(serde_json::from_slice::<Value>) else {
        return Vec::new();
    };
    let operation = orlop_apimachinery::json::text(&request["operation"]);
    unknown_fields(
        &format!("the result of {operation}"),
        &response["done"],
        orlop_cloud::result_fields(operation),
    )
}

/// Checks a planner's response. The scheduler rejects unknown fields everywhere except in `preferredDevices`.
#[must_use]
pub fn in_planner_response(response: &[u8]) -> Vec<String> {
    let text = str::from_utf8(response).ok().filter(|text| text.contains("\"preferredDevices\""));
    let Some(Ok(response)) = text.map(serde_json::from_str::<Value>) else { return Vec::new() };
    unknown_fields("`preferredDevices`", &response["plan"]["preferredDevices"], &["group", "selector"])
}

/// Checks an object, or each object of a list.
fn unknown_fields(subject: &str, value: &Value, known: &[&str]) -> Vec<String> {
    let objects = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let fields = objects.iter().filter_map(Value::as_object).flatten();
    let unknown = fields.filter(|(name, value)| !value.is_null() && !known.contains(&name.as_str()));
    let describe = |(name, _): (&String, _)| {
        format!(
            "ignored: {subject} has the unknown field `{name}`{}",
            did_you_mean(name, known.iter().copied())
        )
    };
    unknown.take(MAX_MESSAGES).map(describe).collect()
}

/// Checks a write against the built-in type that it addresses.
fn in_target(write: &Write) -> Option<String> {
    if write.op == Op::Event {
        return None;
    }
    let subject = || format!("a write ({} {})", write.op.verb(), write.resource);
    let known = match vocabulary::resource(&write.api_version, &write.resource) {
        Ok(known) => known,
        Err(error) => return Some(format!("refused: {}: {error}", subject())),
    };

    if write.op != Op::Create && write.namespace.is_empty() && known.is_namespaced() == Some(true) {
        return Some(format!("refused: {} has no `namespace`", subject()));
    }
    let error = in_body(known, &write.subresource, &write.body)?;
    Some(format!("ignored: the body of {}: {error}", subject()))
}

/// Finds a field of an object or a patch that the API server would drop.
fn in_body(known: Known, subresource: &str, body: &Value) -> Option<NameError> {
    let (Known::Type(id), "" | "status") = (known, subresource) else { return None };
    match body {
        Value::Array(patch) => {
            patch.iter().filter_map(written).find_map(|it| vocabulary::fields(id, &it).err())
        }
        object => vocabulary::fields(id, object).err(),
    }
}

/// Returns an object that has only what one operation of a JSON patch writes.
fn written(operation: &Value) -> Option<Value> {
    let path = operation["path"].as_str().filter(|path| path.matches('/').count() <= MAX_DEPTH)?;
    let wrap = |inner: Value, step: &str| {
        if step == "-" || step.parse::<usize>().is_ok() { json!([inner]) } else { json!({ step: inner }) }
    };
    Some(path.strip_prefix('/')?.rsplit('/').fold(operation["value"].clone(), wrap))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_names(found: impl IntoIterator<Item = String>, names: &[&str]) {
        let found: Vec<String> = found.into_iter().collect();
        assert_eq!(found.len(), names.len(), "{found:#?}");
        assert!(found.iter().zip(names).all(|(message, name)| message.contains(name)), "{found:#?}");
    }

    #[test]
    fn every_level_of_a_controller_response_is_checked() {
        let patch = |body: Value| json!({ "op": "patch", "apiVersion": "v1", "resource": "pods", "namespace": "n", "name": "a", "body": body });
        let writes = [
            patch(json!({ "spec": { "containers": [{ "name": "a", "$patch": "delete" }] } })),
            patch(json!({ "metadata": { "lables": {} } })),
            patch(json!([{ "op": "add", "path": "/spec/containers/0/imag", "value": "a" }])),
            json!({ "op": "deleteCollection", "apiVersion": "v1", "resource": "pods" }),
        ];
        let text = json!({ "error": "e", "plans": [{ "requeueAfter": 5, "writes": writes }] }).to_string();
        let response = Response::parse(text.as_bytes(), 1).unwrap();
        assert_names(
            in_plans(text.as_bytes(), &response),
            &["`error`", "requeueAfter", "lables", "imag`", "`namespace`"],
        );
    }

    #[test]
    fn results_of_the_other_kinds_are_checked() {
        assert_names(in_status(&json!({ "mesage": "no", "code": 200 })), &["`message`?", "400 to 599"]);
        assert_names(in_status(&json!(Status::bad_request("no"))), &[]);

        let write = br#"{"op": "create", "apiVersion": "v1", "resource": "pods", "body": {}, "count": 2}"#;
        assert_names(in_scheduler_write(write), &["`count`"]);

        let instances = br#"{"done": [{"id": "a://b", "zones": "z"}]}"#;
        assert_names(in_cloud_response(br#"{"operation": "listInstances"}"#, instances), &["`zone`?"]);

        let plan = br#"{"plan": {"preferredDevices": [{"group": 1, "selector": "true", "weight": 2}]}}"#;
        assert_names(in_planner_response(plan), &["`weight`"]);
    }
}
