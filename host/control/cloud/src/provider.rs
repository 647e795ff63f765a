//! The operations of a cloud plugin and their valid responses, as described in `wit/cloud/cloud.wit`.

use crate::session::{IsLeader, Session};
use orlop_apimachinery::{ErrorChain, names};
use orlop_client::ApiError;
use orlop_gateway::CloudEndpoints;
use orlop_plugin::PluginError;
use orlop_plugin::cloud::Https;
use orlop_plugin::manifest::cloud::Feature;
use orlop_types::DecodeError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The maximum length, in characters, of a plugin's message that is shown to users.
const MAX_MESSAGE_CHARS: usize = 600;

/// A plugin's response violates the cloud interface. The plugin's author must fix it.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    /// The JSON is invalid or has the wrong shape. The message can quote the plugin, so it is truncated.
    #[error("{:.MAX_MESSAGE_CHARS$}", .0.to_string())]
    Json(serde_json::Error),
    /// A field has an invalid value.
    #[error("{value:.100} is not a valid {expected}")]
    Field {
        /// What the field must contain.
        expected: &'static str,
        /// The value in the response.
        value: String,
    },
    /// A load balancer ingress has no address.
    #[error("a load balancer ingress must have an ip or a hostname")]
    EmptyIngress,
}

/// A plugin could not complete an operation. The loops retry with backoff.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The plugin was not called because it is suspended.
    #[error("it is suspended after repeated failures; see `orlop plugin status`")]
    Suspended,
    /// The call failed.
    #[error(transparent)]
    Plugin(#[from] PluginError),
    /// The response is invalid.
    #[error(transparent)]
    Response(#[from] ResponseError),
    /// The thread that ran the plugin panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Validates a plugin's response.
pub type Check<'a> = &'a dyn Fn(&[u8]) -> Result<(), ResponseError>;

/// Runs the code of a plugin.
pub trait Sandbox: Send + Sync + 'static {
    /// Runs one operation in a fresh instance and blocks until it ends.
    ///
    /// # Errors
    /// Fails if the plugin is suspended, if the call fails, or if `check` rejects the response.
    fn perform(
        &self,
        request: &[u8],
        https: Box<dyn Https>,
        check: Check<'_>,
    ) -> Result<Vec<u8>, SandboxError>;
}

/// The active revision of a cloud plugin.
pub struct Cloud {
    /// The name of its Plugin object.
    pub name: String,
    /// The features that it implements.
    pub features: Vec<Feature>,
    /// The endpoints that it may call.
    pub endpoints: Arc<CloudEndpoints>,
    /// Its code.
    pub sandbox: Box<dyn Sandbox>,
}

/// Why a reconcile did not complete.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Incomplete {
    /// Work is in progress elsewhere. Holds a progress message for the user.
    Wait(String),
    /// The reconcile failed. Holds the message for the status or Event, which usually comes from the plugin or the API
    /// server.
    Failed(String),
    /// An object has changed since it was read.
    Stale,
}

impl From<ApiError> for Incomplete {
    fn from(error: ApiError) -> Self {
        if error.is_conflict() { Self::Stale } else { Self::Failed(error.to_string()) }
    }
}

impl From<DecodeError> for Incomplete {
    fn from(error: DecodeError) -> Self {
        ApiError::from(error).into()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Answer<T> {
    Done(T),
    Wait(String),
    Error(String),
}

/// The result of an operation.
pub(crate) trait Outcome: DeserializeOwned + Send + 'static {
    /// Validates the result beyond its JSON shape.
    fn check(&self) -> Result<(), ResponseError> {
        Ok(())
    }
}

impl Outcome for () {}

impl<T: Outcome> Outcome for Vec<T> {
    fn check(&self) -> Result<(), ResponseError> {
        self.iter().try_for_each(T::check)
    }
}

impl<T: Outcome> Outcome for Option<T> {
    fn check(&self) -> Result<(), ResponseError> {
        self.iter().try_for_each(T::check)
    }
}

fn ensure(holds: bool, expected: &'static str, value: &str) -> Result<(), ResponseError> {
    if holds { Ok(()) } else { Err(ResponseError::Field { expected, value: value.to_owned() }) }
}

fn is_id(id: &str) -> bool {
    (1..=512).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_graphic())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum State {
    Running,
    Stopped,
    Unknown,
}

/// A machine of the provider.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Machine {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) state: State,
    #[serde(default, rename = "type")]
    kind: String,
    #[serde(default)]
    region: String,
    #[serde(default)]
    zone: String,
}

impl Machine {
    /// Returns the labels for its Node.
    pub(crate) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = [
            ("node.kubernetes.io/instance-type", self.kind.as_str()),
            ("topology.kubernetes.io/region", &self.region),
            ("topology.kubernetes.io/zone", &self.zone),
        ];
        all.into_iter().filter(|(_, value)| !value.is_empty() && names::label_value(value).is_empty())
    }
}

impl Outcome for Machine {
    fn check(&self) -> Result<(), ResponseError> {
        ensure(is_id(&self.id) && self.id.contains("://"), "id of the form SCHEME://ANYTHING", &self.id)?;
        ensure((1..=253).contains(&self.name.len()), "node name", &self.name)
    }
}

/// The address of a load balancer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Ingress {
    #[serde(skip_serializing_if = "Option::is_none")]
    ip: Option<std::net::IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hostname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip_mode: Option<String>,
}

impl Outcome for Ingress {
    fn check(&self) -> Result<(), ResponseError> {
        if self.ip.is_some() || self.hostname.is_some() { Ok(()) } else { Err(ResponseError::EmptyIngress) }
    }
}

/// A volume of the provider.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Disk {
    pub(crate) id: String,
    pub(crate) bytes: i64,
    #[serde(default)]
    pub(crate) topology: BTreeMap<String, String>,
}

