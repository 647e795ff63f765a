//! Bindings of `orlop:handler@1`.
//!
//! The host's tools store and compare every controller's call as a JSON request and a JSON plan. This module converts
//! those to and from the interface's records. In a handler's plan, `writes` lists the steps that have already happened.

use crate::error::PluginError;
use bindings::exports::orlop::handler::handler::{Condition, Failure, Input, Outcome};
use bindings::orlop::handler::steps::Target;
use orlop_apimachinery::json::text;
use orlop_apimachinery::raw;
use serde_json::{Value, json};

pub(super) mod bindings {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wasmtime::component::bindgen!({
        path: "../../wit/handler",
        world: "controller",
        imports: { default: trappable },
    });
}

/// Returns a member that is not null. Unlike in stored objects, the keys of a request are not sorted.
pub(super) fn find<'j>(json: &'j [u8], name: &str) -> Option<&'j [u8]> {
    let (_, value) = raw::members(json).find(|(key, _)| *key == name.as_bytes())?;
    Some(value).filter(|value| *value != b"null")
}

/// Converts a request with one item.
pub(super) fn input(request: &[u8]) -> Input {
    let item = find(request, "items").and_then(|items| raw::items(items).next()).unwrap_or_default();
    let member = |name| find(item, name);
    let parse = |json: Option<&[u8]>| -> Value {
        json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
    };

    let key = parse(member("key"));
    let failure = parse(member("failure"));
    Input {
        key: Target {
            api_version: text(&key["apiVersion"]).to_owned(),
            plural: text(&key["resource"]).to_owned(),
            namespace: text(&key["namespace"]).to_owned(),
            name: text(&key["name"]).to_owned(),
        },
        now: parse(find(request, "now")).as_u64().unwrap_or(0),
        object: member("object").map(Vec::from),
        children: member("children").into_iter().flat_map(raw::items).map(Vec::from).collect(),
        finalizing: parse(member("finalizing")) == true,
        attempt: parse(member("attempt")).as_u64().and_then(|count| count.try_into().ok()).unwrap_or(0),
        failure: failure.is_object().then(|| Failure {
            op: text(&failure["op"]).to_owned(),
            plural: text(&failure["resource"]).to_owned(),
            reason: text(&failure["reason"]).to_owned(),
            message: text(&failure["message"]).to_owned(),
        }),
        memo: member("memo").map(Vec::from),
    }
}

/// Names a key as the host's own log lines do.
pub(super) fn path(Target { namespace, name, .. }: &Target) -> String {
    if namespace.is_empty() { name.clone() } else { format!("{namespace}/{name}") }
}

/// Returns the response for an outcome.
pub(super) fn response(outcome: Outcome, writes: Vec<Value>) -> Result<Vec<u8>, PluginError> {
    let parse = |field: &str, json: &[u8]| {
        serde_json::from_slice::<Value>(json)
            .map_err(|error| PluginError::bad_output(format!("invalid JSON in `{field}`: {error}")))
    };

    let mut plan = json!({});
    plan["writes"] = writes.into();
    plan["conditions"] = outcome.conditions.iter().map(condition).collect();
    for (field, json) in [("status", &outcome.status), ("memo", &outcome.memo)] {
        if let Some(json) = json {
            plan[field] = parse(field, json)?;
        }
    }

    if let Some(error) = outcome.error {
        // An empty message would mean success.
        plan["error"] = if error.is_empty() { "unknown error" } else { &error }.into();
    } else {
        plan["afterMilliseconds"] = outcome.requeue_after.into();
        if let Some(children) = outcome.children {
            plan["children"] =
                children.into_iter().map(|json| parse("children", &json)).collect::<Result<_, _>>()?;
        }
    }
    Ok(format!(r#"{{"plans":[{plan}]}}"#).into_bytes())
}

fn condition(condition: &Condition) -> Value {
    let status = match condition.status {
        Some(true) => "True",
        Some(false) => "False",
        None => "Unknown",
    };
    json!({ "type": condition.kind, "status": status, "reason": condition.reason, "message": condition.message })
}
