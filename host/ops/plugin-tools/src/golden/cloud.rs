//! Runs cloud operations against scripted provider responses.

use super::format::{self, present, time_in_milliseconds};
use super::{InputError, TestInput, failure};
use crate::head::lenient;
use crate::workbench::{CheckObject, Workbench};
use orlop_apimachinery::json::text;
use orlop_plugin::cloud::{Https, Request, Response};
use orlop_plugin::{Compiled, Manifest, PluginError};
use orlop_plugin_set::record::Failure;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::sync::mpsc::{Sender, channel};

/// The input of a cloud plugin's test.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct CloudInput {
    #[serde(rename = "config")]
    _config: IgnoredAny,
    #[serde(deserialize_with = "time_in_milliseconds")]
    now: Option<u64>,
    endpoints: Vec<String>,
    requests: Vec<CloudRequest>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CloudRequest {
    #[serde(deserialize_with = "present")]
    title: Option<Value>,
    operation: String,
    fields: Map<String, Value>,
    /// Each is a [`ProviderResponse`].
    responses: Vec<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ProviderResponse {
    status: Option<u16>,
    /// A value that is not a string is sent as an empty one.
    headers: Map<String, Value>,
    /// A string is sent as it is, and anything else as JSON.
    body: Value,
    #[serde(deserialize_with = "lenient")]
    error: Option<String>,
}

impl TestInput for CloudInput {
    fn prepare(&mut self, _: &Manifest, _: CheckObject) -> Result<(), InputError> {
        Ok(())
    }
}

/// What the plugin receives.
#[derive(Serialize)]
struct Operation<'a> {
    // A later field replaces an earlier one, so the test cannot change the next three.
    #[serde(flatten)]
    fields: &'a Map<String, Value>,
    operation: &'a str,
    cluster: &'a str,
    endpoints: &'a [String],
}

/// The output for a request.
#[derive(Serialize)]
struct Output {
    title: Value,
    sent: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    answer: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<Failure>,
}

/// Returns a test's responses in order, and records the requests.
struct Script {
    responses: std::vec::IntoIter<ProviderResponse>,
    sent: Sender<Value>,
}

impl Https for Script {
    fn send(&mut self, request: Request) -> Result<Response, String> {
        let line = format!("{} {}", request.method, request.url);
        let _ = self.sent.send(match serde_json::from_slice::<Value>(&request.body) {
            Ok(body) => json!({ "request": line, "body": body }),
            Err(_) if request.body.is_empty() => json!({ "request": line }),
            Err(_) => json!({ "request": line, "body": String::from_utf8_lossy(&request.body) }),
        });

        let ProviderResponse { status, headers, body, error } =
            self.responses.next().ok_or("the test has no more responses")?;
        if let Some(error) = error {
            return Err(error);
        }

        Ok(Response {
            status: status.unwrap_or(200),
            headers: headers
                .iter()
                .map(|(name, value)| (name.to_lowercase(), text(value).to_owned()))
                .collect(),
            body: match body {
                Value::Null => Vec::new(),
                Value::String(text) => text.into_bytes(),
                other => other.to_string().into_bytes(),
            },
        })
    }
}

pub(super) fn run(
    input: &CloudInput,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
) -> Result<Value, InputError> {
    let describe =
        |error: &PluginError| Failure { reason: error.reason().to_owned(), message: error.to_string() };

    let mut outputs = Vec::new();
    for (i, CloudRequest { title, operation, fields, responses }) in input.requests.iter().enumerate() {
        if operation.is_empty() {
            return Err(InputError::missing(format!("requests[{i}].operation")));
        }
        let at = format!("a response of requests[{i}]");
        let responses: Vec<_> = responses.iter().map(|it| format::read(&at, it)).collect::<Result<_, _>>()?;

        let mut instance = match workbench.open_cloud(plugin, config) {
            Ok(instance) => instance,
            Err(error) => return Ok(failure(&describe(&error))),
        };
        instance.set_time(input.now);

        let (sent, seen) = channel();
        let script = Script { responses: responses.into_iter(), sent };
        let request =
            json!(Operation { fields, operation, cluster: "0123456789ab", endpoints: &input.endpoints });
        let answer = instance.perform(request.to_string().as_bytes(), Box::new(script)).and_then(|answer| {
            orlop_cloud::check_answer(operation, &answer)
                .map_err(|error| PluginError::bad_output(error.to_string()))?;
            Ok(serde_json::from_slice::<Value>(&answer).unwrap_or_default())
        });

        outputs.push(Output {
            title: title.clone().unwrap_or_else(|| json!(operation)),
            sent: seen.try_iter().collect(),
            failure: answer.as_ref().err().map(describe),
            answer: answer.ok(),
        });
    }
    Ok(json!({ "requests": outputs }))
}
