//! The [`ApiClient`] trait and its option types.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use orlop_apimachinery::{ErrorChain, Gvk, Gvr, Object, Reason, Status};
use orlop_types::DecodeError;
use std::sync::Arc;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The API server returned an error. The `Status` shows whether a retry can help.
    #[error(transparent)]
    Status(#[from] Status),
    /// No response arrived: the connection was refused, was reset or timed out. Retryable, but a write may have been
    /// applied.
    #[error("the API server could not be reached: {message}")]
    Transport {
        /// The transport's error message.
        message: String,
    },
    /// The server returned an object that does not match its type. Not retryable.
    #[error("{}", ErrorChain(.0))]
    Decode(DecodeError),
}

impl From<DecodeError> for ApiError {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}

impl ApiError {
    /// Returns the error for a request that got no response in time.
    #[must_use]
    pub fn timed_out() -> Self {
        Self::Transport { message: "the request timed out".into() }
    }

    /// Returns whether the API server is unreachable or temporarily unavailable, so that the same request may succeed
    /// later.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Status(status) => matches!(status.code, 429 | 500..),
            Self::Transport { .. } => true,
            Self::Decode(_) => false,
        }
    }

    /// Returns whether the server responded with `reason`.
    #[must_use]
    pub fn is(&self, reason: Reason) -> bool {
        matches!(self, Self::Status(s) if s.is(reason))
    }

    /// 404 NotFound
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.is(Reason::NotFound)
    }

    /// 409 Conflict (not AlreadyExists)
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.is(Reason::Conflict)
    }
}

/// Names one object, or a subresource of it.
#[derive(Clone, Copy, Debug)]
pub struct ResourceRef<'a> {
    /// The resource.
    pub gvr: &'a Gvr,
    /// Empty for cluster-scoped resources.
    pub namespace: &'a str,
    /// Name of the object; empty only for `create` with `generateName` or a name in the body.
    pub name: &'a str,
    /// `status`, `scale`, `binding`, `eviction`, `token` …; empty for the object itself.
    pub subresource: &'a str,
}

impl<'a> ResourceRef<'a> {
    /// An object of `gvr`.
    #[must_use]
    pub const fn new(gvr: &'a Gvr, namespace: &'a str, name: &'a str) -> Self {
        Self { gvr, namespace, name, subresource: "" }
    }

    /// A subresource of the same object.
    #[must_use]
    pub const fn subresource(self, subresource: &'a str) -> Self {
        Self { subresource, ..self }
    }
}

/// What to list. The default lists all objects of all namespaces, linearizable.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Empty for all namespaces.
    pub namespace: String,
    /// As in the query parameter; empty for everything.
    pub label_selector: String,
    /// As in the query parameter; empty for everything.
    pub field_selector: String,
    /// As in the query parameter: `None` is linearizable, `Some(0)` is whatever the cache has.
    pub resource_version: Option<u64>,
}

impl ListOptions {
    /// The objects that match a label selector.
    #[must_use]
    pub fn labels(selector: impl Into<String>) -> Self {
        Self { label_selector: selector.into(), ..Self::default() }
    }

    /// The objects that match a field selector.
    #[must_use]
    pub fn fields(selector: impl Into<String>) -> Self {
        Self { field_selector: selector.into(), ..Self::default() }
    }

    /// The objects of one namespace.
    #[must_use]
    pub fn within(self, namespace: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), ..self }
    }
}

/// What to watch.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// Empty for all namespaces.
    pub namespace: String,
    /// As in the query parameter; empty for everything.
    pub label_selector: String,
    /// As in the query parameter; empty for everything.
    pub field_selector: String,
    /// Events after this revision; `None` starts with the current state as `Added` events.
    pub resource_version: Option<u64>,
    /// Watch-list: the current state as `Added`, then a bookmark with `initial_events_end`.
    pub send_initial_events: bool,
    /// A hint: comma-separated dotted paths of the fields of interest. The server may skip events that change only
    /// other fields. Only Orlop's server uses the hint, and only over HTTPS.
    pub changed: &'static str,
    /// A hint: accept [deltas](crate::delta) from these objects, which are the caller's state at `resource_version`.
    /// With many such watches, the server delays events by up to a second, to send several at once. If a delta does
    /// not apply, the watch ends with [`Reason::Conflict`].
    pub delta_bases: Option<Vec<Arc<Object>>>,
}

/// Options of create, update and patch.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// `fieldManager`; empty lets the server choose.
    pub field_manager: String,
    /// Server-side apply only.
    pub force: bool,
    /// `dryRun=All`
    pub dry_run: bool,
    /// `fieldValidation=Strict`: an unknown field is an error, instead of being dropped.
    pub strict: bool,
}