impl Outcome for Disk {
    fn check(&self) -> Result<(), ResponseError> {
        ensure(is_id(&self.id), "volume id", &self.id)
    }
}

/// The device at which a volume is attached.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Attached {
    pub(crate) device: String,
}

impl Outcome for Attached {
    fn check(&self) -> Result<(), ResponseError> {
        let device = &self.device;
        ensure(is_id(device) && device.starts_with("/dev/") && !device.contains(".."), "device", device)
    }
}

fn read<T: Outcome>(answer: &[u8]) -> Result<Result<T, Incomplete>, ResponseError> {
    let cut = |message: String| message.chars().take(MAX_MESSAGE_CHARS).collect::<String>();
    Ok(match serde_json::from_slice::<Answer<T>>(answer).map_err(ResponseError::Json)? {
        Answer::Done(result) => result.check().map(|()| Ok(result))?,
        Answer::Wait(reason) => Err(Incomplete::Wait(cut(reason))),
        Answer::Error(reason) => Err(Incomplete::Failed(cut(reason))),
    })
}

/// Validates a response to an operation as a cluster would.
///
/// # Errors
/// See [`ResponseError`].
pub fn check_answer(operation: &str, answer: &[u8]) -> Result<(), ResponseError> {
    match operation {
        "listInstances" => read::<Vec<Machine>>(answer).map(drop),
        "getInstance" => read::<Option<Machine>>(answer).map(drop),
        "ensureInstance" => read::<Machine>(answer).map(drop),
        "ensureLoadBalancer" => read::<Vec<Ingress>>(answer).map(drop),
        "createVolume" => read::<Disk>(answer).map(drop),
        "attachVolume" => read::<Attached>(answer).map(drop),
        _ => read::<()>(answer).map(drop),
    }
}

/// What a plugin receives.
#[derive(Serialize)]
struct Request<'a> {
    operation: &'a str,
    cluster: &'a str,
    endpoints: Value,
    #[serde(flatten)]
    fields: Value,
}

/// A plugin on the master that leads.
pub(crate) struct Provider {
    pub(crate) cloud: Arc<Cloud>,
    pub(crate) leads: IsLeader,
    /// The cluster's name at the provider.
    pub(crate) cluster: String,
}

impl Provider {
    /// Runs an operation. Cancel-safe: no further request is sent once the future is dropped.
    pub(crate) async fn call<T: Outcome>(&self, operation: &str, fields: Value) -> Result<T, Incomplete> {
        self.call_with_token(operation, fields, None).await
    }

    /// Like [`Self::call`], with the join token of a new machine.
    pub(crate) async fn call_with_token<T: Outcome>(
        &self,
        operation: &str,
        fields: Value,
        token: Option<String>,
    ) -> Result<T, Incomplete> {
        let endpoints = self.cloud.endpoints.urls().into();
        let request = json!(Request { operation, cluster: &self.cluster, endpoints, fields });

        let cancel = CancellationToken::new();
        let cloud = self.cloud.clone();
        let https =
            Box::new(Session::new(cloud.endpoints.clone(), self.leads.clone(), token, cancel.clone()));
        let _cancel_on_drop = cancel.drop_guard();
        let perform = move || {
            let check = |answer: &[u8]| read::<T>(answer).map(drop);
            let response = cloud.sandbox.perform(request.to_string().as_bytes(), https, &check)?;
            read::<T>(&response).map_err(SandboxError::from)
        };
        let answer = tokio::task::spawn_blocking(perform).await.unwrap_or_else(|e| Err(e.into()));
        answer.map_err(|error| {
            Incomplete::Failed(format!("the plugin {} failed: {}", self.cloud.name, ErrorChain(&error)))
        })?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_missing_result_is_not_treated_as_null() {
        assert!(matches!(read::<Option<Machine>>(br#"{"done": null}"#), Ok(Ok(None))));
        for answer in ["{}", "null", "", r#"{"done": {}}"#, r#"{"done": null, "error": "x"}"#] {
            assert!(read::<Option<Machine>>(answer.as_bytes()).is_err(), "{answer}");
        }
    }

    #[test]
    fn a_result_with_an_unknown_field_is_refused() {
        for (operation, result) in [
            ("listInstances", r#"[{"id": "a://b", "name": "b", "state": "running", "extra": 1}]"#),
            ("ensureLoadBalancer", r#"[{"ip": "192.0.2.1", "extra": 1}]"#),
            ("createVolume", r#"{"id": "a", "bytes": 1, "extra": 1}"#),
            ("attachVolume", r#"{"device": "/dev/sdb", "extra": 1}"#),
        ] {
            let error = check_answer(operation, format!(r#"{{"done": {result}}}"#).as_bytes()).unwrap_err();
            assert!(format!("{error:?}").contains("unknown field `extra`"), "{operation}: {error:?}");
        }
    }

    #[test]
    fn a_device_is_below_dev() {
        let check = |path: &str| {
            check_answer("attachVolume", format!(r#"{{"done":{{"device":"{path}"}}}}"#).as_bytes())
        };
        assert!(check("/dev/sdb").is_ok());
        assert!(check("/dev/../etc").is_err() && check("/etc").is_err() && check("-o").is_err());
    }

    proptest! {
        #[test]
        fn no_response_causes_a_panic(answer in r#"\{"(done|wait|error)":(\[|\]|\{|\}|"id":|"name":|"state":|"running"|"\PC{0,9}"|1|,|null){0,14}\}"#) {
            for operation in ["listInstances", "getInstance", "ensureLoadBalancer", "createVolume", "attachVolume", ""] {
                let _ = check_answer(operation, answer.as_bytes());
            }
        }
    }
}
