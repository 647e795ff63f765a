//! Cloud plugins: implement [`Cloud`], then hand the type to [`export_cloud!`](crate::export_cloud).
//!
//! The operations, and what each must keep to, are described in `wit/cloud/cloud.wit`.

mod types;

pub use types::{
    Ingress, Instance, LoadBalancer, NewInstance, NewVolume, Port, Route, Routes, State, Volume,
};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Why an operation is not done. It is asked again in both cases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Stop {
    /// The provider is at work.
    Wait(String),
    /// The provider refuses, or cannot be reached; the user is told.
    Error(String),
}

impl From<String> for Stop {
    fn from(why: String) -> Self {
        Self::Error(why)
    }
}

impl From<&str> for Stop {
    fn from(why: &str) -> Self {
        Self::Error(why.to_owned())
    }
}

/// How an operation ends.
pub type Outcome<T> = Result<T, Stop>;

/// A request to the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// `GET`, `POST`, `PUT`, `PATCH` or `DELETE`.
    pub method: String,
    /// At or below one of [`Context::endpoints`].
    pub url: String,
    /// Without credentials, which the host adds.
    pub headers: Vec<(String, String)>,
    /// May be empty.
    pub body: Vec<u8>,
}

/// What the provider says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// Such as 200.
    pub status: u16,
    /// With names in lower case.
    pub headers: Vec<(String, String)>,
    /// May be empty.
    pub body: Vec<u8>,
}

impl Response {
    /// Whether the status is 2xx.
    #[must_use]
    pub const fn is_success(&self) -> bool {
        self.status / 100 == 2
    }

    /// The body; null where it is no JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// Sends a request; the host's `https.send`, or what a test puts in its place.
pub type Https<'a> = &'a dyn Fn(Request) -> Result<Response, String>;

/// What every operation has.
pub struct Context<'a> {
    /// What this cluster alone is called. Mark what you make with it, and delete nothing else.
    pub cluster: String,
    /// The URLs below which requests may go, without a slash at the end.
    pub endpoints: Vec<String>,
    /// The way out.
    pub send: Https<'a>,
}

impl Context<'_> {
    /// Sends JSON, or nothing where `body` is null.
    ///
    /// # Errors
    /// Where there is no response; one with any status is no error.
    pub fn json(&self, method: &str, url: &str, body: &Value) -> Outcome<Response> {
        let mut request = Request { method: method.into(), url: url.into(), ..Request::default() };
        request.headers.push(("accept".into(), "application/json".into()));
        if !body.is_null() {
            request.headers.push(("content-type".into(), "application/json".into()));
            request.body = body.to_string().into_bytes();
        }
        Ok((self.send)(request)?)
    }
}

fn lacks<T>(feature: &str) -> Outcome<T> {
    Err(format!("the plugin has `{feature}` in its manifest, and not in its code").into())
}

