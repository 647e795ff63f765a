//! Finds the unknown fields in plugins' results that parsing them does not reject.
//!
//! Clusters and `orlop plugin test` share these checks. A result that cannot be parsed at all is left to its consumer.

use crate::vocabulary::{self, Known, NameError};
use orlop_apimachinery::Status;
use orlop_controller_manager::plan::{self, InvalidWrite, Op, Write};
use orlop_plugin::admission::{Outcome, Request, Verdict};
use orlop_plugin::{PluginError, did_you_mean};
use serde::Deserialize;
use serde_json::{Value, json};

/// A JSON patch is checked down to this depth. No built-in type is deeper.
const MAX_DEPTH: usize = 32;

/// Why a result is refused. The author must fix the plugin.
#[derive(Debug, thiserror::Error)]
pub enum ResultError {
    #[error("{subject} has the unknown field `{field:.64}`{hint}")]
    UnknownField { subject: &'static str, field: String, hint: String },
    #[error("the status of a verdict must be a Status with a code from 400 to 599")]
    InvalidStatus,
    #[error("the patch of a verdict: {0}")]
    Patch(NameError),
    #[error(transparent)]
    Write(#[from] InvalidWrite),
    #[error("a write has `{0}`, which only controllers can use")]
    OnlyForControllers(&'static str),
    #[error("a write ({verb} {resource}): {error}")]
    Target { verb: &'static str, resource: String, error: NameError },
    #[error("a write ({verb} {resource}) has no `namespace`")]
    NoNamespace { verb: &'static str, resource: String },
}

impl From<ResultError> for PluginError {
    fn from(error: ResultError) -> Self {
        Self::bad_output(error.to_string())
    }
}

/// Checks a write of a scheduler plugin, apart from its target and body.
///
/// # Errors
/// Names the first field that is wrong.
pub fn check_scheduler_write(write: &Write) -> Result<(), ResultError> {
    plan::check_write(write)?;

    let for_controllers = [
        ("count", write.count.is_some()),
        ("parallel", write.parallel),
        ("event", write.event.is_some()),
        ("failureEvent", write.failure_event.is_some()),
    ];
    match for_controllers.into_iter().find(|(_, is_set)| *is_set) {
        Some((field, _)) => Err(ResultError::OnlyForControllers(field)),
        None => Ok(()),
    }
}

/// Checks a write against the built-in type that it addresses. In a cluster, the API server does that.
///
/// # Errors
/// If the resource or a field of the body is unknown, or the namespace is missing.
pub fn check_target(write: &Write) -> Result<(), ResultError> {
    if write.op == Op::Event {
        return Ok(());
    }

    let verb = write.op.verb();
    let invalid = |error| ResultError::Target { verb, resource: write.resource.clone(), error };
    let known = vocabulary::resource(&write.api_version, &write.resource).map_err(invalid)?;
    if write.op != Op::Create && write.namespace.is_empty() && known.is_namespaced() == Some(true) {
        return Err(ResultError::NoNamespace { verb, resource: write.resource.clone() });
    }
    in_body(known, &write.subresource, &write.body).map(invalid).map_or(Ok(()), Err)
}

/// Checks the patch and the denial of a verdict.
///
/// # Errors
/// See [`check_patch`] and [`check_denial`].
pub fn check_verdict(request: &Request, verdict: &Verdict) -> Result<(), ResultError> {
    match &verdict.outcome {
        Outcome::Deny(status) => check_denial(status),
        _ => check_patch(request, verdict),
    }
}

/// Checks the patch of a verdict against the built-in type of the request.
///
/// # Errors
/// Names a field that the API server would drop.
pub fn check_patch(request: &Request, verdict: &Verdict) -> Result<(), ResultError> {
    let Ok(patch) = serde_json::from_slice(verdict.patch()) else { return Ok(()) };
    let api_version = format!("{}/{}", request.group, request.version);
    let Ok(known) = vocabulary::resource(api_version.trim_start_matches('/'), &request.resource) else {
        return Ok(());
    };

    in_body(known, &request.subresource, &patch).map(ResultError::Patch).map_or(Ok(()), Err)
}

/// Checks the JSON of the Status with which a plugin denies a request.
///
/// # Errors
/// If it has an unknown field, or is not the Status of an error.
pub fn check_denial(status: &[u8]) -> Result<(), ResultError> {
    #[derive(Deserialize)]
    struct Denial {
        #[serde(default)]
        details: Value,
    }
    #[derive(Deserialize)]
    struct Details {
        causes: Value,
    }

    let Ok(status) = serde_json::from_slice::<Value>(status) else { return Ok(()) };
    let fields = ["apiVersion", "kind", "metadata", "status", "message", "reason", "details", "code"];
    check_fields("the status of a verdict", &status, &fields)?;

    let Denial { details } = Denial::deserialize(&status).map_err(|_| ResultError::InvalidStatus)?;
    check_fields(
        "`status.details`",
        &details,
        &["name", "group", "kind", "uid", "causes", "retryAfterSeconds"],
    )?;
    if let Ok(Details { causes }) = Details::deserialize(&details) {
        check_fields("`status.details.causes`", &causes, &["reason", "message", "field"])?;
    }

    match serde_json::from_value(status) {
        Ok(Status { code: 0 | 400..=599, .. }) => Ok(()),
        _ => Err(ResultError::InvalidStatus),
    }
}

/// Checks a planner's response. The scheduler rejects unknown fields everywhere except in `preferredDevices`.
///
/// # Errors
/// Names the first unknown field.
pub fn check_planner_response(response: &[u8]) -> Result<(), ResultError> {
    #[derive(Deserialize)]
    struct Response {
        plan: Plan,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Plan {
        preferred_devices: Value,
    }

    let text = str::from_utf8(response).ok().filter(|text| text.contains("\"preferredDevices\""));
    let Some(Ok(Response { plan })) = text.map(serde_json::from_str) else { return Ok(()) };
    check_fields("`preferredDevices`", &plan.preferred_devices, &["group", "selector"])
}

/// Checks an object, or each object of a list. A field that is null counts as absent.
fn check_fields(subject: &'static str, value: &Value, known: &[&str]) -> Result<(), ResultError> {
    let objects = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let mut fields = objects.iter().filter_map(Value::as_object).flatten();

    match fields.find(|(name, value)| !value.is_null() && !known.contains(&name.as_str())) {
        Some((field, _)) => {
            let hint = did_you_mean(field, known.iter().copied());
            Err(ResultError::UnknownField { subject, field: field.clone(), hint })
        }
        None => Ok(()),
    }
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
    #[derive(Deserialize)]
    struct Operation {
        path: String,
        #[serde(default)]
        value: Value,
    }

    let operation =
        Operation::deserialize(operation).ok().filter(|it| it.path.matches('/').count() <= MAX_DEPTH)?;
    let wrap = |inner: Value, step: &str| {
        if step == "-" || step.parse::<usize>().is_ok() { json!([inner]) } else { json!({ step: inner }) }
    };
    Some(operation.path.strip_prefix('/')?.rsplit('/').fold(operation.value, wrap))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_names(result: Result<(), ResultError>, name: &str) {
        let message = result.unwrap_err().to_string();
        assert!(message.contains(name), "{message}");
    }

    fn write(op: &str, namespace: &str, body: Value) -> Write {
        let write =
            json!({ "op": op, "apiVersion": "v1", "resource": "pods", "namespace": namespace, "body": body });
        serde_json::from_value(write).unwrap()
    }

    #[test]
    fn a_write_is_checked_against_its_type() {
        let patch = |body| check_target(&write("patch", "n", body));
        patch(json!({ "spec": { "containers": [{ "name": "a", "$patch": "delete" }] } })).unwrap();
        assert_names(patch(json!({ "metadata": { "lables": {} } })), "lables");
        assert_names(
            patch(json!([{ "op": "add", "path": "/spec/containers/0/imag", "value": "a" }])),
            "imag`",
        );
        assert_names(check_target(&write("deleteCollection", "", Value::Null)), "`namespace`");
    }

    #[test]
    fn results_of_the_other_kinds_are_checked() {
        assert_names(check_denial(br#"{"mesage": "no"}"#), "`message`?");
        assert_names(check_denial(br#"{"code": 200}"#), "400 to 599");
        check_denial(json!(Status::bad_request("no")).to_string().as_bytes()).unwrap();

        let create = write("create", "", json!({}));
        check_scheduler_write(&create).unwrap();
        assert_names(check_scheduler_write(&Write { count: Some(2), ..create }), "`count`");

        let plan = br#"{"plan": {"preferredDevices": [{"group": 1, "selector": "true", "weight": 2}]}}"#;
        assert_names(check_planner_response(plan), "`weight`");
    }
}
