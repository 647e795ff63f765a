//! A view of the request that the host sends to a controller.

use orlop_controller_manager::PluginFailure;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// See the module.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Batch {
    pub(crate) items: Vec<Item>,
}

impl Batch {
    pub(crate) fn parse(request: &[u8]) -> Result<Self, PluginFailure> {
        serde_json::from_slice(request)
            .map_err(|error| PluginFailure::Invalid(format!("cannot read the host's request: {error}")))
    }
}

/// The part of a request that is about one key.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Item {
    pub(crate) key: Key,
    pub(crate) object: Value,
}

/// What a controller reconciles. The plugin receives only the fields that a test has set.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Key {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) api_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource: Option<String>,
}

impl Key {
    pub(crate) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn api_version(&self) -> &str {
        self.api_version.as_deref().unwrap_or_default()
    }

    pub(crate) fn resource(&self) -> &str {
        self.resource.as_deref().unwrap_or_default()
    }

    /// Returns `namespace/name`, or only the name.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.namespace(), self.name()).trim_start_matches('/').to_owned()
    }
}
