//! Determines which admission plugins the cluster enforces although this master would not.

use super::PluginManager;
use super::entry::Entry;
use super::observed::{Observed, Peer};
use crate::policy::{PluginPolicy, parse_failure_policy};
use crate::scope::Awaited;
use crate::set::FailurePolicy;
use orlop_plugin::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long after an activation requests wait for this master to load the revision.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// See the fields of the same names in [`crate::set::PluginSet`].
#[derive(Default)]
pub(super) struct Enforcement {
    pub(super) awaited: BTreeMap<String, Awaited>,
    pub(super) enabled_elsewhere: BTreeSet<String>,
}

impl PluginManager {
    /// Publishes a new set if the enforcement has changed.
    pub(super) fn enforce(&self) {
        let enforcement = self.enforcement(&self.entries.lock());
        let set = self.sets.borrow().clone();
        if enforcement.awaited != set.awaited || enforcement.enabled_elsewhere != set.enabled_elsewhere {
            self.publish();
        }
    }

    pub(super) fn enforcement(&self, entries: &BTreeMap<String, Entry>) -> Enforcement {
        let policy = self.policy.borrow().clone();
        let mut enforcement = Enforcement::default();

        let all = self.observed.lock();
        for (name, observed) in all.iter().filter(|(_, observed)| observed.kind == Some(Kind::Admission)) {
            let entry = entries.get(name);
            let peers = self.peers(observed);
            if let Some(awaited) = self.awaited(name, observed, entry, &peers, &policy) {
                enforcement.awaited.insert(name.clone(), awaited);
            }

            // This does not depend on the local policy, so that a change of it leaves no gap.
            let mut settings = peers.iter().filter_map(|peer| peer.report?.policy.as_ref());
            if settings.any(|settings| settings.enabled) {
                enforcement.enabled_elsewhere.insert(name.clone());
            }
        }
        enforcement
    }

    fn awaited(
        &self,
        name: &str,
        observed: &Observed,
        entry: Option<&Entry>,
        peers: &[Peer<'_>],
        policy: &PluginPolicy,
    ) -> Option<Awaited> {
        let leader =
            entry.filter(|entry| entry.leads && self.leads_for(Kind::Admission) && entry.uid == observed.uid);
        let agreed = leader.map_or(&observed.agreed, |leader| &leader.agreed);
        let number = agreed.number();
        let is_ahead = leader.is_some_and(|leader| leader.decision.is_some());
        if number == 0
            || is_ahead
            || observed.is_optional
            || entry.is_some_and(|entry| enforces(entry, observed, number))
        {
            return None;
        }

        // Release 0.2.0 records no scope, so it then comes from another master or from the revision itself.
        let reported = observed.reports.iter().filter_map(|report| report.admission.as_ref());
        let recorded =
            entry.filter(|entry| entry.uid == observed.uid).and_then(|entry| entry.recorded_scope.as_ref());
        let scope =
            agreed.scope.as_ref().or_else(|| reported.chain(recorded).find(|scope| scope.revision == number));

        let error = entry.and_then(Entry::load_error);
        let declared = scope.and_then(|scope| parse_failure_policy(scope.failure_policy.as_deref()?));
        let is_mandatory_here = policy.calls(&observed.plugin, observed.wants_builtin)
            && policy.failure_policy(&observed.plugin, declared) == FailurePolicy::Fail
            && !entry.is_some_and(Entry::is_withdrawn);
        let is_mandatory_elsewhere = peers.iter().filter_map(|peer| peer.running(number)).any(|report| {
            report.policy.as_ref().is_none_or(|settings| settings.enabled && settings.fails_closed)
        });
        if !is_mandatory_here && !is_mandatory_elsewhere {
            return None;
        }

        let earlier = self.sets.borrow().awaited.get(name).and_then(|awaited| awaited.deadline);
        let deadline = earlier.unwrap_or_else(|| Instant::now() + LOAD_TIMEOUT.min(self.startup_timeout));
        Some(Awaited {
            plugin: observed.plugin.clone(),
            message: format!(
                "master {} has not loaded the active revision {number}; see `orlop plugin status {name}`",
                self.identity
            ),
            scope: scope.cloned(),
            deadline: error.is_none().then_some(deadline),
        })
    }
}

/// Whether this master runs revision `number`, or its own build of that revision.
fn enforces(entry: &Entry, observed: &Observed, number: u64) -> bool {
    // After a failure to load the revision, the built-in plugin has its defaults or earlier settings.
    let is_builtin =
        (observed.wants_builtin || entry.builtin_revision == number) && entry.load_error().is_none();
    entry.active.as_ref().is_some_and(|active| {
        active.number() == number && entry.uid == observed.uid || active.builtin && is_builtin
    })
}
