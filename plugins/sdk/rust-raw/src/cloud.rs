//! Cloud plugins: implement [`Cloud`], then pass the type to [`export_cloud!`](crate::export_cloud).
//!
//! `wit/cloud/cloud.wit` describes the operations and their contracts.

mod types;

pub use types::{
    Ingress, Instance, LoadBalancer, NewInstance, NewVolume, Port, Route, Routes, State, Volume,
};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The reason an operation did not complete. The host retries it in both cases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Stop {
    /// The provider is still working on it.
    Wait(String),
    /// The provider rejected the request or is unreachable. The host reports this to the user.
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

/// The result of an operation.
pub type Outcome<T> = Result<T, Stop>;

/// A request to the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// `GET`, `POST`, `PUT`, `PATCH` or `DELETE`.
    pub method: String,
    /// Must be one of [`Context::endpoints`] or a URL below one.
    pub url: String,
    /// Request headers, without credentials. The host adds those.
    pub headers: Vec<(String, String)>,
    /// Request body; may be empty.
    pub body: Vec<u8>,
}

/// A response from the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// HTTP status code.
    pub status: u16,
    /// Response headers, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// Response body; may be empty.
    pub body: Vec<u8>,
}

impl Response {
    /// Whether the status is 2xx.
    #[must_use]
    pub const fn is_success(&self) -> bool {
        self.status / 100 == 2
    }

    /// Parses the body as JSON. Returns null if it is invalid.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// Sends a request: the host's `https.send`, or a mock in tests.
pub type Https<'a> = &'a dyn Fn(Request) -> Result<Response, String>;

/// The context that is passed to every operation.
pub struct Context<'a> {
    /// The unique ID of this cluster. Tag the resources that you create with it, and delete no others.
    pub cluster: String,
    /// The URL prefixes that requests may use, without a trailing slash.
    pub endpoints: Vec<String>,
    /// Sends a request to the provider.
    pub send: Https<'a>,
}

impl Context<'_> {
    /// Sends a request with a JSON body, or with no body if `body` is null.
    ///
    /// # Errors
    /// Fails if no response arrives. An HTTP error status is not a failure.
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
    Err(format!("the plugin's manifest declares `{feature}`, but the plugin does not implement it").into())
}

/// A cloud plugin. Implement the methods of the features that the manifest declares.
#[allow(clippy::missing_errors_doc, reason = "every method returns an Outcome")]
pub trait Cloud: 'static {
    /// Creates the plugin from the JSON object in `spec.config`, or from `{}` if that is unset. An error rejects the
    /// configuration.
    fn new(config: &[u8]) -> Result<Self, String>
    where
        Self: Sized;

    /// Lists all instances that may be nodes, regardless of who created them.
    fn list_instances(&self, cx: &Context<'_>) -> Outcome<Vec<Instance>>;

    /// Looks up an instance. Return `None` only if the provider reports that it does not exist, because its Node is
    /// then deleted.
    fn get_instance(&self, cx: &Context<'_>, id: &str) -> Outcome<Option<Instance>>;

    /// Finds or creates an instance. The host calls this repeatedly until the instance is running.
    fn ensure_instance(&self, cx: &Context<'_>, wanted: &NewInstance) -> Outcome<Instance>;

    /// Deletes an instance; succeeds once it is gone. `id` is empty if the plugin never returned one.
    fn delete_instance(&self, cx: &Context<'_>, name: &str, id: &str) -> Outcome<()>;

    /// Finds or creates a load balancer, and gives it exactly these ports and targets.
    fn ensure_load_balancer(&self, _cx: &Context<'_>, _wanted: &LoadBalancer) -> Outcome<Vec<Ingress>> {
        lacks("loadBalancers")
    }

    /// Deletes a load balancer; succeeds once it is gone.
    fn delete_load_balancer(&self, _cx: &Context<'_>, _name: &str) -> Outcome<()> {
        lacks("loadBalancers")
    }

    /// Reconciles routes; succeeds once these are the only routes within the cluster CIDR.
    fn ensure_routes(&self, _cx: &Context<'_>, _wanted: &Routes) -> Outcome<()> {
        lacks("routes")
    }

    /// Finds or creates a volume.
    fn create_volume(&self, _cx: &Context<'_>, _wanted: &NewVolume) -> Outcome<Volume> {
        lacks("volumes")
    }

    /// Attaches a volume and returns the path of its device on the instance.
    fn attach_volume(&self, _cx: &Context<'_>, _id: &str, _instance: &str) -> Outcome<String> {
        lacks("volumes")
    }

    /// Detaches a volume; succeeds once it is no longer attached to this instance.
    fn detach_volume(&self, _cx: &Context<'_>, _id: &str, _instance: &str) -> Outcome<()> {
        lacks("volumes")
    }

    /// Deletes a volume; succeeds once it is gone. `id` is empty if the plugin never returned one.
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

/// Handles a serialized request from the host. The export macro and native tests call this.
///
/// # Errors
/// Fails if the request does not have the format that the WIT describes.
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
        other => return Err(format!("unknown operation {other}")),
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
/// Takes the name of a type that is in scope. In native builds, it expands to the `MANIFEST` constant only.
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
