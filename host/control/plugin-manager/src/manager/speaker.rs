//! Which of several masters speaks for a plugin: the one that asks it.
//!
//! Scheduler and controllers run on the master that holds their Lease, so that nobody else can compare or judge their
//! plugins. Admission plugins are asked on all masters; the one on which the controllers run speaks for them. It
//! writes what an object's status says of the plugin, judges its rollout and removes old revisions. The others load the
//! same, follow what it decides, and say in `status.masters` how they are.

use orlop_apimachinery::Object;
use orlop_client::lease::LEASES;
use orlop_client::{ApiClient, Delta, Informer, ListOptions};
use orlop_plugin::Kind;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

const NAMESPACE: &str = "kube-system";
/// Leases of the scheduler and of the controller manager.
const SCHEDULER: &str = "kube-scheduler";
const CONTROLLERS: &str = "kube-controller-manager";

/// `spec` of a Lease.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    holder_identity: Option<String>,
    lease_duration_seconds: Option<u64>,
    renew_time: Option<String>,
}

/// A Lease as it was seen last.
struct Held {
    holder: String,
    renewed: Option<String>,
    /// By this process' clock: those of the others may be wrong.
    until: Instant,
}

/// Knows who holds the Leases.
#[derive(Clone, Default)]
pub(super) struct Speaker {
    identity: String,
    held: Arc<Mutex<HashMap<String, Held>>>,
}

impl Speaker {
    /// The master of this identity. It speaks for all plugins until it sees that another one holds their Lease.
    pub(super) fn new(identity: &str) -> Self {
        Self { identity: identity.to_owned(), held: Arc::default() }
    }

    /// Follows the Leases until `cancel`, and tells `changed` of others who hold them. Returns when they are known first.
    pub(super) fn follow(
        &self,
        client: Arc<dyn ApiClient>,
        changed: Arc<Notify>,
        cancel: CancellationToken,
    ) -> (impl Future<Output = ()> + Send + use<>, impl Future<Output = ()> + Send + use<>) {
        let held = self.held.clone();
        let options = ListOptions { namespace: NAMESPACE.to_owned(), ..ListOptions::default() };
        let leases = Informer::new(client, LEASES.clone(), options).with_handler(Box::new(move |delta| {
            if see(&mut held.lock(), delta) {
                changed.notify_one();
            }
        }));
        let (cache, following) = leases.start(cancel);
        (async move { _ = cache.synced().await }, following)
    }

    fn speaks(&self, lease: &str) -> bool {
        self.held.lock().get(lease).is_none_or(|held| {
            held.holder.is_empty() || held.holder == self.identity || held.until <= Instant::now()
        })
    }

    /// Whether it speaks for plugins of this kind, or for one of which nobody knows the kind.
    pub(super) fn speaks_for(&self, kind: Option<Kind>) -> bool {
        self.speaks(if kind == Some(Kind::Scheduler) { SCHEDULER } else { CONTROLLERS })
    }
}

/// Takes in a Lease; returns whether somebody else holds it now.
fn see(held: &mut HashMap<String, Held>, delta: &Delta) -> bool {
    let Some(object) = delta.latest() else { return false };
    if ![SCHEDULER, CONTROLLERS].contains(&object.name()) {
        return false;
    }
    let spec = spec_of(object);
    let holder = spec.holder_identity.unwrap_or_default();
    let before = held.get(object.name());
    if before.is_some_and(|before| before.holder == holder && before.renewed == spec.renew_time) {
        return false;
    }
    let is_news = before.is_none_or(|before| before.holder != holder);
    let until = Instant::now() + Duration::from_secs(spec.lease_duration_seconds.unwrap_or_default());
    held.insert(object.name().to_owned(), Held { holder, renewed: spec.renew_time, until });
    is_news
}

fn spec_of(lease: &Object) -> Spec {
    #[derive(Deserialize)]
    struct Lease {
        #[serde(default)]
        spec: Spec,
    }
    lease.parse::<Lease>().map(|lease| lease.spec).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn whoever_holds_the_lease_speaks() {
        let speaker = Speaker::new("a");
        let told = |holder: &str, seconds: u64, renewed: &str| {
            let lease = json!({ "metadata": { "name": SCHEDULER, "namespace": NAMESPACE },
                "spec": { "holderIdentity": holder, "leaseDurationSeconds": seconds, "renewTime": renewed } });
            see(
                &mut speaker.held.lock(),
                &Delta { old: None, new: Some(Arc::new(Object::from_value(&lease).unwrap())) },
            )
        };
        assert!(speaker.speaks(SCHEDULER), "nobody else does");
        assert!(told("b", 3600, "1"));
        assert!(!speaker.speaks_for(Some(Kind::Scheduler)) && speaker.speaks_for(Some(Kind::Admission)));
        assert!(!told("b", 3600, "2"), "a renewal is no news");
        assert!(told("a", 3600, "3") && speaker.speaks(SCHEDULER));
        assert!(told("b", 0, "4") && speaker.speaks(SCHEDULER), "its time is over");
        assert!(told("", 3600, "5") && speaker.speaks(SCHEDULER), "it was given back");
    }
}
