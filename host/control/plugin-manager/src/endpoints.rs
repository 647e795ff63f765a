//! Gives the gateway the endpoints of the Plugin objects, and collects their problems.
//!
//! A named endpoint takes effect when the informer sees it, whichever revisions run and even if the spec is refused.
//! The endpoints of a cloud plugin belong to its revision instead; see [`super::cloud`].

use orlop_apimachinery::Object;
use orlop_client::{ApiClient, Delta};
use orlop_gateway::{Endpoint, Gateway};
use orlop_plugin::{Kind, Manifest};
use orlop_plugin_api::EndpointProblem;
use orlop_plugin_set::object::SpecError;
use orlop_queries::Outbound;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// Limits the status writes that an endpoint causes if only some of its requests fail.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of problems in one master's report about a plugin.
const MAX_PROBLEMS: usize = 16;

#[derive(Default)]
pub(crate) struct Endpoints {
    gateway: OnceLock<Arc<Gateway>>,
    /// By plugin.
    problems: Mutex<BTreeMap<String, Vec<EndpointProblem>>>,
}

impl Endpoints {
    /// Creates the gateway. The returned future never ends, and notifies `changed` when the problems change.
    pub(crate) fn start(&self, client: Arc<dyn ApiClient>, changed: &Notify) -> impl Future<Output = ()> {
        let gateway = self.gateway.get_or_init(|| Arc::new(Gateway::new(client)));
        async move {
            loop {
                let problems = gateway.problems();
                if std::mem::replace(&mut *self.problems.lock(), problems.clone()) != problems {
                    changed.notify_one();
                }

                if problems.is_empty() {
                    gateway.problems_changed().await;
                } else {
                    tokio::time::sleep(REPORT_INTERVAL).await;
                }
            }
        }
    }

    /// The gateway exists before the first Plugin object is read.
    pub(crate) fn gateway(&self) -> Option<&Arc<Gateway>> {
        self.gateway.get()
    }

    pub(crate) fn observe(&self, delta: &Delta) {
        if let Some(gateway) = self.gateway()
            && let Some(object) = delta.latest()
        {
            gateway.set_endpoints(object.name(), &delta.new.as_deref().map(granted).unwrap_or_default());
        }
    }

    pub(crate) fn outbound(&self, plugin: &str, manifest: &Manifest) -> Option<Arc<dyn Outbound>> {
        Some(self.gateway()?.outbound(plugin, manifest.queries.as_ref()?))
    }

    pub(crate) fn problems(&self, plugin: &str) -> Vec<EndpointProblem> {
        self.problems.lock().get(plugin).into_iter().flatten().take(MAX_PROBLEMS).cloned().collect()
    }
}

/// An entry that cannot be parsed grants nothing. The validation of the spec reports it.
fn granted(plugin: &Object) -> Vec<Endpoint> {
    #[derive(Deserialize)]
    struct Plugin {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        endpoints: Vec<Value>,
    }

    let Ok(Plugin { spec }) = plugin.parse() else { return Vec::new() };
    spec.endpoints.into_iter().filter_map(|entry| serde_json::from_value(entry).ok()).collect()
}

/// Checks that the endpoints suit the kind of plugin, and that a cloud plugin's name fits in its volume driver's name.
pub(crate) fn check(object: &str, endpoints: &[Endpoint], kind: Kind) -> Result<(), SpecError> {
    let wrong = |message: &str| Err(SpecError::Field { path: "endpoints", message: message.to_owned() });
    match kind {
        Kind::Cloud if endpoints.is_empty() => {
            wrong("a cloud plugin needs at least one, with the url of the provider's API")
        }
        Kind::Cloud if endpoints.iter().any(Endpoint::is_named) => {
            wrong("those of a cloud plugin must have no name")
        }
        Kind::Cloud if object.len() > 47 || object.contains('.') => Err(SpecError::Syntax {
            message: "the name of a cloud plugin must have at most 47 characters and no dots".to_owned(),
        }),
        Kind::Controller | Kind::Admission if !endpoints.iter().all(Endpoint::is_named) => {
            wrong("each needs the name that the plugin declares, as in `--endpoint NAME=URL`")
        }
        Kind::Scheduler | Kind::Planner if !endpoints.is_empty() => {
            wrong("may only be set for controllers, admission plugins and cloud plugins")
        }
        _ => Ok(()),
    }
}
