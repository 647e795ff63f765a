//! Tells a Node that was deleted from one that was lost when the store was restored from a backup.
//!
//! A restore creates a store with a new ID, which the masters publish.

use crate::objects::FIRST_READ_TIMEOUT;
use orlop_apimachinery::{Object, Reason};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::core::v1::ConfigMap;

/// The key of the store's ID in the ConfigMap `kube-public/cluster-info`.
pub const STORE_ID: &str = "store-id";

/// The store in which the Node was last seen.
#[derive(Default)]
pub(super) struct LastSeen {
    /// `None` if the masters publish no ID, or the Node was deleted.
    store: Option<String>,
    resource_version: u64,
}

impl LastSeen {
    /// Notes that the Node exists. A restore changes all resource versions, so the ID is read only after such a change.
    pub(super) async fn update(&mut self, client: &dyn ApiClient, node: &Object) -> Result<(), ApiError> {
        let resource_version = node.meta().resource_version;
        if resource_version != self.resource_version {
            *self = Self { store: store_id(client).await?, resource_version };
        }
        Ok(())
    }

    /// Returns whether the Node, which is missing, was last seen in another store. If not, it was deleted, which a
    /// later restore does not change.
    pub(super) async fn was_lost(&mut self, client: &dyn ApiClient) -> Result<bool, ApiError> {
        let Some(before) = &self.store else { return Ok(false) };

        let was_lost = store_id(client).await?.is_some_and(|now| now != *before);
        if !was_lost {
            *self = Self::default();
        }
        Ok(was_lost)
    }
}

async fn store_id(client: &dyn ApiClient) -> Result<Option<String>, ApiError> {
    let config_maps = Api::<ConfigMap>::namespaced(client, "kube-public").with_timeout(FIRST_READ_TIMEOUT);
    match config_maps.get("cluster-info").await {
        Ok(info) => Ok(info.data.and_then(|mut data| data.remove(STORE_ID))),
        Err(error) if error.is_not_found() || error.is(Reason::Forbidden) => Ok(None),
        Err(error) => Err(error),
    }
}
