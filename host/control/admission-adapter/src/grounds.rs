//! The state, other than the request, on which allowing verdicts depend: the active plugins and their context objects.

use super::PluginAdmission;
use super::chain::Link;
use super::context::{ContextSource, Seen};
use orlop_apimachinery::Gvr;
use orlop_client::admission::{Grounds, Operation};
use orlop_plugin::manifest::policy::Mode;
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::{PluginSet, PluginSets};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// A snapshot of that state, and the handles to check whether it still holds.
pub(super) struct Snapshot {
    set: Arc<PluginSet>,
    policy: Arc<PluginPolicy>,
    seen: Seen,
    /// Each plugin, and how many of its calls had read the clock. A verdict of such a call is not reused.
    links: Vec<(Weak<Link>, u64)>,
    sets: PluginSets,
    policies: watch::Receiver<Arc<PluginPolicy>>,
    context: Arc<ContextSource>,
}

impl Snapshot {
    /// Takes a snapshot. Returns `None` if a plugin lacks `memoize` or has `queries`, or a candidate is being compared.
    /// Requests from nodes never rely on a snapshot, so plugins that see only those are ignored.
    pub(super) fn now(
        admission: &PluginAdmission,
        operation: Operation,
        gvr: &Gvr,
        subresource: &str,
    ) -> Option<Self> {
        let (set, policy) = (admission.sets.borrow().clone(), admission.policy.borrow().clone());
        let chain = admission.chain();
        if chain.fills_shared_list(operation, gvr) || chain.checks_template(operation, gvr, subresource) {
            return None;
        }

        let asked = chain.links().iter().filter(|link| link.handles(operation, gvr, subresource));
        let mut declared = Vec::new();
        let mut links = Vec::new();
        for link in
            asked.filter(|link| link.trial.is_some() || !link.manifest().is_some_and(|m| m.nodes_only))
        {
            let manifest = link.manifest().filter(|_| {
                link.memoizes()
                    && link.resolver.is_none()
                    && link.trial.is_none()
                    && link.exceptions.is_empty()
                    && link.settings.mode == Mode::Deny
                    && link.selection.is_everything()
            })?;
            links.push((Arc::downgrade(link), link.plugin.clock_reads()));
            declared.extend(manifest.context.iter().filter(|c| c.is_for(&gvr.resource, subresource)));
        }
        let context = admission.context.clone();
        let seen = context.seen(declared.into_iter())?;
        let (sets, policies) = (admission.sets.clone(), admission.policy.clone());
        (chain.is_of(&set, &policy) && set.awaited.is_empty()).then_some(Self {
            set,
            policy,
            seen,
            links,
            sets,
            policies,
            context,
        })
    }
}

impl Grounds for Snapshot {
    fn hold(&self) -> bool {
        Arc::ptr_eq(&self.sets.borrow(), &self.set)
            && Arc::ptr_eq(&self.policies.borrow(), &self.policy)
            && self.links.iter().all(|(link, clock_reads)| {
                link.upgrade()
                    .is_some_and(|link| link.memoizes() && link.plugin.clock_reads() == *clock_reads)
            })
            && self.context.matches_snapshot(&self.seen)
    }
}