/// Options of delete.
#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    /// `None` uses the object's default.
    pub grace_period_seconds: Option<i64>,
    /// Precondition: the request fails with Conflict if the uid differs. Empty for no precondition.
    pub uid: String,
    /// Precondition: the request fails with Conflict if the resourceVersion differs.
    pub resource_version: Option<u64>,
    /// `None` uses the type's default (Background).
    pub propagation: Option<Propagation>,
}

impl DeleteOptions {
    /// Deletes only the object with this uid, and not another one that has taken its name.
    #[must_use]
    pub fn if_uid(uid: &str) -> Self {
        Self { uid: uid.to_owned(), ..Self::default() }
    }
}

/// `propagationPolicy`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are deleted after the owner.
    Background,
    /// Dependents are deleted before the owner.
    Foreground,
    /// Dependents are kept.
    Orphan,
}

/// Body format of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    /// `application/json-patch+json`
    Json,
    /// `application/merge-patch+json`
    Merge,
    /// `application/strategic-merge-patch+json`
    StrategicMerge,
    /// `application/apply-patch+yaml`
    Apply,
}

/// Result of a list.
#[derive(Clone, Debug)]
pub struct ObjectList {
    /// In key order.
    pub items: Vec<Arc<Object>>,
    /// Revision of the list.
    pub resource_version: u64,
}

/// One event of a watch, in revision order.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// The object was created, or started to match the selectors.
    Added(Arc<Object>),
    /// The object changed.
    Modified(Arc<Object>),
    /// The object was deleted, or stopped matching the selectors. Holds its last state.
    Deleted(Arc<Object>),
    /// Nothing happened up to `resource_version`.
    Bookmark {
        /// Watching may resume from here.
        resource_version: u64,
        /// The synthetic `Added` events of a watch-list are complete.
        initial_events_end: bool,
    },
}

/// A resource, as discovery describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiResource {
    /// Plural name, with group and version.
    pub gvr: Gvr,
    /// Kind of its objects.
    pub gvk: Gvk,
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    /// `get`, `list`, …
    pub verbs: Vec<String>,
    /// Whether this is the group's preferred version. The same objects may also be served in other versions.
    pub preferred: bool,
    /// Whether an aggregated API server is known to serve it. Such a server may be unavailable for a long time without
    /// losing its objects.
    pub aggregated: bool,
}

/// A running watch. An `Err` item ends it. After `Expired`, the caller must list again.
pub type WatchStream = BoxStream<'static, Result<WatchEvent, ApiError>>;

/// A client of the Kubernetes API. All methods are cancel-safe as HTTP is: a cancelled write may have been applied.
#[async_trait]
pub trait ApiClient: Send + Sync + 'static {
    /// Returns whether informers should start with a watch-list, which streams the objects instead of returning one
    /// large response.
    fn prefers_watch_list(&self) -> bool {
        false
    }

    /// Returns all currently served resources from discovery, including custom resources but not subresources.
    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        Err(Status::failure(Reason::NotFound, "this client does not support discovery").into())
    }

    /// Linearizable read of one object (or its `scale` or other readable subresource).
    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError>;

    /// GET with query parameters from an aggregated API server whose response is not a list of objects, such as a metrics
    /// adapter. `at.name` may be empty. Returns the response body.
    async fn query(&self, _at: ResourceRef<'_>, _parameters: &[(&str, &str)]) -> Result<Bytes, ApiError> {
        Err(Status::failure(Reason::NotFound, "the server could not find the requested resource").into())
    }

    /// Lists objects.
    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError>;

    /// Watches objects.
    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError>;

    /// POST: creates an object, or a subresource such as `binding`, `eviction` or `token`.
    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError>;

    /// POST of a `Binding`: assigns the pod `at` to a node if the pod still has this uid. This is a separate method
    /// because the scheduler calls it for every pod.
    async fn bind(&self, at: ResourceRef<'_>, uid: &str, node: &str) -> Result<(), ApiError> {
        let body = serde_json::json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"namespace": at.namespace, "name": at.name, "uid": uid},
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        });
        let body = Bytes::from(body.to_string());
        self.create(at.subresource("binding"), body, &WriteOptions::default()).await.map(drop)
    }

    /// PUT: replaces the object, with optimistic concurrency if the body has a resourceVersion.
    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError>;

    /// PATCH.
    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError>;

    /// DELETE. Returns `Ok` once the object is deleted or its deletion has started.
    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError>;
}