/// What a cloud plugin does. Implement the methods of the features that the manifest names.
#[allow(clippy::missing_errors_doc, reason = "all end in an Outcome")]
pub trait Cloud: 'static {
    /// Reads the configuration: the JSON object of `spec.config`, `{}` where there is none. An error refuses it.
    fn new(config: &[u8]) -> Result<Self, String>
    where
        Self: Sized;

    /// All instances that may be nodes, whoever made them.
    fn list_instances(&self, cx: &Context<'_>) -> Outcome<Vec<Instance>>;

    /// `None` only where the provider says that it does not exist: its Node is then deleted.
    fn get_instance(&self, cx: &Context<'_>, id: &str) -> Outcome<Option<Instance>>;

    /// Finds or makes it. It is asked again until it runs.
    fn ensure_instance(&self, cx: &Context<'_>, wanted: &NewInstance) -> Outcome<Instance>;

    /// Done once it is gone. `id` is empty where none was answered.
    fn delete_instance(&self, cx: &Context<'_>, name: &str, id: &str) -> Outcome<()>;

    /// Finds or makes it, and gives it just these ports and targets.
    fn ensure_load_balancer(&self, _cx: &Context<'_>, _wanted: &LoadBalancer) -> Outcome<Vec<Ingress>> {
        lacks("loadBalancers")
    }

    /// Done once it is gone.
    fn delete_load_balancer(&self, _cx: &Context<'_>, _name: &str) -> Outcome<()> {
        lacks("loadBalancers")
    }

    /// Done once these are all routes within the range of the cluster.
    fn ensure_routes(&self, _cx: &Context<'_>, _wanted: &Routes) -> Outcome<()> {
        lacks("routes")
    }

    /// Finds or makes it.
    fn create_volume(&self, _cx: &Context<'_>, _wanted: &NewVolume) -> Outcome<Volume> {
        lacks("volumes")
    }

    /// The path of its device on the instance.
    fn attach_volume(&self, _cx: &Context<'_>, _id: &str, _instance: &str) -> Outcome<String> {
        lacks("volumes")
    }

    /// Done once this instance does not have it.
    fn detach_volume(&self, _cx: &Context<'_>, _id: &str, _instance: &str) -> Outcome<()> {
        lacks("volumes")
    }

    /// Done once it is gone. `id` is empty where none was answered.
    fn delete_volume(&self, _cx: &Context<'_>, _name: &str, _id: &str) -> Outcome<()> {
        lacks("volumes")
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Head {
    operation: String,
    cluster: String,
    endpoints: Vec<String>,
    name: String,
    id: String,
    instance: String,
}

fn read<T: DeserializeOwned>(request: &[u8]) -> Result<T, String> {
    serde_json::from_slice(request).map_err(|e| format!("request: {e}"))
}

fn answer<T: Serialize>(outcome: Outcome<T>) -> Value {
    outcome.map_or_else(|stop| json!(stop), |result| json!({ "done": result }))
}

/// Answers a request as the host sends it. The export macro calls it; so do native tests.
///
/// # Errors
/// Where the request is not what the WIT describes.
pub fn serve(cloud: &dyn Cloud, request: &[u8], send: Https<'_>) -> Result<Vec<u8>, String> {
    let Head { operation, cluster, endpoints, name, id, instance } = read(request)?;
    let cx = &Context { cluster, endpoints, send };
    let answer = match operation.as_str() {
        "listInstances" => answer(cloud.list_instances(cx)),
        "getInstance" => answer(cloud.get_instance(cx, &id)),
        "ensureInstance" => answer(cloud.ensure_instance(cx, &read(request)?)),
        "deleteInstance" => answer(cloud.delete_instance(cx, &name, &id)),
        "ensureLoadBalancer" => answer(cloud.ensure_load_balancer(cx, &read(request)?)),
        "deleteLoadBalancer" => answer(cloud.delete_load_balancer(cx, &name)),
        "ensureRoutes" => answer(cloud.ensure_routes(cx, &read(request)?)),
        "createVolume" => answer(cloud.create_volume(cx, &read(request)?)),
        "attachVolume" => answer(cloud.attach_volume(cx, &id, &instance).map(|it| json!({ "device": it }))),
        "detachVolume" => answer(cloud.detach_volume(cx, &id, &instance)),
        "deleteVolume" => answer(cloud.delete_volume(cx, &name, &id)),
        other => return Err(format!("there is no operation {other}")),
    };
    Ok(answer.to_string().into_bytes())
}

#[cfg(target_family = "wasm")]
#[doc(hidden)]
#[allow(
    unsafe_code,
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated bindings"
)]
pub mod bindings;

#[cfg(target_family = "wasm")]
#[doc(hidden)]
pub mod glue;

/// Exports a type that implements [`Cloud`] as the plugin, and embeds `manifest.json`.
///
/// Takes the name of a type that is in scope. Natively it expands to the constant `MANIFEST` only.
#[macro_export]
macro_rules! export_cloud {
    ($plugin:ident) => {
        /// The manifest, as embedded in the plugin.
        pub const MANIFEST: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/manifest.json"));
        $crate::embed_manifest!();
        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_export {
            type Exported = $crate::cloud::glue::Glue<super::$plugin>;
            $crate::cloud::bindings::export!(Exported with_types_in $crate::cloud::bindings);
            $crate::lifecycle::bindings::export!(Exported with_types_in $crate::lifecycle::bindings);
        }
    };
}
