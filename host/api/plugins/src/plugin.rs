//! Plugin, which is cluster-scoped.

use crate::{ActiveHistory, Finalizer, Namespaces, PluginStatus, StoredSpec, annotations};
use orlop_apimachinery::{Gvr, Object};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::PLUGINS;
use orlop_types::{ConditionRef, HasConditions, HasMetadata, Kind, nullable};
use serde::{Deserialize, Deserializer};

/// A plugin, without its module, which can have megabytes.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Plugin {
    /// Standard metadata, without the annotation [`annotations::MODULE`].
    #[serde(deserialize_with = "without_module")]
    pub metadata: ObjectMeta,
    /// Written by users, or by the manager for a built-in plugin.
    #[serde(deserialize_with = "nullable")]
    pub spec: StoredSpec,
    /// Written by the masters.
    #[serde(deserialize_with = "nullable")]
    pub status: PluginStatus,
}

impl Kind for Plugin {
    const RESOURCE: &'static Gvr = &PLUGINS;

    #[inline(never)]
    fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json).or_else(|error| {
            // Another API server can store a `spec.config` that is too deep for the parser. `to_value` cuts it short.
            let object = Object::from_json(json.to_vec().into()).map_err(|_| error)?;
            serde_json::from_slice(object.to_value().to_string().as_bytes())
        })
    }
}

impl HasMetadata for Plugin {
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }
}

impl Plugin {
    /// Whether the status describes the current spec.
    #[must_use]
    pub fn is_status_current(&self) -> bool {
        self.status.observed_generation == self.generation()
    }

    /// Returns the order in which its revisions were active.
    #[must_use]
    pub fn active_history(&self) -> ActiveHistory {
        ActiveHistory::from_status(&self.status, self.spec.pinned())
    }

    /// Returns the finalizers that its revisions may have left on objects.
    #[must_use]
    pub fn recorded_finalizers(&self) -> Vec<Finalizer> {
        self.status.recorded_finalizers(&Namespaces::new(self.spec.namespaces().cloned()))
    }
}

impl HasConditions for Plugin {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.status.conditions()
    }
}

fn without_module<'de, D: Deserializer<'de>>(from: D) -> Result<ObjectMeta, D::Error> {
    let mut metadata = ObjectMeta::deserialize(from)?;
    if let Some(all) = &mut metadata.annotations {
        all.remove(annotations::MODULE);
    }
    Ok(metadata)
}
