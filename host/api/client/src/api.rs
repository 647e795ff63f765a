//! The API as a trait.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use orlop_apimachinery::{Gvk, Gvr, Object, Reason, Status};
use std::sync::Arc;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The API server answered with a failure; `Status` says whether a retry can help.
    #[error(transparent)]
    Status(#[from] Status),
    /// No answer: connection refused, reset or timed out. Retryable; a write may have happened.
    #[error("the API server could not be reached: {message}")]
    Transport {
        /// What the transport said.
        message: String,
    },
}

impl ApiError {
    /// Whether the server answered with `reason`.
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
    /// Dotted paths with commas between them: changes of nothing but other fields need not be told. Only Orlop's own server
    /// takes the hint, and only over HTTPS.
    pub changed: &'static str,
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
}

/// Options of delete.
#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    /// `None` takes the object's own default.
    pub grace_period_seconds: Option<i64>,
    /// Fails with Conflict where the uid differs; empty for no precondition.
    pub uid: String,
    /// Fails with Conflict where the resourceVersion differs.
    pub resource_version: Option<u64>,
    /// `None` takes the type's default (Background).
    pub propagation: Option<Propagation>,
}

/// `propagationPolicy`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents go after the owner.
    Background,
    /// Dependents go before the owner.
    Foreground,
    /// Dependents stay.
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
    /// The object appeared (or began to match the selectors).
    Added(Arc<Object>),
    /// The object changed.
    Modified(Arc<Object>),
    /// The object went (or ceased to match the selectors); its last state.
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
    /// Whether it is served in the version that the group prefers. The same objects may be served in others, too.
    pub preferred: bool,
    /// Whether another server is known to answer for it. That may be away for long, and keeps its objects when it is.
    pub aggregated: bool,
}

/// A running watch. An `Err` item ends it; `Expired` asks for a new list.
pub type WatchStream = BoxStream<'static, Result<WatchEvent, ApiError>>;

/// The API. All methods are cancel-safe in the sense of HTTP: a cancelled write may have happened.
#[async_trait]
pub trait ApiClient: Send + Sync + 'static {
    /// Whether informers should begin with a watch-list: the objects come one by one, and not in one large answer.
    fn prefers_watch_list(&self) -> bool {
        false
    }

    /// Discovery: all resources that are served now, custom ones included, without their subresources.
    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        Err(Status::failure(Reason::NotFound, "this client knows no discovery").into())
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

    /// POST of a `Binding`: puts the pod `at` on a node, as long as it is the one of this uid. A method of its own because a
    /// scheduler does this for every pod.
    async fn bind(&self, at: ResourceRef<'_>, uid: &str, node: &str) -> Result<(), ApiError> {
        let body = serde_json::json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"namespace": at.namespace, "name": at.name, "uid": uid},
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        });
        let body = Bytes::from(body.to_string());
        self.create(at.subresource("binding"), body, &WriteOptions::default()).await.map(drop)
    }

    /// PUT: replaces; optimistic where the body has a resourceVersion.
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

    /// DELETE; `Ok` where the object is gone or its deletion has begun.
    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError>;
}
