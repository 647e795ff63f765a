//! Objects that configure the plugin system, and what their authors are told: a status and Events.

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
/// How often files are looked at, and statuses that could not be written.
const LOOK: Duration = Duration::from_secs(1);

/// What became of a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Acceptance {
    InForce,
    /// With what has no effect.
    PartlyInForce(String),
    /// A file decides in its place.
    Overridden(String),
    Refused(String),
}

/// The spec of an object, and the last one that was accepted.
pub(crate) fn specs(object: &Object) -> (Value, Option<Value>) {
    let value = object.to_value();
    let at = |pointer| value.pointer(pointer).filter(|spec| spec.is_object()).cloned();
    (at("/spec").unwrap_or_else(|| json!({})), at("/status/accepted"))
}

/// All objects of one kind.
pub(crate) struct Followed {
    pub(crate) cache: Cache,
    gvr: Gvr,
    kind: &'static str,
    client: Arc<dyn ApiClient>,
    events: EventRecorder,
    changed: Arc<Notify>,
    cancel: CancellationToken,
}

impl Followed {
    /// Returns once they are known; `None` where `cancel` came first.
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

    /// Waits for a change or for the next look; `false` at the end.
    pub(crate) async fn next(&self) -> bool {
        self.cancel.run_until_cancelled(tokio::time::timeout(LOOK, self.changed.notified())).await.is_some()
    }

    /// Writes a status and an Event, unless the object says the same.
    pub(crate) async fn tell(&self, object: &Object, acceptance: &Acceptance) {
        let (spec, before) = specs(object);
        let (status, reason, message, accepted) = match acceptance {
            Acceptance::InForce => ("True", "InForce", "in force".to_owned(), Some(spec)),
            Acceptance::PartlyInForce(why) => ("True", "PartlyInForce", why.clone(), Some(spec)),
            Acceptance::Overridden(why) => ("False", "Overridden", why.clone(), before),
            Acceptance::Refused(why) => {
                ("False", "Refused", format!("{why}; what was in force stays"), before)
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
            Err(error) => tracing::debug!(%error, kind = self.kind, "a status is left for the next look"),
        }
    }

    /// An Event about the object of this name, which need not exist.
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
