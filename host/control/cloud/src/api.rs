//! The objects that the loops read and write.

use crate::provider::Incomplete;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, DeleteOptions, PatchType, ResourceRef, WriteOptions};
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) const SYSTEM: &str = "kube-system";

pub(crate) static ATTACHMENTS: Gvr = Gvr::new("storage.k8s.io", "v1", "volumeattachments");
pub(crate) static CLAIMS: Gvr = Gvr::new("", "v1", "persistentvolumeclaims");
pub(crate) static CLASSES: Gvr = Gvr::new("storage.k8s.io", "v1", "storageclasses");
pub(crate) static CLUSTER_CIDRS: Gvr = Gvr::new("orlop.dev", "v1", "clustercidrs");
pub(crate) static CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");
pub(crate) static GROUPS: Gvr = Gvr::new("orlop.dev", "v1", "nodegroups");
pub(crate) static INSTANCES: Gvr = Gvr::new("orlop.dev", "v1", "instances");
pub(crate) static NAMESPACES: Gvr = Gvr::new("", "v1", "namespaces");
pub(crate) static NODES: Gvr = Gvr::new("", "v1", "nodes");
pub(crate) static PLUGINS: Gvr = Gvr::new("orlop.dev", "v1", "plugins");
pub(crate) static PODS: Gvr = Gvr::new("", "v1", "pods");
pub(crate) static POOLS: Gvr = Gvr::new("orlop.dev", "v1", "addresspools");
pub(crate) static SECRETS: Gvr = Gvr::new("", "v1", "secrets");
pub(crate) static SERVICES: Gvr = Gvr::new("", "v1", "services");
pub(crate) static VOLUMES: Gvr = Gvr::new("", "v1", "persistentvolumes");

impl From<ApiError> for Incomplete {
    fn from(error: ApiError) -> Self {
        if error.is_conflict() { Self::Stale } else { Self::Failed(error.to_string()) }
    }
}

pub(crate) fn has_finalizer(object: &Object, finalizer: &str) -> bool {
    object.meta().finalizers.iter().any(|own| **own == *finalizer)
}

/// A convenience wrapper around the API client.
#[derive(Clone)]
pub(crate) struct Api(pub(crate) Arc<dyn ApiClient>);

fn options() -> WriteOptions {
    WriteOptions { field_manager: crate::COMPONENT.to_owned(), ..WriteOptions::default() }
}

impl Api {
    /// Reads an object bypassing the cache, because a provider cannot reject an operation for being based on stale
    /// state.
    pub(crate) async fn get(
        &self,
        gvr: &Gvr,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, ApiError> {
        if name.is_empty() {
            return Ok(None);
        }
        match self.0.get(ResourceRef::new(gvr, namespace, name)).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    pub(crate) async fn create(&self, at: ResourceRef<'_>, body: &Value) -> Result<(), ApiError> {
        self.0.create(at, body.to_string().into(), &options()).await.map(drop)
    }

    /// Applies a merge patch, provided that the object has not changed since it was read.
    pub(crate) async fn patch(
        &self,
        gvr: &Gvr,
        object: &Object,
        mut patch: Value,
    ) -> Result<Arc<Object>, ApiError> {
        patch["metadata"]["resourceVersion"] = object.meta().resource_version.to_string().into();
        let at = ResourceRef::new(gvr, object.namespace(), object.name());
        self.0.patch(at, PatchType::Merge, patch.to_string().into(), &options()).await
    }

    /// Applies a merge patch to the status, regardless of other changes.
    pub(crate) async fn set_status(
        &self,
        gvr: &Gvr,
        object: &Object,
        status: Value,
    ) -> Result<Arc<Object>, ApiError> {
        let patch = json!({ "metadata": { "uid": object.uid() }, "status": status });
        let at = ResourceRef::new(gvr, object.namespace(), object.name()).subresource("status");
        self.0.patch(at, PatchType::Merge, patch.to_string().into(), &options()).await
    }

    /// Adds or removes a finalizer.
    pub(crate) async fn set_finalizer(
        &self,
        gvr: &Gvr,
        object: &Arc<Object>,
        finalizer: &str,
        holds: bool,
    ) -> Result<Arc<Object>, ApiError> {
        if has_finalizer(object, finalizer) == holds {
            return Ok(object.clone());
        }
        let others = object.meta().finalizers.iter().map(|own| &**own).filter(|own| *own != finalizer);
        let all: Vec<&str> = others.chain(holds.then_some(finalizer)).collect();
        match self.patch(gvr, object, json!({ "metadata": { "finalizers": all } })).await {
            Err(error) if error.is_not_found() && !holds => Ok(object.clone()),
            patched => patched,
        }
    }

    /// Deletes exactly this object. It is not an error if it no longer exists.
    pub(crate) async fn delete(&self, gvr: &Gvr, object: &Object) -> Result<(), ApiError> {
        let options = DeleteOptions { uid: object.uid().to_owned(), ..DeleteOptions::default() };
        match self.0.delete(ResourceRef::new(gvr, object.namespace(), object.name()), &options).await {
            Err(error) if error.is_not_found() => Ok(()),
            done => done,
        }
    }
}
