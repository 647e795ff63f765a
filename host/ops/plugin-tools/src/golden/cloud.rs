//! Runs cloud operations against scripted provider responses.

use super::{InputError, failure, list};
use crate::workbench::Workbench;
use orlop_apimachinery::json::pointer::text;
use orlop_plugin::cloud::{Https, Request, Response};
use orlop_plugin::{Compiled, PluginError};
use orlop_plugin_set::record::Failure;
use serde_json::{Value, json};
use std::sync::mpsc::{Sender, channel};

/// Returns a test's responses in order, and records the requests.
struct Script {
    responses: std::vec::IntoIter<Value>,
    sent: Sender<Value>,
}

impl Https for Script {
    fn send(&mut self, request: Request) -> Result<Response, String> {
        let mut sent = json!({ "request": format!("{} {}", request.method, request.url) });
        if !request.body.is_empty() {
            let text = || String::from_utf8_lossy(&request.body).into();
            sent["body"] = serde_json::from_slice(&request.body).unwrap_or_else(|_| text());
        }
        let _ = self.sent.send(sent);
        let response = self.responses.next().ok_or("the test has no more responses")?;
        if let Some(error) = response["error"].as_str() {
            return Err(error.to_owned());
        }
        let headers = response["headers"].as_object().into_iter().flatten();
        Ok(Response {
            status: response["status"].as_u64().and_then(|it| it.try_into().ok()).unwrap_or(200),
            headers: headers.map(|(name, value)| (name.to_lowercase(), text(value, "").to_owned())).collect(),
            body: match &response["body"] {
                Value::Null => Vec::new(),
                Value::String(text) => text.clone().into_bytes(),
                other => other.to_string().into_bytes(),
            },
        })
    }
}

pub(super) fn run(
    input: &Value,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
) -> Result<Value, InputError> {
    let failed = |e: PluginError| failure(&Failure { reason: e.reason().to_owned(), message: e.to_string() });
    let mut out = Vec::new();
    for (i, item) in list(input, "requests")?.iter().enumerate() {
        let operation = text(item, "/operation");
        if operation.is_empty() {
            return Err(InputError::missing(format!("requests[{i}].operation")));
        }
        let mut request = match &item["fields"] {
            fields @ (Value::Null | Value::Object(_)) => fields.clone(),
            _ => return Err(InputError::mismatch(format!("requests[{i}].fields"), "an object")),
        };
        request["operation"] = operation.into();
        request["cluster"] = "0123456789ab".into();
        request["endpoints"] = list(input, "endpoints")?.into();
        let responses = list(item, "responses")?;
        let known = &["status", "headers", "body", "error"];
        responses
            .iter()
            .try_for_each(|one| super::check_names(one, &format!("a response of requests[{i}]"), known))?;
        let mut instance = match workbench.open_cloud(plugin, config) {
            Ok(instance) => instance,
            Err(error) => return Ok(failed(error)),
        };
        instance.set_time(super::time(input)?);
        let (sent, seen) = channel();
        let script = Script { responses: Vec::from(responses).into_iter(), sent };
        let answer = instance.perform(request.to_string().as_bytes(), Box::new(script)).and_then(|answer| {
            orlop_cloud::check_answer(operation, &answer)
                .map_err(|error| PluginError::bad_output(error.to_string()))?;
            Ok(serde_json::from_slice::<Value>(&answer).unwrap_or_default())
        });
        let mut result = answer.map_or_else(failed, |answer| json!({ "answer": answer }));
        result["title"] = item.get("title").cloned().unwrap_or_else(|| operation.into());
        result["sent"] = seen.try_iter().collect();
        out.push(result);
    }
    Ok(json!({ "requests": out }))
}
