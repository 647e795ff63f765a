//! Publishes the set of plugins. A published set never changes; it is only replaced as a whole.

use super::PluginManager;
use super::lifecycle::{Lifecycle, enforcement};
use super::observed::Observed;
use orlop_apimachinery::ErrorChain;
use orlop_client::{Cache, Delta};
use orlop_plugin::Kind;
use orlop_plugin_set::planner::Roles;
use orlop_plugin_set::scope::Awaited;
use orlop_plugin_set::{ActivePlugin, PluginSet, Unloaded};
use orlop_scheduler::planner::Role;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long after an activation requests wait for this master to load the revision.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// See the fields of the same names in [`PluginSet`].
#[derive(Default)]
pub(super) struct Enforcement {
    pub(super) awaited: BTreeMap<String, Awaited>,
    unloaded: BTreeMap<String, Unloaded>,
    enabled_elsewhere: BTreeSet<String>,
}

impl PluginManager {
    /// Records the change of an object. It takes effect on admission at once, even while the runner is busy.
    pub(super) fn observe(&self, delta: &Delta) {
        let Some(object) = delta.latest() else { return };
        match delta.new.as_deref().map(Observed::parse) {
            Some(Ok(observed)) => {
                drop(self.observed.lock().insert(object.name().to_owned(), Arc::new(observed)))
            }
            Some(Err(error)) => {
                tracing::error!(plugin = object.name(), error = %ErrorChain(&error), "cannot parse the Plugin")
            }
            None => drop(self.observed.lock().remove(object.name())),
        }
        self.publish_if_outdated();
    }

    /// Tells admission how far [`Self::observe`] has got, until the informer stops.
    pub(super) async fn announce_plugins(&self, cache: Cache) {
        let mut revision = 0;
        while cache.moved_from(revision).await {
            revision = cache.resource_version();
            self.versions.send_modify(|version| version.plugins = revision);
        }
    }

    /// Tells admission that the published policy reflects the PluginPolicy at this revision of the store.
    pub(crate) fn announce_policy(&self, revision: u64) {
        if self.versions.borrow().policy != revision {
            self.publish_if_outdated();
            self.versions.send_modify(|version| version.policy = revision);
        }
    }

    /// Publishes a set if the enforcement has changed, or a planner was suspended or has recovered.
    pub(super) fn publish_if_outdated(&self) {
        let Enforcement { awaited, unloaded, enabled_elsewhere } = self.requirements(&self.plugins.lock());
        let set = self.sets.borrow().clone();
        if awaited != set.awaited
            || unloaded != set.unloaded
            || enabled_elsewhere != set.enabled_elsewhere
            || Roles::of(&set).revisions() != set.planners.revisions()
        {
            self.publish();
        }
    }

    pub(super) fn publish(&self) {
        let all = self.plugins.lock();
        if all.values().any(Lifecycle::waits_for_a_name) {
            self.changed.notify_one();
        }

        let Enforcement { awaited, unloaded, enabled_elsewhere } = self.requirements(&all);
        let mut set = PluginSet { awaited, unloaded, enabled_elsewhere, ..PluginSet::default() };
        for (name, life) in all.iter() {
            // Neither an outdated revision nor the built-in plugin decides for the revision that is waited for.
            let unloaded = set.unloaded.get(name);
            let takes_its_place = |active: &ActivePlugin| {
                unloaded.is_some_and(|it| it.kind == active.manifest().kind && it.plugin == active.name())
            };
            let active = life.active().filter(|active| !takes_its_place(active));

            set.plugins.extend(active.map(|active| (name.clone(), active.clone())));
            set.candidates.extend(life.candidate().map(|candidate| (name.clone(), candidate.clone())));
            set.off.extend(life.name_if_off().map(str::to_owned));
            set.off_objects.extend(life.name_if_off().map(|off| (name.clone(), off.to_owned())));
        }
        // An active plugin takes precedence over a disabled one with the same name.
        set.off.retain(|name| set.plugins.values().all(|plugin| plugin.name() != name));

        set.planners = Roles::of(&set);
        if let Some(comparison) = set.planners.comparison() {
            comparison.set_baseline(set.planners.with_role(Role::Active).map(|used| used.object.clone()));
        }
        self.sets.send_modify(|published| {
            let exceptions = published.exceptions.clone();
            *published = Arc::new(PluginSet { generation: published.generation + 1, exceptions, ..set })
        });
    }

    /// Adds the plugins that are getting new settings to [`Self::enforcement`].
    fn requirements(&self, plugins: &BTreeMap<String, Lifecycle>) -> Enforcement {
        let mut result = self.enforcement(plugins);
        for (name, awaited) in self.reconfigured(plugins, LOAD_TIMEOUT) {
            result.awaited.entry(name).or_insert(awaited);
        }
        result
    }

    pub(super) fn enforcement(&self, plugins: &BTreeMap<String, Lifecycle>) -> Enforcement {
        let cx = self.context(None);
        let timeout = LOAD_TIMEOUT.min(self.startup.timeout);
        let mut result = Enforcement::default();

        let all = self.observed.lock();
        for (name, observed) in all.iter().filter(|(_, observed)| observed.kind == Some(Kind::Admission)) {
            if let Some(awaited) = enforcement::awaited(name, observed, plugins.get(name), timeout, &cx) {
                result.awaited.insert(name.clone(), awaited);
            }
            if enforcement::is_enabled_elsewhere(observed, &cx) {
                result.enabled_elsewhere.insert(name.clone());
            }
        }

        let is_excluded =
            |name: &str, observed: &Observed| observed.wants_builtin && self.stager.excludes_builtin(name);
        for (name, observed) in all.iter().filter(|(name, observed)| !is_excluded(name, observed)) {
            if let Some(unloaded) = enforcement::unloaded(name, observed, plugins.get(name), &cx) {
                result.unloaded.insert(name.clone(), unloaded);
            }
        }

        let served = self.stager.discovery.served();
        for (name, life) in plugins {
            if let Some(active) = life.active()
                && let Some(cause) = served.pause(active.manifest())
            {
                let plugin = active.name().to_owned();
                let paused =
                    Unloaded { kind: Kind::Controller, plugin, builtin: false, message: cause.to_string() };
                result.unloaded.insert(name.clone(), paused);
            }
        }
        result
    }
}
