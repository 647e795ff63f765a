//! The steps of a controller's handler, which the host performs at once.

#[allow(
    unsafe_code,
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::panic,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated bindings"
)]
pub mod bindings;

pub(crate) use bindings::exports::orlop::handler::handler::{Condition, Input, Outcome};
pub(crate) use bindings::orlop::handler::steps::*;

use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_sdk::apimachinery::json::{list, text};
use serde_json::{Map, Value, json};

/// Answers a query in the form that [`crate::round::Round::ask`] takes.
pub(crate) fn answer(query: &Value) -> Result<Value, StepError> {
    let Some((kind, query)) = query.as_object().and_then(|fields| fields.iter().next()) else {
        return Ok(Value::Null);
    };
    let field = |name: &str| text(&query[name]).to_owned();

    match kind.as_str() {
        "get" => {
            let target = Target {
                api_version: field("apiVersion"),
                plural: field("resource"),
                namespace: field("namespace"),
                name: field("name"),
            };
            get_object(&target)?.map_or(Ok(Value::Null), |json| parse(&json))
        }
        "list" => {
            let index = query["index"].is_object().then(|| IndexKey {
                path: text(&query["index"]["path"]).to_owned(),
                value: text(&query["index"]["value"]).to_owned(),
            });
            let selection = Selection {
                api_version: field("apiVersion"),
                plural: field("resource"),
                namespace: field("namespace"),
                label_selector: field("labelSelector"),
                index,
            };
            list_objects(&selection)?.iter().map(|json| parse(json)).collect()
        }
        "image" => {
            let keys: Vec<String> =
                list(&query["publicKeys"]).iter().map(|key| text(key).to_owned()).collect();
            let image = look_up_image(&field("reference"), &keys)?;
            Ok(json!({ "digest": image.digest, "verified": image.verified }))
        }
        _ => send(query),
    }
}

fn send(query: &Value) -> Result<Value, StepError> {
    let field = |name: &str| text(&query[name]).to_owned();
    let headers = query["headers"].as_object().into_iter().flatten();
    let response = send_request(&Request {
        endpoint: field("endpoint"),
        method: field("method"),
        url: field("url"),
        headers: headers
            .map(|(name, value)| Header { name: name.clone(), value: text(value).to_owned() })
            .collect(),
        body: BASE64_STANDARD.decode(field("body")).map_err(|error| StepError::Failed(error.to_string()))?,
    })?;

    let headers: Map<String, Value> =
        response.headers.into_iter().map(|it| (it.name, it.value.into())).collect();
    Ok(
        json!({ "status": response.status, "headers": headers, "body": BASE64_STANDARD.encode(response.body) }),
    )
}

pub(crate) fn parse(json: &[u8]) -> Result<Value, StepError> {
    serde_json::from_slice(json).map_err(|error| StepError::Failed(format!("invalid object: {error}")))
}
