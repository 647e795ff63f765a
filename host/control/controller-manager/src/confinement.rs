//! Confines a controller to some namespaces.
//!
//! A confined controller has its own caches, and all its reads and writes pass through this client. No watch, input or
//! query can therefore return an object of another namespace.

use crate::cache::{Caches, NAMESPACES};
use crate::served::Served;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef, WatchEvent,
    WatchOptions, WatchStream, WriteOptions,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// Whether a confined controller can read an object, or with an empty name, the visible part of a collection.
pub(crate) fn is_readable(namespaces: &BTreeSet<String>, at: ResourceRef<'_>) -> bool {
    let namespace = if *at.gvr == NAMESPACES { at.name } else { at.namespace };
    namespace.is_empty() || namespaces.contains(namespace)
}

fn is_visible(namespaces: &BTreeSet<String>, gvr: &Gvr, object: &Object) -> bool {
    is_readable(namespaces, ResourceRef::new(gvr, object.namespace(), object.name()))
}

fn require(is_allowed: bool, at: ResourceRef<'_>) -> Result<(), Status> {
    if is_allowed {
        return Ok(());
    }
    Err(Status::forbidden(at.gvr, at.name, "it is outside the plugin's spec.namespaces"))
}

pub(crate) struct ConfinedClient {
    inner: Arc<dyn ApiClient>,
    namespaces: Arc<BTreeSet<String>>,
    served: watch::Receiver<Arc<Served>>,
}

impl ConfinedClient {
    pub(crate) fn new(inner: Arc<dyn ApiClient>, namespaces: &BTreeSet<String>, caches: &Caches) -> Self {
        Self { inner, namespaces: Arc::new(namespaces.clone()), served: caches.changes() }
    }

    fn check_read(&self, at: ResourceRef<'_>) -> Result<(), Status> {
        require(is_readable(&self.namespaces, at), at)
    }

    fn check_write(&self, at: ResourceRef<'_>) -> Result<(), Status> {
        // A client may ignore the namespace of a cluster-scoped resource.
        require(self.namespaces.contains(at.namespace) && self.served.borrow().is_namespaced(at.gvr), at)
    }

    /// Returns the namespace for a list or watch. With a single namespace, the server does the filtering.
    fn narrow(&self, gvr: &Gvr, requested: &str) -> Result<String, Status> {
        self.check_read(ResourceRef::new(gvr, requested, ""))?;
        let can_narrow = self.namespaces.len() == 1 && self.served.borrow().is_namespaced(gvr);
        Ok(self.namespaces.first().filter(|_| can_narrow).map_or(requested, String::as_str).to_owned())
    }
}

#[async_trait]
impl ApiClient for ConfinedClient {
    fn prefers_watch_list(&self) -> bool {
        self.inner.prefers_watch_list()
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.check_read(at)?;
        // Without a name, the request would be a list.
        require(!at.name.is_empty(), at)?;

        let object = self.inner.get(at).await?;
        require(is_visible(&self.namespaces, at.gvr, &object), at)?;
        Ok(object)
    }

    async fn query(&self, at: ResourceRef<'_>, parameters: &[(&str, &str)]) -> Result<Bytes, ApiError> {
        require(self.namespaces.contains(at.namespace), at)?;
        self.inner.query(at, parameters).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let options = ListOptions { namespace: self.narrow(gvr, &options.namespace)?, ..options.clone() };
        let mut list = self.inner.list(gvr, &options).await?;
        list.items.retain(|object| is_visible(&self.namespaces, gvr, object));
        Ok(list)
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let options = WatchOptions { namespace: self.narrow(gvr, &options.namespace)?, ..options.clone() };
        let events = self.inner.watch(gvr, &options).await?;

        let namespaces = self.namespaces.clone();
        let gvr = gvr.clone();
        let hide = move |event| match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object)
                if !is_visible(&namespaces, &gvr, &object) =>
            {
                None
            }
            event => Some(event),
        };
        Ok(events.try_filter_map(move |event| std::future::ready(Ok(hide(event)))).boxed())
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.check_write(at)?;
        self.inner.create(at, body, options).await
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.check_write(at)?;
        self.inner.update(at, body, options).await
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.check_write(at)?;
        self.inner.patch(at, patch, body, options).await
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        self.check_write(at)?;
        self.inner.delete(at, options).await
    }
}
