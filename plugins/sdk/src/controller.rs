//! Controller plugins: implement [`Controller`], then pass the type to
//! [`export_controller!`](crate::export_controller).
//!
//! The meaning of keys, inputs, plans and the manifest is described in `wit/controller/controller.wit`.
//!
//! ```
//! use orlop_sdk::controller::{Controller, Item, Plan, Write, now_text};
//! use orlop_sdk::serde_json::json;
//!
//! /// Gives every namespace a ConfigMap.
//! struct Greeter;
//!
//! impl Controller for Greeter {
//!     fn new(_config: &[u8]) -> Result<Self, String> {
//!         Ok(Self)
//!     }
//!
//!     fn reconcile(&self, item: &Item, _now: i64) -> Plan {
//!         let existing: Vec<orlop_sdk::controller::Meta> = item.metas("greeting");
//!         if item.is_absent() || !existing.is_empty() {
//!             return Plan::default();
//!         }
//!         let body = json!({"metadata": {"name": "greeting"}, "data": {"hello": "world"}});
//!         Plan::write(Write::create("v1", "configmaps", &item.key.name, body))
//!     }
//! }
//! ```

mod meta;
mod plan;
mod time;

pub use meta::{Condition, Meta, Object, OwnerReference};
pub use plan::{Event, Plan, Reference, Write};
pub use time::{now_text, parse_time};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A controller plugin. Each instance has one value of this type, and calls never overlap.
pub trait Controller: 'static {
    /// Creates the plugin from the JSON object in `spec.config`, or from `{}` if that is unset.
    ///
    /// # Errors
    /// A message for the user. The host rejects the configuration.
    fn new(config: &[u8]) -> Result<Self, String>
    where
        Self: Sized;

    /// Runs checks that need no input.
    ///
    /// # Errors
    /// A message for the user. The host does not activate the plugin.
    fn self_test(&self) -> Result<(), String> {
        Ok(())
    }

    /// Computes the plan for one key. `now` is in milliseconds since the Unix epoch. The same arguments must yield the
    /// same plan.
    fn reconcile(&self, item: &Item, now: i64) -> Plan;
}

/// Identifies the object to reconcile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Key {
    /// API version, such as `v1` or `apps/v1`. Set only by the `ownership` rule.
    pub api_version: String,
    /// Plural resource name. Set only by the `ownership` rule.
    pub resource: String,
    /// Namespace; empty for cluster-scoped objects.
    pub namespace: String,
    /// Name.
    pub name: String,
}

/// The failure of a write in the key's previous plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Failure {
    /// `create`, `update`, `patch`, `delete`, `deletecollection`.
    pub op: String,
    /// Plural name of the resource.
    pub resource: String,
    /// `Status.reason`.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}

/// One key with its object and inputs, which are parsed on demand.
#[derive(Debug, Deserialize)]
#[serde(bound = "'de: 'a")]
pub struct Item<'a> {
    /// The key.
    pub key: Key,
    #[serde(borrow, default)]
    object: Option<&'a RawValue>,
    #[serde(borrow, default)]
    inputs: BTreeMap<String, Vec<&'a RawValue>>,
    /// The number of consecutive failures of this key.
    #[serde(default)]
    pub attempt: u32,
    /// The failure of the previous plan, if it failed.
    #[serde(default)]
    pub failure: Option<Failure>,
    /// The `memo` of the previous plan.
    #[serde(default)]
    pub memo: Value,
}

impl Item<'_> {
    /// Whether the key's object does not exist.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        self.object.is_none()
    }

    /// Parses the key's object. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the object does not deserialize as `T`. Use the message as the plan's `error`.
    pub fn object<T: DeserializeOwned>(&self) -> Result<Option<T>, String> {
        let Some(raw) = self.object else { return Ok(None) };
        serde_json::from_str(raw.get()).map(Some).map_err(|e| format!("object of {}: {e}", self.key.name))
    }

    /// Returns the key's object as untyped JSON, or null if it does not exist.
    #[must_use]
    pub fn raw_object(&self) -> Value {
        self.object.and_then(|raw| serde_json::from_str(raw.get()).ok()).unwrap_or_default()
    }

    /// Parses the objects of an input. An undeclared input is empty.
    ///
    /// # Errors
    /// Fails if an object does not deserialize as `T`. Use the message as the plan's `error`.
    pub fn input<T: DeserializeOwned>(&self, name: &str) -> Result<Vec<T>, String> {
        let raw = self.inputs.get(name).map(Vec::as_slice).unwrap_or_default();
        raw.iter().map(|r| serde_json::from_str(r.get()).map_err(|e| format!("input {name}: {e}"))).collect()
    }

    /// Parses the first object of an input.
    ///
    /// # Errors
    /// See [`Item::input`].
    pub fn first<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, String> {
        Ok(self.input(name)?.into_iter().next())
    }

    /// Parses only the metadata of an input's objects.
    #[must_use]
    pub fn metas(&self, name: &str) -> Vec<Meta> {
        self.input::<MetaOnly>(name).unwrap_or_default().into_iter().map(|o| o.metadata).collect()
    }
}

#[derive(Deserialize)]
struct MetaOnly {
    #[serde(default)]
    metadata: Meta,
}

#[derive(Deserialize)]
#[serde(bound = "'de: 'a")]
struct Request<'a> {
    now: i64,
    #[serde(borrow)]
    items: Vec<Item<'a>>,
}

#[derive(serde::Serialize)]
struct Response {
    plans: Vec<Plan>,
}

/// Handles a serialized request from the host. The export macro and native tests call this.
///
/// # Errors
/// Fails if the request does not have the format that the WIT describes.
pub fn serve(controller: &dyn Controller, request: &[u8]) -> Result<Vec<u8>, String> {
    let request: Request<'_> = serde_json::from_slice(request).map_err(|e| format!("request: {e}"))?;
    let plans = request.items.iter().map(|item| controller.reconcile(item, request.now)).collect();
    serde_json::to_vec(&Response { plans }).map_err(|e| format!("response: {e}"))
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

/// Exports a type that implements [`Controller`] as the plugin, and embeds `manifest.json`.
///
/// Takes the name of a type that is in scope. In native builds, it expands to the `MANIFEST` constant only.
#[macro_export]
macro_rules! export_controller {
    ($plugin:ident) => {
        /// The manifest, as embedded in the plugin.
        pub const MANIFEST: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/manifest.json"));
        $crate::embed_manifest!();
        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_export {
            type Exported = $crate::controller::glue::Glue<super::$plugin>;
            $crate::controller::bindings::export!(Exported with_types_in $crate::controller::bindings);
            $crate::lifecycle::bindings::export!(Exported with_types_in $crate::lifecycle::bindings);
        }
    };
}
