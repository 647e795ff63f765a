//! The typed client: [`Api`] makes the requests for one kind, and decodes what it reads.
//!
//! Reads return the kind. Writes return the stored [`Object`], because most callers need only its metadata, and because a
//! write that has succeeded must not fail for its response.

mod pages;
mod patch;
mod requests;

pub use patch::Patch;

use crate::api::{ApiClient, ApiError, DeleteOptions, ListOptions, WriteOptions};
use orlop_apimachinery::{Gvr, Object};
use orlop_polling::Backoff;
use orlop_types::{Decode, DecodeError, Kind};
use requests::Requests;
use serde::Serialize;
use serde_json::Value;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often [`Api::modify`] tries a write that conflicts with others.
const MAX_ATTEMPTS: u32 = 20;
const FIRST_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(150);
/// How often [`Api::wait_until`] reads the object.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// The requests for the objects of one kind, in one namespace or in all. It only borrows, so make one where you need it.
///
/// All methods are cancel-safe as HTTP is: a cancelled write may have been applied.
pub struct Api<'a, K> {
    requests: Requests<'a>,
    kind: PhantomData<fn() -> K>,
}

/// An [`Api`] that does not decode, for a resource that is chosen at run time.
pub type DynamicApi<'a> = Api<'a, Arc<Object>>;

impl<K> Clone for Api<'_, K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K> Copy for Api<'_, K> {}

impl<'a, K: Kind> Api<'a, K> {
    /// For cluster-scoped objects, or to list all namespaces.
    #[must_use]
    pub fn all(client: &'a dyn ApiClient) -> Self {
        Self::namespaced(client, "")
    }

    /// For the objects of one namespace.
    #[must_use]
    pub fn namespaced(client: &'a dyn ApiClient, namespace: &'a str) -> Self {
        Self { requests: Requests::new(client, K::RESOURCE, namespace), kind: PhantomData }
    }
}

impl<'a> DynamicApi<'a> {
    /// For the objects of `resource` in `namespace`, which is empty for all or none.
    #[must_use]
    pub fn dynamic(client: &'a dyn ApiClient, resource: &'a Gvr, namespace: &'a str) -> Self {
        Self { requests: Requests::new(client, resource, namespace), kind: PhantomData }
    }
}

/// Settings of the following requests.
impl<'a, K> Api<'a, K> {
    /// Addresses another namespace.
    #[must_use]
    pub const fn within(mut self, namespace: &'a str) -> Self {
        self.requests.namespace = namespace;
        self
    }

    /// Addresses a subresource, such as `status` or `eviction`.
    #[must_use]
    pub const fn subresource(mut self, subresource: &'a str) -> Self {
        self.requests.subresource = subresource;
        self
    }

    /// Names the owner of the fields that are written.
    #[must_use]
    pub const fn with_field_manager(mut self, field_manager: &'a str) -> Self {
        self.requests.field_manager = field_manager;
        self
    }

    /// Sets the options of writes, such as a dry run.
    #[must_use]
    pub fn with_options(mut self, options: &'a WriteOptions) -> Self {
        self.requests.field_manager = &options.field_manager;
        self.requests.options = Some(options);
        self
    }

    /// Ends each request with [`ApiError::Transport`] after this time.
    #[must_use]
    pub const fn with_timeout(mut self, timeout: Duration) -> Self {
        self.requests.timeout = Some(timeout);
        self
    }

    /// Returns objects as they are, for a caller that needs only their parsed metadata or their text.
    #[must_use]
    pub const fn undecoded(self) -> DynamicApi<'a> {
        Api { requests: self.requests, kind: PhantomData }
    }
}

