//! A Plugin that a command edits and writes back.
//!
//! Unlike [`orlop_plugin_api::Plugin`], it keeps the module, the settings that this release does not know, and the exact
//! form of those that it does not change.

use orlop_plugin_api::{PluginStatus, Unchecked};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::PLUGINS;
use orlop_types::{kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// See the module.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Draft {
    pub(crate) metadata: ObjectMeta,
    #[serde(deserialize_with = "nullable")]
    pub(crate) spec: DraftSpec,
    /// Only read.
    #[serde(deserialize_with = "nullable")]
    pub(crate) status: PluginStatus,
}

kind!(Draft, PLUGINS, metadata);

/// The settings that commands change. One that is `None` is left out.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DraftSpec {
    pub(crate) kind: Option<String>,
    pub(crate) world: Option<String>,
    pub(crate) source: Option<Value>,
    pub(crate) digest: Option<String>,
    pub(crate) signature: Option<String>,
    pub(crate) shadow_digest: Option<String>,
    pub(crate) revision: Option<Unchecked<u64>>,
    pub(crate) enabled: Option<Value>,
    pub(crate) config: Option<Value>,
    pub(crate) namespaces: Option<Unchecked<Vec<String>>>,
    pub(crate) grants: Option<Value>,
    pub(crate) endpoints: Option<Unchecked<Vec<Value>>>,
    pub(crate) audit: Option<Unchecked<Map<String, Value>>>,
    pub(crate) stranded_finalizers: Option<Unchecked<Map<String, Value>>>,
    /// The settings that are only ever replaced, and those that no command changes.
    #[serde(flatten)]
    pub(crate) other: Map<String, Value>,
}

impl Draft {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
            ..Self::default()
        }
    }

    pub(crate) fn annotate(&mut self, key: &str, value: &str) {
        self.metadata.annotations.get_or_insert_default().insert(key.to_owned(), value.to_owned());
    }

    pub(crate) fn remove_annotation(&mut self, key: &str) {
        if let Some(annotations) = &mut self.metadata.annotations {
            annotations.remove(key);
        }
    }

    /// Returns the object without its status.
    pub(crate) fn to_manifest(&self) -> Value {
        let spec = self.spec.to_value();
        json!({ "apiVersion": PLUGINS.api_version(), "kind": "Plugin", "metadata": self.metadata, "spec": spec })
    }
}

impl DraftSpec {
    pub(crate) fn to_value(&self) -> Value {
        let mut spec = json!(self);
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        spec
    }

    pub(crate) fn endpoints(&self) -> Vec<Value> {
        self.endpoints.as_ref().and_then(Unchecked::valid).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::Decode;

    #[test]
    fn unknown_and_invalid_settings_are_kept() {
        let spec = json!({ "later": { "a": null }, "namespaces": ["b", "a"], "revision": -1, "audit": true });
        let draft = Draft::from_manifest(&json!({ "metadata": { "name": "a" }, "spec": spec })).unwrap();
        assert_eq!(draft.to_manifest()["spec"], spec);
    }
}
