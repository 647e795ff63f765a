//! A cloud plugin as the loops see it: operations, and what they may answer. `wit/cloud/cloud.wit` describes both.

use crate::endpoint::Endpoint;
use crate::gateway::Gateway;
use orlop_apimachinery::names;
use orlop_plugin::cloud::Https;
use orlop_plugin::manifest::cloud::Feature;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Longest text of a plugin that is passed on to users, in characters.
const MAX_SAID: usize = 600;

/// Looks at an answer, and says what is wrong with it.
pub type Check<'a> = &'a dyn Fn(&[u8]) -> Result<(), String>;

/// Runs the code of a plugin.
pub trait Sandbox: Send + Sync + 'static {
    /// Does one operation in an instance of its own; blocks. What `check` refuses is a failure of the plugin.
    ///
    /// # Errors
    /// How the plugin failed.
    fn perform(&self, request: &[u8], https: Box<dyn Https>, check: Check<'_>) -> Result<Vec<u8>, String>;
}

/// The active revision of a cloud plugin.
pub struct Cloud {
    /// Of its Plugin object.
    pub name: String,
    /// What it can do.
    pub features: Vec<Feature>,
    /// Where its requests may go.
    pub endpoints: Vec<Endpoint>,
    /// Its code.
    pub sandbox: Box<dyn Sandbox>,
}

/// Why something is not done yet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Somebody is at work.
    Wait(String),
    /// The user should know.
    Failed(String),
    /// An object has changed since it was read.
    Stale,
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
    /// What is wrong with it, beyond its form.
    fn check(&self) -> Result<(), String> {
        Ok(())
    }
}

impl Outcome for () {}

impl<T: Outcome> Outcome for Vec<T> {
    fn check(&self) -> Result<(), String> {
        self.iter().try_for_each(T::check)
    }
}

impl<T: Outcome> Outcome for Option<T> {
    fn check(&self) -> Result<(), String> {
        self.iter().try_for_each(T::check)
    }
}

fn ensure(holds: bool, what: &str, value: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{value:.100} is no {what}")) }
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
    /// What its Node gets.
    pub(crate) fn labels(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("node.kubernetes.io/instance-type", self.kind.as_str()),
            ("topology.kubernetes.io/region", &self.region),
            ("topology.kubernetes.io/zone", &self.zone),
        ];
        all.into_iter().filter(|(_, value)| !value.is_empty() && names::label_value(value).is_empty())
    }
}

impl Outcome for Machine {
    fn check(&self) -> Result<(), String> {
        ensure(is_id(&self.id) && self.id.contains("://"), "id of the form SCHEME://ANYTHING", &self.id)?;
        ensure((1..=253).contains(&self.name.len()), "name of a node", &self.name)
    }
}

/// Where a load balancer is reached.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ingress {
    #[serde(skip_serializing_if = "Option::is_none")]
    ip: Option<std::net::IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hostname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip_mode: Option<String>,
}

impl Outcome for Ingress {
    fn check(&self) -> Result<(), String> {
        ensure(self.ip.is_some() || self.hostname.is_some(), "ingress", "what has neither ip nor hostname")
    }
}

/// A volume of the provider.
#[derive(Debug, Deserialize)]
pub(crate) struct Disk {
    pub(crate) id: String,
    pub(crate) bytes: i64,
    #[serde(default)]
    pub(crate) topology: BTreeMap<String, String>,
}

impl Outcome for Disk {
    fn check(&self) -> Result<(), String> {
        ensure(is_id(&self.id), "id of a volume", &self.id)
    }
}

/// Where an instance has a volume.
#[derive(Debug, Deserialize)]
pub(crate) struct Attached {
    pub(crate) device: String,
}

impl Outcome for Attached {
    fn check(&self) -> Result<(), String> {
        let device = &self.device;
        ensure(is_id(device) && device.starts_with("/dev/") && !device.contains(".."), "device", device)
    }
}

fn read<T: Outcome>(answer: &[u8]) -> Result<Result<T, Stop>, String> {
    let cut = |said: String| said.chars().take(MAX_SAID).collect::<String>();
    Ok(match serde_json::from_slice::<Answer<T>>(answer).map_err(|e| cut(e.to_string()))? {
        Answer::Done(result) => result.check().map(|()| Ok(result))?,
        Answer::Wait(why) => Err(Stop::Wait(cut(why))),
        Answer::Error(why) => Err(Stop::Failed(cut(why))),
    })
}

/// Whether a cluster would take this answer to an operation.
///
/// # Errors
/// What is wrong with it.
pub fn check_answer(operation: &str, answer: &[u8]) -> Result<(), String> {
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

/// A plugin with its way out.
pub(crate) struct Provider {
    pub(crate) cloud: Arc<Cloud>,
    pub(crate) gateway: Arc<Gateway>,
    /// What the cluster is called at providers.
    pub(crate) cluster: String,
}

impl Provider {
    /// Cancel-safe: no further request leaves once it is dropped.
    pub(crate) async fn ask<T: Outcome>(&self, operation: &str, fields: Value) -> Result<T, Stop> {
        self.ask_with(operation, fields, None).await
    }

    /// The same, with the token of a new machine.
    pub(crate) async fn ask_with<T: Outcome>(
        &self,
        operation: &str,
        mut fields: Value,
        token: Option<String>,
    ) -> Result<T, Stop> {
        fields["operation"] = operation.into();
        fields["cluster"] = self.cluster.as_str().into();
        fields["endpoints"] = self.gateway.urls().into();
        let cancel = CancellationToken::new();
        let (cloud, https) = (self.cloud.clone(), Box::new(self.gateway.open(token, cancel.clone())));
        let _call_off = cancel.drop_guard();
        let perform = move || {
            let check = |answer: &[u8]| read::<T>(answer).map(drop);
            read::<T>(&cloud.sandbox.perform(fields.to_string().as_bytes(), https, &check)?)
        };
        let answer = tokio::task::spawn_blocking(perform).await.unwrap_or_else(|e| Err(e.to_string()));
        answer.map_err(|why| Stop::Failed(format!("the plugin {} failed: {why}", self.cloud.name)))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn silence_is_not_absence() {
        assert!(matches!(read::<Option<Machine>>(br#"{"done": null}"#), Ok(Ok(None))));
        for answer in ["{}", "null", "", r#"{"done": {}}"#, r#"{"done": null, "error": "x"}"#] {
            assert!(read::<Option<Machine>>(answer.as_bytes()).is_err(), "{answer}");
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
        fn no_answer_panics(answer in r#"\{"(done|wait|error)":(\[|\]|\{|\}|"id":|"name":|"state":|"running"|"\PC{0,9}"|1|,|null){0,14}\}"#) {
            for operation in ["listInstances", "getInstance", "ensureLoadBalancer", "createVolume", "attachVolume", ""] {
                let _ = check_answer(operation, answer.as_bytes());
            }
        }
    }
}
