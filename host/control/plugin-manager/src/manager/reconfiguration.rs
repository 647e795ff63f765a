//! Tracks the admission plugins that a change of the plugin policy has not reached yet.
//!
//! A new policy is published at once, but a plugin gets its new settings only when it has been staged again. Requests wait
//! for it in between.

use super::PluginManager;
use super::lifecycle::{Lifecycle, enforcement};
use orlop_plugin::Kind;
use orlop_plugin_set::policy::{PluginName, PluginPolicy};
use orlop_plugin_set::scope::{Awaited, Scope};
use orlop_plugin_set::{FailurePolicy, PluginProvider};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) struct Reconfiguration {
    /// The latest policy that the lifecycles have received.
    followed: Arc<PluginPolicy>,
    /// The plugins that are being staged for it, by object name. One that has refused its settings, or whose rollout
    /// decides about them, is not worth waiting for.
    pending: BTreeSet<String>,
}

impl Reconfiguration {
    pub(super) const fn new(policy: Arc<PluginPolicy>) -> Self {
        Self { followed: policy, pending: BTreeSet::new() }
    }
}

impl PluginManager {
    /// Records that the lifecycles have received `policy`.
    pub(super) fn begin_reconfiguration(&self, policy: Arc<PluginPolicy>) {
        let plugins = self.plugins.lock();
        let pending = self.lacking_settings(&plugins, &policy);
        *self.reconfiguration.lock() = Reconfiguration { followed: policy, pending };
    }

    /// Stops waiting for the plugins whose staging has ended.
    pub(super) fn settle_reconfiguration(&self) {
        let plugins = self.plugins.lock();
        let policy = self.policy.borrow().clone();
        let is_loading = |life: &Lifecycle| life.is_staging() || life.needs_settings(&policy);
        self.reconfiguration.lock().pending.retain(|name| plugins.get(name).is_some_and(is_loading));
    }

    /// Compares each plugin with `policy`, and describes those that neither decide under it nor are waited for. `spec` is that
    /// of the PluginPolicy.
    pub(crate) fn deviations(&self, policy: &Arc<PluginPolicy>, spec: &Value) -> Vec<String> {
        let plugins = self.plugins.lock();
        let reconfiguration = self.reconfiguration.lock();
        let is_followed = Arc::ptr_eq(&reconfiguration.followed, policy);

        let describe = |(name, life): (&String, &Lifecycle)| {
            let is_pending = !is_followed || reconfiguration.pending.contains(name);
            let deviation = enforcement::deviation(life, policy, spec, is_pending)?;
            Some(format!("the plugin {name} {deviation}"))
        };
        plugins.iter().filter_map(describe).collect()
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
            let failure_policy = match active {
                Some(active) => active.failure_policy_under(&policy),
                None => policy.failure_policy(PluginName { object: &name, manifest: plugin }, None),
            };
            let earlier = self.sets.borrow().awaited.get(&name).and_then(|earlier| earlier.deadline);

            let awaited = Awaited {
                plugin: plugin.to_owned(),
                message: format!("master {master} has not loaded the plugin's new settings yet"),
                scope: active.and_then(|active| Scope::under(active, &policy)),
                deadline: Some(earlier.unwrap_or_else(|| Instant::now() + timeout)),
                is_mandatory: failure_policy == FailurePolicy::Fail,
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
