//! Watches the objects that configure the plugin system, and reports the outcome in their status and in Events.

use orlop_apimachinery::{Gvr, Object};
use orlop_client::write::Reference;
use orlop_client::{
    ApiClient, Cache, EventRecorder, EventSource, Informer, ListOptions, Occurrence, ResourceRef,
    WriteOptions,
};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const COMPONENT: &str = "orlop-plugin-manager";
/// How often files are checked for changes and failed status writes are retried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The outcome of applying a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Acceptance {
    InForce,
    /// The spec is applied, except for the settings that the message lists.
    PartlyInForce(String),
    /// A file takes precedence over the spec.
    Overridden(String),
    Refused(String),
}

/// Returns an object's current spec and its last accepted one.
pub(crate) fn specs(object: &Object) -> (Value, Option<Value>) {
    let value = object.to_value();
    let at = |pointer| value.pointer(pointer).filter(|spec| spec.is_object()).cloned();
    (at("/spec").unwrap_or_else(|| json!({})), at("/status/accepted"))
}

/// A watch of all objects of one kind.
pub(crate) struct Watched {
    pub(crate) cache: Cache,
    gvr: Gvr,
    kind: &'static str,
    client: Arc<dyn ApiClient>,
    events: EventRecorder,
    changed: Arc<Notify>,
    cancel: CancellationToken,
}

impl Watched {
    /// Starts the watch and waits for it to sync. Returns `None` if `cancel` fires first.
    pub(crate) async fn start(
        client: Arc<dyn ApiClient>,
        kind: &'static str,
        resource: &'static str,
        tasks: &TaskTracker,
        cancel: CancellationToken,
    ) -> Option<Self> {
        let (gvr, changed) = (Gvr::new("orlop.dev", "v1", resource), Arc::new(Notify::new()));
        let wake = changed.clone();
        let informer = Informer::new(client.clone(), gvr.clone(), ListOptions::default());
        let (cache, following) =
            informer.with_handler(Box::new(move |_| wake.notify_one())).start(cancel.clone());
        tasks.spawn(following);
        let source = EventSource { component: COMPONENT.to_owned(), host: String::new() };
        let (events, writing) = EventRecorder::new(client.clone(), source);
        tasks.spawn(cancel.clone().run_until_cancelled_owned(writing));
        cache.synced().await.then_some(Self { cache, gvr, kind, client, events, changed, cancel })
    }

    /// Waits for a change or the next poll. Returns `false` at shutdown.
    pub(crate) async fn next(&self) -> bool {
        self.cancel
            .run_until_cancelled(tokio::time::timeout_at(
                orlop_polling::tick(POLL_INTERVAL).deadline(),
                self.changed.notified(),
            ))
            .await
            .is_some()
    }

    /// Writes a status and an Event, unless the object already has that status.
    pub(crate) async fn tell(&self, object: &Object, acceptance: &Acceptance) {
        let (spec, before) = specs(object);
        let (status, reason, message, accepted) = match acceptance {
            Acceptance::InForce => ("True", "InForce", "in force".to_owned(), Some(spec)),
            Acceptance::PartlyInForce(cause) => ("True", "PartlyInForce", cause.clone(), Some(spec)),
            Acceptance::Overridden(cause) => ("False", "Overridden", cause.clone(), before),
            Acceptance::Refused(cause) => {
                ("False", "Refused", format!("{cause}; the previous configuration remains in effect"), before)
            }
        };
        let (mut value, generation) = (object.to_value(), object.meta().generation);
        let old = &value["status"]["conditions"][0];
        if old["observedGeneration"] == generation && old["message"] == message {
            return;
        }
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let since = old["lastTransitionTime"].as_str().filter(|_| old["status"] == status).unwrap_or(&now);
        let condition = json!({
            "type": "Accepted", "status": status, "reason": reason, "message": message,
            "lastTransitionTime": since, "observedGeneration": generation,
        });
        value["status"] =
            json!({ "observedGeneration": generation, "conditions": [condition], "accepted": accepted });
        let at = ResourceRef::new(&self.gvr, "", object.name()).subresource("status");
        let options = WriteOptions { field_manager: COMPONENT.to_owned(), ..WriteOptions::default() };
        match self.client.update(at, value.to_string().into(), &options).await {
            Ok(_) => self.announce(object.name(), reason, message),
            Err(error) => tracing::debug!(%error, kind = self.kind, "failed to write a status; will retry"),
        }
    }

    /// Records an Event about the object with this name, which need not exist.
    pub(crate) fn announce(&self, name: &str, reason: &str, message: String) {
        self.events.record(Occurrence {
            about: Reference {
                api_version: self.gvr.api_version(),
                kind: self.kind.to_owned(),
                name: name.to_owned(),
                uid: self.cache.get("", name).map(|object| object.uid().to_owned()).unwrap_or_default(),
                ..Reference::default()
            },
            kind: if reason == "InForce" { "Normal" } else { "Warning" }.to_owned(),
            reason: reason.to_owned(),
            message,
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }
}
