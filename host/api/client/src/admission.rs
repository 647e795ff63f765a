//! The interface through which the API server calls admission plugins.
//!
//! A write goes through these steps: decode, default, prepare, **mutating admission**, validate, **validating
//! admission**, store. The implementation runs the plugins of each phase in order, and may batch the requests of
//! concurrent calls.
//!
//! Invariant: a request is never stored if a plugin denies it, or if a fail-closed plugin could not be called.

use crate::RefreshError;
use async_trait::async_trait;
use futures::future::BoxFuture;
use orlop_apimachinery::{Gvk, Gvr, Object, Status, UserInfo};
use serde_json::Value;
use std::sync::Arc;

/// The operation of a request, named as in `AdmissionReview`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// POST, a PUT or an apply that creates.
    Create,
    /// PUT and PATCH.
    Update,
    /// DELETE and each object of a deletecollection.
    Delete,
    /// exec, attach, port-forward, proxy.
    Connect,
}

impl Operation {
    /// `CREATE`, `UPDATE`, `DELETE`, `CONNECT_TIMEOUT`
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// One request, as plugins see it.
#[derive(Clone, Debug)]
pub struct AdmissionRequest {
    /// Unique per request; also identifies it in logs.
    pub uid: String,
    /// The operation.
    pub operation: Operation,
    /// The resource that the URL names.
    pub gvr: Gvr,
    /// Kind of `object` (for a subresource such as `scale` its own kind).
    pub gvk: Gvk,
    /// Empty for the object itself.
    pub subresource: String,
    /// Empty for cluster-scoped objects.
    pub namespace: String,
    /// Name of the object; empty only before `generateName` was expanded.
    pub name: String,
    /// The object as it would be stored; `None` for Delete. Mutating plugins change it in place.
    pub object: Option<Value>,
    /// The stored object; `None` for Create. Plugins that need more than its metadata parse it themselves.
    pub old_object: Option<Arc<Object>>,
    /// The authenticated user.
    pub user: UserInfo,
    /// `CreateOptions`, `UpdateOptions`, `PatchOptions` or `DeleteOptions`.
    pub options: Value,
    /// Whether this is a dry run, in which plugins must not have side effects.
    pub dry_run: bool,
}

/// The combined result of the plugins for one request.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// `None` admits the request. A `Status`, usually 403 Forbidden, is sent to the client unchanged.
    pub denied: Option<Box<Status>>,
    /// Whether the mutating phase changed `object`. If so, defaults are applied again, and the change is attributed to
    /// the request's field manager.
    pub changed: bool,
    /// Whether a custom plugin changed `object`, so that [`Admission::mutate_by_built_ins`] must follow.
    pub needs_reinvocation: bool,
    /// Sent as `Warning: 299` headers.
    pub warnings: Vec<String>,
    /// Key (`plugin/key`) and value, for the audit log.
    pub audit_annotations: Vec<(String, String)>,
}

impl Verdict {
    /// Admits the request unchanged.
    #[must_use]
    pub fn allow() -> Self {
        Self::default()
    }

    /// Rejects the request.
    #[must_use]
    pub fn deny(status: Status) -> Self {
        Self { denied: Some(Box::new(status)), ..Self::default() }
    }

    /// Adds the verdict of later plugins.
    pub fn merge(&mut self, later: Self) {
        self.denied = self.denied.take().or(later.denied);
        self.changed |= later.changed;
        self.needs_reinvocation |= later.needs_reinvocation;
        self.warnings.extend(later.warnings);
        self.audit_annotations.extend(later.audit_annotations);
    }
}

/// Converts custom resources between the versions of their CRD.
pub trait CustomConversion: Send + Sync {
    /// Returns an object of the resource `from` in `version`. Cancel-safe.
    ///
    /// # Errors
    /// Fails if a version is not served, or if the CRD's conversion webhook fails.
    fn convert<'a>(
        &'a self,
        from: &'a Gvr,
        version: &'a str,
        object: Value,
    ) -> BoxFuture<'a, Result<Value, Status>>;
}

/// The state, other than the request itself, on which a decision to admit depends.
pub trait Grounds: Send + Sync {
    /// Returns whether that state is unchanged, so that an equivalent request would get the same verdict. Requests are
    /// equivalent if they differ only in their user, their uid and the generated name of their object.
    fn hold(&self) -> bool;
}

/// The store's revisions up to which admission reflects the objects that configure it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PolicyVersion {
    /// For the Plugins.
    pub plugins: u64,
    /// For the PluginPolicy.
    pub policy: u64,
    /// For the PolicyExceptions.
    pub exceptions: u64,
}

impl PolicyVersion {
    /// Whether it reflects every change that `other` does.
    #[must_use]
    pub const fn includes(self, other: Self) -> bool {
        self.plugins >= other.plugins && self.policy >= other.policy && self.exceptions >= other.exceptions
    }
}

/// Whether objects of this resource control which plugins run.
#[must_use]
pub fn is_of_plugins(gvr: &Gvr) -> bool {
    gvr.group == "orlop.dev"
        && ["plugins", "pluginchunks", "pluginrevisions", "pluginpolicies"].contains(&&*gvr.resource)
}

/// The set of active admission plugins.
#[async_trait]
pub trait Admission: Send + Sync + 'static {
    /// Returns whether any plugin handles such requests. If none does, both phases are skipped. Must be cheap, because
    /// it is called for every write.
    fn handles(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> bool;

    /// Returns the current state on which admitting such requests depends, or `None` if a plugin must see every
    /// request.
    fn grounds(&self, _operation: Operation, _gvr: &Gvr, _subresource: &str) -> Option<Arc<dyn Grounds>> {
        None
    }

    /// Returns the version that every later call applies at least, or `None` while the plugins are unknown.
    fn policy_version(&self) -> Option<PolicyVersion> {
        None
    }

    /// Waits until [`Self::policy_version`] includes `version`. Cancel-safe.
    async fn catch_up(&self, _version: PolicyVersion) {}

    /// Waits until later calls see every earlier write to the objects that plugins get as their context. Cancel-safe.
    async fn refresh_context(&self) -> Result<(), RefreshError> {
        Ok(())
    }

    /// Receives the API server's conversion, before the first request.
    fn set_conversion(&self, _conversion: Arc<dyn CustomConversion>) {}

    /// Runs the mutating phase. Plugins run in order, and each sees [`AdmissionRequest::object`] as the previous one
    /// left it. Returns exactly one verdict per request, in order. The object of a denied request is ignored.
    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict>;

    /// Like [`Self::mutate`], without the custom plugins.
    async fn mutate_by_built_ins(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        self.mutate(requests).await
    }

    /// Runs the validating phase on the final objects. Returns exactly one verdict per request, in
    /// order; [`Verdict::changed`] is ignored. The objects are mutable only so that they can be lent to
    /// another thread; those of admitted requests are unchanged.
    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict>;
}

/// An implementation without plugins, which admits everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoAdmission;

#[async_trait]
impl Admission for NoAdmission {
    fn handles(&self, _operation: Operation, _gvr: &Gvr, _subresource: &str) -> bool {
        false
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter().map(|_| Verdict::allow()).collect()
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter().map(|_| Verdict::allow()).collect()
    }
}
