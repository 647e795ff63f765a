//! The finalizer with which a cloud holds an object for as long as the provider has something for it.

use super::Loops;
use orlop_client::{ApiError, Patch};
use orlop_types::{Decode, HasMetadata, Kind};
use serde_json::json;

impl Loops {
    pub(super) fn holds(&self, object: &impl HasMetadata) -> bool {
        object.has_finalizer(&self.mark)
    }

    /// Adds the finalizer, unless the object has changed since it was read. `object` becomes the stored object.
    pub(super) async fn hold<K: Kind + HasMetadata>(&self, object: &mut K) -> Result<(), ApiError> {
        if !self.holds(object) {
            let finalizers = object.finalizers().iter().chain([&self.mark]).collect();
            *object = self.set_finalizers(object, finalizers).await?;
        }
        Ok(())
    }

    /// Removes the finalizer, unless the object has changed since it was read.
    pub(super) async fn release<K: Kind + HasMetadata>(&self, object: &K) -> Result<(), ApiError> {
        if !self.holds(object) {
            return Ok(());
        }

        let finalizers = object.finalizers().iter().filter(|other| **other != self.mark).collect();
        match self.set_finalizers(object, finalizers).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn set_finalizers<K: Kind + HasMetadata>(
        &self,
        object: &K,
        finalizers: Vec<&String>,
    ) -> Result<K, ApiError> {
        let patch = Patch::merge(json!({ "metadata": { "finalizers": finalizers } }));
        let patch = patch.if_unchanged(object.resource_version());

        let stored = self.api::<K>().within(object.namespace()).patch(object.name(), patch).await?;
        Ok(K::decode(&stored)?)
    }
}
