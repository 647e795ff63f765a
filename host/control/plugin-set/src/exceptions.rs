//! The PolicyExceptions that are in effect, and the requests that they cover.
//!
//! Invariant: an exception that has expired, is being deleted or cannot be decoded covers nothing.

mod subject;
#[cfg(test)]
mod tests;

use jiff::Timestamp;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::admission::AdmissionRequest;
use orlop_client::{ApiClient, ApiError, DynamicApi};
use orlop_plugin_api::{ExceptedObject, ExceptionSpec, PolicyException};
use orlop_types::Decode;
use orlop_types::resources::POLICY_EXCEPTIONS;
use std::collections::BTreeMap;
use std::sync::Arc;
use subject::Subject;

/// One PolicyException.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exception {
    pub name: String,
    pub reason: String,
    pub expires: Timestamp,
    namespaces: Vec<String>,
    objects: Vec<ExceptedObject>,
}

impl Exception {
    fn covers(&self, subject: &Subject<'_>) -> bool {
        (self.namespaces.is_empty() || self.namespaces.iter().any(|pattern| subject.is_in(pattern)))
            && (self.objects.is_empty() || self.objects.iter().any(|object| subject.belongs_to(object)))
    }
}

/// The exceptions of all plugins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exceptions {
    /// By the name of the Plugin.
    plugins: BTreeMap<String, PluginExceptions>,
}

impl Exceptions {
    /// Collects the PolicyExceptions that are in effect at `now`.
    #[must_use]
    pub fn new(objects: &[Arc<Object>], now: Timestamp) -> Self {
        let mut plugins = BTreeMap::<String, Vec<Arc<Exception>>>::new();
        for object in objects.iter().filter(|object| !object.is_being_deleted()) {
            let spec = match PolicyException::decode(object) {
                Ok(exception) => exception.spec,
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), "a PolicyException has no effect");
                    continue;
                }
            };

            let ExceptionSpec { policies, namespaces, objects, reason, expires } = spec;
            if expires.0 <= now || namespaces.is_empty() && objects.is_empty() {
                continue;
            }

            let name = object.name().to_owned();
            let exception = Arc::new(Exception { name, reason, expires: expires.0, namespaces, objects });
            for policy in policies {
                plugins.entry(policy).or_default().push(exception.clone());
            }
        }

        let plugins = plugins.into_iter().map(|(plugin, mut all)| {
            all.sort_by(|a, b| a.name.cmp(&b.name));
            (plugin, PluginExceptions(all.into()))
        });
        Self { plugins: plugins.collect() }
    }

    /// Reads the exceptions of a cluster once. A cluster that does not serve the kind has none.
    ///
    /// # Errors
    /// Fails if they cannot be listed.
    pub async fn list(client: &dyn ApiClient) -> Result<Self, ApiError> {
        match DynamicApi::dynamic(client, &POLICY_EXCEPTIONS, "").list().await {
            Err(error) if error.is_not_found() => Ok(Self::default()),
            listed => Ok(Self::new(&listed?, Timestamp::now())),
        }
    }

    /// Returns the exceptions that name the Plugin `object_name`.
    #[must_use]
    pub fn for_plugin(&self, object_name: &str) -> PluginExceptions {
        self.plugins.get(object_name).cloned().unwrap_or_default()
    }

    /// Returns the earliest time at which one of them expires.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.plugins.values().flat_map(|all| all.0.iter()).map(|exception| exception.expires).min()
    }
}

/// The exceptions of one plugin, in the order of their names. Clones are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PluginExceptions(Arc<[Arc<Exception>]>);

impl PluginExceptions {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the first exception that covers a request now.
    #[must_use]
    pub fn find(&self, request: &AdmissionRequest) -> Option<&Exception> {
        if self.is_empty() { None } else { self.find_at(request, Timestamp::now()) }
    }

    fn find_at(&self, request: &AdmissionRequest, now: Timestamp) -> Option<&Exception> {
        let subject = Subject::of(request);
        self.0.iter().map(Arc::as_ref).find(|exception| now < exception.expires && exception.covers(&subject))
    }
}
