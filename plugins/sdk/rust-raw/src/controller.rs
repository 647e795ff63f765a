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

use orlop_apimachinery::raw::{JsonText, Reader};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::OnceLock;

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
#[derive(Debug, Default, Deserialize)]
pub struct Item<'a> {
    /// The key.
    pub key: Key,
    #[serde(default)]
    object: Option<JsonText<'a>>,
    #[serde(default)]
    inputs: BTreeMap<String, Vec<JsonText<'a>>>,
    /// The number of consecutive failures of this key.
    #[serde(default)]
    pub attempt: u32,
    /// The failure of the previous plan, if it failed.
    #[serde(default)]
    pub failure: Option<Failure>,
    /// The `memo` of the previous plan.
    #[serde(default)]
    pub memo: Value,
    /// The first error of a method that cannot return one. It replaces the plan, which was based on wrong input.
    #[serde(skip)]
    unreadable: OnceLock<String>,
}

impl<'a> Item<'a> {
    /// Reads an item without parsing or copying its objects.
    fn read(reader: &mut Reader<'a>) -> serde_json::Result<Self> {
        let text = |reader: &mut Reader<'a>| reader.text().map(|text| JsonText(text.into()));

        let mut item = Self::default();
        reader.object(|key, reader| {
            match key {
                "key" => item.key = reader.parse()?,
                "object" => item.object = Some(text(reader)?).filter(|object| object.get() != "null"),
                "inputs" => reader.object(|name, reader| {
                    item.inputs.insert(name.to_owned(), reader.array(text)?);
                    Ok(())
                })?,
                "attempt" => item.attempt = reader.parse()?,
                "failure" => item.failure = reader.parse()?,
                "memo" => item.memo = reader.parse()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(item)
    }

    fn or_discard_plan<T: Default>(&self, parsed: Result<T, String>) -> T {
        parsed.unwrap_or_else(|error| {
            self.unreadable.get_or_init(|| error);
            T::default()
        })
    }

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
        let Some(raw) = &self.object else { return Ok(None) };
        serde_json::from_str(raw.get()).map(Some).map_err(|e| format!("object of {}: {e}", self.key.name))
    }

    /// Returns the key's object as untyped JSON, or null if it does not exist. If it cannot be parsed, the plan is
    /// replaced by the error.
    #[must_use]
    pub fn raw_object(&self) -> Value {
        self.or_discard_plan(self.object::<Value>()).unwrap_or_default()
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

    /// Parses only the metadata of an input's objects. If that fails, the plan is replaced by the error.
    #[must_use]
    pub fn metas(&self, name: &str) -> Vec<Meta> {
        self.or_discard_plan(self.input::<MetaOnly>(name)).into_iter().map(|o| o.metadata).collect()
    }
}

#[derive(Deserialize)]
struct MetaOnly {
    #[serde(default)]
    metadata: Meta,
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
    let mut now = None;
    let mut items = None;
    let read = Reader::document(request, |key, reader| {
        match key {
            "now" => now = Some(reader.parse()?),
            "items" => items = Some(reader.array(Item::read)?),
            _ => {}
        }
        Ok(())
    });
    read.map_err(|e| format!("request: {e}"))?;
    let now = now.ok_or("request: missing field `now`")?;
    let items = items.ok_or("request: missing field `items`")?;

    let reconcile = |item: Item<'_>| {
        let plan = controller.reconcile(&item, now);
        item.unreadable.into_inner().map_or(plan, Plan::error)
    };
    let plans = items.into_iter().map(reconcile).collect();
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Deletes its object if nothing uses it.
    struct Janitor;

    impl Controller for Janitor {
        fn new(_: &[u8]) -> Result<Self, String> {
            Ok(Self)
        }

        fn reconcile(&self, item: &Item, _: i64) -> Plan {
            if item.metas("users").is_empty() {
                return Plan::write(Write::delete("v1", "secrets", &Meta::default()));
            }
            Plan::default()
        }
    }

    #[test]
    fn an_unreadable_input_fails_only_its_own_key() {
        let item =
            |users: Value| json!({ "key": { "name": "a" }, "object": null, "inputs": { "users": users } });
        let request =
            json!({ "now": 1, "items": [item(json!([{ "metadata": { "name": 7 } }])), item(json!([]))] });
        let response = serve(&Janitor, format!("{request:#}").as_bytes()).unwrap();
        let plans = &serde_json::from_slice::<Value>(&response).unwrap()["plans"];

        assert!(plans[0]["error"].as_str().unwrap().starts_with("input users: "));
        assert!(plans[0]["writes"][0].is_null());
        assert_eq!(plans[1]["writes"][0]["op"], "delete");
    }
}
