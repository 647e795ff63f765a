//! Confines a plugin to the namespaces in its `spec.namespaces`.
//!
//! [`Confinement::shows`] is the one rule for what a plugin may read. A [confined client](Confinement::client) applies it
//! to requests, and a [confined informer](crate::Informer::confined_to) to a cache.

use crate::api::{
    ApiClient, ApiError, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef, WatchEvent,
    WatchOptions, WatchStream, WriteOptions,
};
use crate::discovery::Discovery;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_types::resources::NAMESPACES;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The namespaces of a plugin. The default confines nothing.
#[derive(Clone, Debug, Default)]
pub struct Confinement(Option<Arc<BTreeSet<String>>>);

impl Confinement {
    /// `None` confines nothing.
    #[must_use]
    pub fn new(namespaces: Option<&BTreeSet<String>>) -> Self {
        Self(namespaces.cloned().map(Arc::new))
    }

    /// `None` if the plugin is not confined.
    #[must_use]
    pub fn namespaces(&self) -> Option<&BTreeSet<String>> {
        self.0.as_deref()
    }

    /// Whether the plugin applies to a namespace.
    #[must_use]
    pub fn contains(&self, namespace: &str) -> bool {
        self.namespaces().is_none_or(|namespaces| namespaces.contains(namespace))
    }

    /// Whether an admission plugin receives such requests. Those for a Namespace would let it change the labels that
    /// other policies select by.
    #[must_use]
    pub fn receives(&self, gvr: &Gvr, namespace: &str) -> bool {
        self.0.is_none() || !is_namespaces(gvr) && self.contains(namespace)
    }

    /// Whether the plugin may read an object. Staging has checked its permissions for other cluster-scoped resources.
    #[must_use]
    pub fn shows(&self, gvr: &Gvr, namespace: &str, name: &str) -> bool {
        if is_namespaces(gvr) {
            self.contains(name)
        } else {
            namespace.is_empty() || self.contains(namespace)
        }
    }

    /// Like [`Self::shows`], for an object at hand.
    #[must_use]
    pub fn shows_object(&self, gvr: &Gvr, object: &Object) -> bool {
        self.0.is_none() || self.shows(gvr, object.namespace(), object.name())
    }

    /// Whether the plugin may ask for an object, or with an empty name, for the visible part of a collection.
    #[must_use]
    pub fn allows_read(&self, gvr: &Gvr, namespace: &str, name: &str) -> bool {
        is_namespaces(gvr) && name.is_empty() || self.shows(gvr, namespace, name)
    }

    /// Returns a client through which nothing outside the namespaces can be read or written.
    #[must_use]
    pub fn client(&self, inner: Arc<dyn ApiClient>, discovery: &Discovery) -> Arc<dyn ApiClient> {
        if self.0.is_none() {
            return inner;
        }
        Arc::new(ConfinedClient { inner, confinement: self.clone(), discovery: discovery.clone() })
    }
}

fn is_namespaces(gvr: &Gvr) -> bool {
    gvr.group.is_empty() && gvr.resource == NAMESPACES.resource
}

fn require(is_allowed: bool, at: ResourceRef<'_>) -> Result<(), Status> {
    if is_allowed {
        return Ok(());
    }
    Err(Status::forbidden(at.gvr, at.name, "it is outside the plugin's spec.namespaces"))
}

struct ConfinedClient {
    inner: Arc<dyn ApiClient>,
    confinement: Confinement,
    discovery: Discovery,
}

impl ConfinedClient {
    fn check_read(&self, at: ResourceRef<'_>) -> Result<(), Status> {
        require(self.confinement.allows_read(at.gvr, at.namespace, at.name), at)
    }

    fn check_write(&self, at: ResourceRef<'_>) -> Result<(), Status> {
        // A client may ignore the namespace of a cluster-scoped resource.
        require(self.confinement.contains(at.namespace) && self.discovery.served().is_namespaced(at.gvr), at)
    }

    /// Returns the namespace for a list or watch. With a single namespace, the server does the filtering.
    fn narrow(&self, gvr: &Gvr, requested: &str) -> Result<String, Status> {
        self.check_read(ResourceRef::new(gvr, requested, ""))?;

        let only = self.confinement.namespaces().filter(|all| all.len() == 1).and_then(BTreeSet::first);
        let only = only.filter(|_| self.discovery.served().is_namespaced(gvr));
        Ok(only.map_or(requested, String::as_str).to_owned())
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
        require(self.confinement.shows_object(at.gvr, &object), at)?;
        Ok(object)
    }

    async fn query(&self, at: ResourceRef<'_>, parameters: &[(&str, &str)]) -> Result<Bytes, ApiError> {
        require(self.confinement.contains(at.namespace), at)?;
        self.inner.query(at, parameters).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let options = ListOptions { namespace: self.narrow(gvr, &options.namespace)?, ..options.clone() };
        let mut list = self.inner.list(gvr, &options).await?;
        list.items.retain(|object| self.confinement.shows_object(gvr, object));
        Ok(list)
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let options = WatchOptions { namespace: self.narrow(gvr, &options.namespace)?, ..options.clone() };
        let events = self.inner.watch(gvr, &options).await?;

        let confinement = self.confinement.clone();
        let gvr = gvr.clone();
        let hide = move |event| match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object)
                if !confinement.shows_object(&gvr, &object) =>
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
