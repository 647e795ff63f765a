//! The traits through which the controller manager uses plugins and API clients.

use crate::declaration::{Declaration, Grant};
use orlop_client::ApiClient;
use orlop_queries::Outbound;
use orlop_queries::steps::Perform;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A failed plugin call. The instance is not used again.
#[derive(Debug, thiserror::Error)]
pub enum PluginFailure {
    /// The code trapped, with the runtime's message. Retried with backoff on a new instance.
    #[error("trapped: {0}")]
    Trap(String),
    /// The call missed its deadline. Retried with backoff on a new instance.
    #[error("missed its deadline")]
    Deadline,
    /// The plugin exceeded its memory limit. Retried with backoff on a new instance.
    #[error("exceeded its memory limit")]
    MemoryLimit,
    /// The plugin lacks a permission. The operator must grant it, or the author must fix the plugin.
    #[error("denied: {0}")]
    Denied(String),
    /// The inputs of a key do not fit in the plugin's memory. The author must request fewer inputs or more memory.
    #[error("{0}")]
    InputTooLarge(String),
    /// The response is not a list of plans, or the plugin could not start. The author must fix it.
    #[error("returned an invalid response: {0}")]
    Invalid(String),
}

/// One revision of a plugin, from which instances are made. Immutable; a new revision is a new value.
pub trait ControllerPlugin: Send + Sync + 'static {
    /// What it watches and reads.
    fn declaration(&self) -> &Declaration;

    /// Creates an instance. Called on the plugin's own thread, which is the only one to use the instance.
    ///
    /// # Errors
    /// See [`PluginFailure`].
    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure>;

    /// Returns the maximum size of one key's inputs in bytes.
    fn max_input_bytes(&self) -> usize {
        usize::MAX
    }

    /// Reports a failure that did not involve an instance.
    fn failed(&self, _failure: &PluginFailure) {}

    /// Reports that a key was not reconciled although no call failed: a write failed, for example. `key` is
    /// `namespace/name`, or only the name.
    fn plan_failed(&self, _key: &str, _message: &str) {}

    /// Reports whether keys keep failing while no other plan completes a write.
    fn set_degraded(&self, _is_degraded: bool) {}

    /// Returns a channel that changes whenever every existing object should be reconciled again.
    fn resync_requests(&self) -> Option<watch::Receiver<()>> {
        None
    }

    /// Whether a resync may continue with its next batch.
    fn has_resync_capacity(&self) -> bool {
        true
    }

    /// After a failure: whether the plugin fails on ordinary input too. Otherwise only the failing keys wait.
    fn is_broken(&self) -> bool {
        true
    }

    /// Answers the queries that leave the cluster.
    fn outbound(&self) -> Option<Arc<dyn Outbound>> {
        None
    }

    /// `false` for a new plugin that has only a candidate. Only used for a handler.
    fn is_active(&self) -> bool {
        true
    }

    /// Returns a channel with the current candidate. Only used for a handler.
    fn candidates(&self) -> watch::Receiver<Option<Arc<dyn ControllerCandidate>>> {
        watch::channel(None).1
    }
}

/// A revision that runs as a shadow or a canary. It must have the active revision's primaries.
///
/// A `key` is `namespace/name`, or only the name.
pub trait ControllerCandidate: Send + Sync + 'static {
    /// The code.
    fn plugin(&self) -> Arc<dyn ControllerPlugin>;

    /// Whether its decisions are only compared.
    fn is_shadow(&self) -> bool;

    /// Whether it is a canary, and decides this key.
    fn decides(&self, key: &str) -> bool;

    /// Reports the time that the calls of one decision took in either revision.
    fn timed(&self, _is_candidate: bool, _took: Duration) {}

    /// Reports a shadow's decision.
    fn compared(&self, key: &str, difference: Option<Difference>);

    /// Reports that the shadow was too busy for a decision.
    fn dropped(&self) {}
}

/// The parts in which two decisions differ. It has no Secret data, seeds or contents of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The active revision's parts.
    pub active: String,
    /// The candidate's parts.
    pub candidate: String,
}

/// An instance. After an error it is dropped.
pub trait ControllerInstance {
    /// Handles a JSON request (see `wit/controller/controller.wit`) with `items` items, and returns one plan per item.
    ///
    /// Implementations must return within the plugin's deadline, and only responses that
    /// [`crate::plan::Response::parse`] accepts.
    ///
    /// # Errors
    /// See [`PluginFailure`].
    fn reconcile(&mut self, request: &[u8], items: usize) -> Result<Vec<u8>, PluginFailure>;

    /// Like [`Self::reconcile`], for one item of a [handler](Declaration::is_handler), whose steps go to `perform`. The
    /// `writes` of its plan only describe those steps.
    ///
    /// # Errors
    /// See [`PluginFailure`].
    fn run_handler(&mut self, _request: &[u8], _perform: Perform) -> Result<Vec<u8>, PluginFailure> {
        Err(PluginFailure::Invalid("the plugin is not a handler".to_owned()))
    }
}

/// A plugin with its user and grants.
#[derive(Clone)]
pub struct ControllerSpec {
    /// The code.
    pub plugin: Arc<dyn ControllerPlugin>,
    /// User on whose behalf it writes.
    pub user: String,
    /// The UID of its Plugin, which tenants do not know. It authenticates the marks on its children.
    pub uid: String,
    /// What it may write; checked before RBAC, which checks again.
    pub grants: Vec<Grant>,
    /// The namespaces to which its reads and writes are confined, if it is confined.
    pub namespaces: Option<BTreeSet<String>>,
    /// Whether the API server rejects unknown fields in the bodies of its plans' writes, as it does for every handler.
    pub is_strict: bool,
}

impl ControllerSpec {
    /// Creates a spec with upstream's identity, `system:serviceaccount:kube-system:<service account>`.
    #[must_use]
    pub fn new(plugin: Arc<dyn ControllerPlugin>, grants: Vec<Grant>) -> Self {
        let declaration = plugin.declaration();
        let account = if declaration.service_account.is_empty() {
            &declaration.name
        } else {
            &declaration.service_account
        };
        let user = format!("system:serviceaccount:kube-system:{account}");
        Self { plugin, user, uid: String::new(), grants, namespaces: None, is_strict: false }
    }
}

/// Creates API clients that act as a given user.
pub trait Clients: Send + Sync + 'static {
    /// A client whose requests are authorized and audited as those of `user`.
    fn acting_as(&self, user: &str) -> Arc<dyn ApiClient>;
}

impl<F: Fn(&str) -> Arc<dyn ApiClient> + Send + Sync + 'static> Clients for F {
    fn acting_as(&self, user: &str) -> Arc<dyn ApiClient> {
        self(user)
    }
}

/// Opaque data that a plugin stores for a key between two calls.
pub(crate) type Memo = Value;