/// Reads, which are linearizable. Each fails with the server's error, or with [`ApiError::Decode`].
impl<K: Decode> Api<'_, K> {
    /// Reads an object.
    pub async fn get(&self, name: &str) -> Result<K, ApiError> {
        Ok(K::from_object(self.requests.get(name).await?)?)
    }

    /// Reads an object, if it exists. No object has an empty name.
    pub async fn get_opt(&self, name: &str) -> Result<Option<K>, ApiError> {
        Ok(self.requests.get_opt(name).await?.map(K::from_object).transpose()?)
    }

    /// Lists all objects.
    pub async fn list(&self) -> Result<Vec<K>, ApiError> {
        self.list_matching(&ListOptions::default()).await
    }

    /// Lists the objects that match the selectors. One unreadable object fails the list.
    pub async fn list_matching(&self, options: &ListOptions) -> Result<Vec<K>, ApiError> {
        Ok(self.list_each(options).await?.collect::<Result<_, _>>()?)
    }

    /// Lists objects that tenants can write. Each is decoded on its own, so an unreadable one does not hide the others.
    pub async fn list_each(
        &self,
        options: &ListOptions,
    ) -> Result<impl Iterator<Item = Result<K, DecodeError>> + Send + use<K>, ApiError> {
        Ok(self.requests.list(options).await?.items.into_iter().map(K::from_object))
    }

    /// Reads an object until `check` returns something. `check` gets `None` while the object does not exist. Returns
    /// `None` after `timeout`.
    pub async fn wait_until<T>(
        &self,
        name: &str,
        timeout: Duration,
        mut check: impl FnMut(Option<K>) -> Option<T>,
    ) -> Result<Option<T>, ApiError> {
        // A watch would need another permission.
        let began = Instant::now();
        loop {
            let found = check(self.get_opt(name).await?);
            if found.is_some() || began.elapsed() >= timeout {
                return Ok(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Writes. A body is a typed object, or JSON with only the fields that the writer owns. Each fails with the server's
/// error.
impl<K: Decode> Api<'_, K> {
    /// Creates an object.
    pub async fn create(&self, body: &impl Serialize) -> Result<Arc<Object>, ApiError> {
        self.requests.create("", patch::encode(body)?).await
    }

    /// Posts to a subresource of an object, such as `eviction` or `token`.
    pub async fn create_subresource(
        &self,
        name: &str,
        subresource: &str,
        body: &impl Serialize,
    ) -> Result<Arc<Object>, ApiError> {
        Requests { subresource, ..self.requests }.create(name, patch::encode(body)?).await
    }

    /// Submits a review, such as a SubjectAccessReview, and returns it with its status.
    pub async fn review(&self, body: &impl Serialize) -> Result<K, ApiError> {
        Ok(K::from_object(self.create(body).await?)?)
    }

    /// Replaces an object. The body must not come from a decoded object, which lacks the fields that its type does not
    /// know.
    pub async fn replace(&self, name: &str, body: &impl Serialize) -> Result<Arc<Object>, ApiError> {
        self.requests.replace(name, patch::encode(body)?).await
    }

    /// Creates or updates an object by server-side apply, and takes over the fields that others own. It needs a field
    /// manager.
    pub async fn apply(&self, name: &str, body: &impl Serialize) -> Result<Arc<Object>, ApiError> {
        self.requests.apply(name, patch::encode(body)?).await
    }

    /// Patches an object.
    pub async fn patch(&self, name: &str, patch: Patch) -> Result<Arc<Object>, ApiError> {
        self.requests.patch(name, patch).await
    }

    /// Patches the status of an object.
    pub async fn patch_status(&self, name: &str, patch: Patch) -> Result<Arc<Object>, ApiError> {
        self.subresource("status").patch(name, patch).await
    }

    /// Reads an object, and sends the merge patch that `change` returns for it. Starts again if the object has changed
    /// meanwhile. Returns the object as it is afterwards.
    pub async fn modify(
        &self,
        name: &str,
        mut change: impl FnMut(K) -> Option<Value>,
    ) -> Result<Arc<Object>, ApiError> {
        self.try_modify(name, |object| Ok(change(object))).await
    }

    /// Like [`Self::modify`], for a change that can fail.
    pub async fn try_modify<E: From<ApiError>>(
        &self,
        name: &str,
        mut change: impl FnMut(K) -> Result<Option<Value>, E>,
    ) -> Result<Arc<Object>, E> {
        let mut backoff = Backoff::jittered(FIRST_BACKOFF, MAX_BACKOFF);
        let mut attempts = 1;
        loop {
            // Reading a subresource would need another permission.
            let object = Requests { subresource: "", ..self.requests }.get(name).await?;
            let decoded = K::from_object(object.clone()).map_err(ApiError::from)?;
            let Some(patch) = change(decoded)? else { return Ok(object) };

            let patch = Patch::merge(patch).if_unchanged(object.meta().resource_version);
            match self.requests.patch(name, patch).await {
                Err(error) if error.is_conflict() && attempts < MAX_ATTEMPTS => attempts += 1,
                written => return Ok(written?),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Deletes an object, or begins to. Returns whether it existed.
    pub async fn delete(&self, name: &str) -> Result<bool, ApiError> {
        self.delete_with(name, &DeleteOptions::default()).await
    }

    /// Like [`Self::delete`], with preconditions or a grace period.
    pub async fn delete_with(&self, name: &str, options: &DeleteOptions) -> Result<bool, ApiError> {
        self.requests.delete(name, options).await
    }
}
