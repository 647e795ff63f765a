//! Tracks the admission plugins that a change of the plugin policy has not reached yet.
//!
//! A new policy is published at once, but a plugin gets its new settings only when it has been staged again. Requests wait
//! for it in between. A plugin that the previous policy had stopped has no known scope, so the policy's status waits instead.

use super::PluginManager;
use super::lifecycle::Lifecycle;
use orlop_plugin::Kind;
use orlop_plugin_set::policy::{PluginName, PluginPolicy};
use orlop_plugin_set::scope::{Awaited, Scope};
use orlop_plugin_set::{FailurePolicy, PluginProvider};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) struct Reconfiguration {
    /// The latest policy that the lifecycles have received.
    followed: Arc<PluginPolicy>,
    /// The plugins that are being staged for it, by object name. One that has refused its settings, or whose rollout
    /// decides about them, is not worth waiting for.
    pending: BTreeSet<String>,
    /// The admission plugins without an active revision that are being staged for it.
    restarting: BTreeSet<String>,
}

impl Reconfiguration {
    pub(super) const fn new(policy: Arc<PluginPolicy>) -> Self {
        Self { followed: policy, pending: BTreeSet::new(), restarting: BTreeSet::new() }
    }
}

impl PluginManager {
    /// Records that the lifecycles have received `policy`.
    pub(super) fn begin_reconfiguration(&self, policy: Arc<PluginPolicy>) {
        let plugins = self.plugins.lock();
        let pending = self.lacking_settings(&plugins, &policy);

        let is_stopped =
            |life: &Lifecycle| life.active().is_none() && life.kind().is_none_or(|it| it == Kind::Admission);
        let restarting =
            plugins.iter().filter(|(_, life)| is_stopped(life)).map(|(name, _)| name.clone()).collect();
        *self.reconfiguration.lock() = Reconfiguration { followed: policy, pending, restarting };
    }

    /// Stops waiting for the plugins whose staging has ended.
    pub(super) fn settle_reconfiguration(&self) {
        let plugins = self.plugins.lock();
        let policy = self.policy.borrow().clone();
        let is_loading = |life: &Lifecycle| life.is_staging() || life.needs_settings(&policy);

        let Reconfiguration { followed, pending, restarting } = &mut *self.reconfiguration.lock();
        pending.retain(|name| plugins.get(name).is_some_and(is_loading));

        // The other masters wait for a revision once the status names it.
        let is_unreported =
            |life: &Lifecycle| life.active().is_some() && life.observed().agreed.number() == 0;
        restarting
            .retain(|name| plugins.get(name).is_some_and(|life| life.is_staging() || is_unreported(life)));

        if pending.is_empty() && restarting.is_empty() {
            self.applied_policy.send_replace(Some(followed.clone()));
        }
    }

    /// Waits until the admission plugins decide under `policy`. Cancel-safe.
    pub(crate) async fn applied(&self, policy: &Arc<PluginPolicy>) {
        let is_applied =
            |applied: &Option<Arc<PluginPolicy>>| applied.as_ref().is_some_and(|it| Arc::ptr_eq(it, policy));
        // This cannot fail, because `self` has the sender.
        let _ = self.applied_policy.subscribe().wait_for(is_applied).await;
    }

    /// Returns the admission plugins that are about to get the settings of a new policy.
    pub(super) fn reconfigured(
        &self,
        plugins: &BTreeMap<String, Lifecycle>,
        timeout: Duration,
    ) -> BTreeMap<String, Awaited> {
        let policy = self.policy.borrow().clone();
        let reconfiguration = self.reconfiguration.lock();
        let is_followed = Arc::ptr_eq(&reconfiguration.followed, &policy);
        if is_followed && reconfiguration.pending.is_empty() {
            return BTreeMap::new();
        }

        let mut names = self.lacking_settings(plugins, &policy);
        names.retain(|name| !is_followed || reconfiguration.pending.contains(name));

        let master = self.masters().identity();
        let mut all = BTreeMap::new();
        for name in names {
            let active = plugins.get(&name).and_then(Lifecycle::active);
            let plugin = active.map_or(name.as_str(), |active| active.name());
            let declared = active.and_then(|active| active.facts.spec.failure_policy());
            let earlier = self.sets.borrow().awaited.get(&name).and_then(|earlier| earlier.deadline);

            let awaited = Awaited {
                plugin: plugin.to_owned(),
                message: format!("master {master} has not loaded the plugin's new settings yet"),
                scope: active.and_then(|active| Scope::from_plugin(active)),
                deadline: Some(earlier.unwrap_or_else(|| Instant::now() + timeout)),
                is_mandatory: policy.failure_policy(PluginName { object: &name, manifest: plugin }, declared)
                    == FailurePolicy::Fail,
            };
            all.insert(name, awaited);
        }
        all
    }

    /// Returns the admission plugins that `policy` calls, but that run with other settings or have not been loaded.
    fn lacking_settings(
        &self,
        plugins: &BTreeMap<String, Lifecycle>,
        policy: &PluginPolicy,
    ) -> BTreeSet<String> {
        let misconfigured = plugins.values().filter_map(Lifecycle::active).filter(|active| {
            active.manifest().kind == Kind::Admission
                && policy.calls(active.policy_name(), active.builtin)
                && !active.has_settings(policy)
        });

        let is_loading = |life: &Lifecycle| life.active().is_none() && life.is_staging();
        let missing = self.stager.names.embedded_of_kind(Kind::Admission);
        let missing = missing
            .filter(|name| plugins.get(*name).is_none_or(is_loading) && self.runs_without_object(name));

        misconfigured.map(|active| active.object.clone()).chain(missing.map(str::to_owned)).collect()
    }
}
