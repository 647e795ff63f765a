//! Determines which master is the leader for a plugin: the one that calls it.
//!
//! The scheduler and the controllers run on the master that holds their Lease, so only that master can compare and
//! evaluate their plugins. Admission plugins are called on all masters, and the one that runs the controllers leads for
//! them. The leader writes the plugin's status, evaluates its rollout and prunes old revisions. The other masters load
//! the same revisions, follow its decisions, and report their own state in `status.masters`.

use crate::environment::Leases;
use orlop_apimachinery::Object;
use orlop_client::{ApiClient, Delta, Informer, ListOptions};
use orlop_plugin::Kind;
use orlop_plugin_set::masters::Masters;
use orlop_types::resources::LEASES;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// `spec` of a Lease.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    holder_identity: Option<String>,
    lease_duration_seconds: Option<u64>,
    renew_time: Option<String>,
}

/// The last observed state of a Lease.
struct Held {
    holder: String,
    renewed: Option<String>,
    /// The expiry by this process's clock, because other masters' clocks may be wrong.
    until: Instant,
}

/// Tracks the holders of the Leases.
#[derive(Clone, Default)]
pub(super) struct Leadership {
    pub(super) masters: Masters,
    leases: Leases,
    held: Arc<Mutex<HashMap<String, Held>>>,
}

impl Leadership {
    /// Creates the tracker for this master.
    pub(super) fn new(identity: &str, leases: Leases) -> Self {
        Self { masters: Masters::new(identity), leases, held: Arc::default() }
    }

    /// Watches the Leases until `cancel` fires, and notifies `changed` when others hold them. Returns after the initial
    /// sync.
    pub(super) fn follow(
        &self,
        client: Arc<dyn ApiClient>,
        changed: Arc<Notify>,
        cancel: CancellationToken,
    ) -> (impl Future<Output = ()> + Send + use<>, impl Future<Output = ()> + Send + use<>) {
        let held = self.held.clone();
        let masters = self.masters.clone();
        let names = self.leases.clone();
        let options = ListOptions { namespace: names.namespace.clone(), ..ListOptions::default() };
        let leases = Informer::new(client, LEASES.clone(), options).with_handler(Box::new(move |delta| {
            let seconds = || delta.latest().and_then(|lease| spec_of(lease).lease_duration_seconds);
            let expiry = || Instant::now() + Duration::from_secs(seconds().unwrap_or_default());
            if masters.observe(delta, names.member_label, expiry) || see(&mut held.lock(), &names, delta) {
                changed.notify_one();
            }
        }));
        let (cache, following) = leases.start(cancel);
        (async move { _ = cache.synced().await }, following)
    }

    fn leads(&self, lease: &str) -> bool {
        match self.held.lock().get(lease) {
            Some(held) if held.holder == self.masters.identity() => true,
            Some(held) if !held.holder.is_empty() && held.until > Instant::now() => false,
            // Even without a holder, only one master may decide.
            _ => self.masters.is_first(),
        }
    }

    pub(super) fn role(&self) -> Role {
        Role { schedules: self.leads(self.leases.scheduler), controls: self.leads(self.leases.controllers) }
    }
}

/// The Leases for which this master leads at one moment.
#[derive(Clone, Copy)]
pub(super) struct Role {
    pub(super) schedules: bool,
    pub(super) controls: bool,
}

impl Role {
    /// `None` is a plugin of unknown kind.
    pub(super) const fn leads_for(self, kind: Option<Kind>) -> bool {
        if matches!(kind, Some(Kind::Scheduler | Kind::Planner)) { self.schedules } else { self.controls }
    }
}

/// Records a Lease update, and returns whether another master now holds it.
fn see(held: &mut HashMap<String, Held>, names: &Leases, delta: &Delta) -> bool {
    let Some(object) = delta.latest() else { return false };
    if ![names.scheduler, names.controllers].contains(&object.name()) {
        return false;
    }
    let spec = spec_of(object);
    let holder = spec.holder_identity.unwrap_or_default();
    let before = held.get(object.name());
    if before.is_some_and(|before| before.holder == holder && before.renewed == spec.renew_time) {
        return false;
    }
    let has_changed = before.is_none_or(|before| before.holder != holder);
    let until = Instant::now() + Duration::from_secs(spec.lease_duration_seconds.unwrap_or_default());
    held.insert(object.name().to_owned(), Held { holder, renewed: spec.renew_time, until });
    has_changed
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

    const SCHEDULER: &str = "kube-scheduler";

    #[test]
    fn the_lease_holder_leads() {
        let leadership = Leadership::new("a", Leases::default());
        let told = |holder: &str, seconds: u64, renewed: &str| {
            let lease = json!({ "metadata": { "name": SCHEDULER, "namespace": "kube-system" },
                "spec": { "holderIdentity": holder, "leaseDurationSeconds": seconds, "renewTime": renewed } });
            see(
                &mut leadership.held.lock(),
                &leadership.leases,
                &Delta { old: None, new: Some(Arc::new(Object::from_value(&lease).unwrap())) },
            )
        };
        assert!(leadership.leads(SCHEDULER), "no other master leads");
        assert!(told("b", 3600, "1"));
        assert!(
            !leadership.role().leads_for(Some(Kind::Scheduler))
                && leadership.role().leads_for(Some(Kind::Admission))
        );
        assert!(!leadership.role().leads_for(Some(Kind::Planner)), "the scheduler calls planners");
        assert!(!told("b", 3600, "2"), "a renewal is not a change");
        assert!(told("a", 3600, "3") && leadership.leads(SCHEDULER));
        assert!(told("b", 0, "4") && leadership.leads(SCHEDULER), "its time is over");
        assert!(told("", 3600, "5") && leadership.leads(SCHEDULER), "it was given back");
    }
}
