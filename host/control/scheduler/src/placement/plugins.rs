//! The plugin calls that need no evaluation of nodes, the delivery of their inputs, and the isolation of slow inputs.
//!
//! The plugins' adapters measure the calls, and the scheduling thread decides when to search. The simulator never does.

use super::{Binder, Events, Placer, PodClass, Pods};
use crate::action::Action;
use crate::error::Failed;
use crate::framework::{EventSet, Hooks, PluginError, RebalanceSettings, SchedulerPlugin};
use crate::isolation::Subject;
use crate::objects::WatchKey;
use crate::pod::Uid;
use crate::profile::{Blocked, CallError, Fits, PodCalls, Profile, Prospect, Rejections};
use crate::queue::SortKey;
use crate::table::NodeTable;
use orlop_apimachinery::{Object, raw};
use orlop_client::write::Reference;
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// The number of identical pods that get an Event.
const MAX_PODS: usize = 10;

/// A scheduling cycle, or the delivery of changes to the plugins.
#[derive(Debug)]
pub struct Step {
    /// The namespace that is charged for it.
    pub namespace: Arc<str>,
    /// The pod of a cycle.
    pub pod: Option<Uid>,
}

/// A plugin that has made a slow call.
#[derive(Debug)]
pub struct SlowPlugin {
    profile: usize,
    plugin: usize,
}

/// Access to the plugins of all profiles.
pub struct Plugins<'a> {
    profiles: &'a mut [Profile],
    table: &'a mut NodeTable,
    events: &'a mut Events,
    pods: &'a Pods,
}

impl Placer {
    pub(crate) fn plugins(&mut self) -> Plugins<'_> {
        Plugins {
            profiles: &mut self.profiles,
            table: &mut self.table,
            events: &mut self.events,
            pods: &self.pods,
        }
    }
}

impl Plugins<'_> {
    /// Records that a watched object was added, updated or deleted. Call
    /// [`Engine::objects_changed`](crate::Engine::objects_changed) once after a batch.
    pub fn watched(&mut self, watch: &WatchKey, namespace: &str, name: &str, object: Option<Arc<Object>>) {
        self.table.objects_mut().change(watch, namespace, name, object);
    }

    /// Records that a watch restarted. All its objects will be delivered again, so the known ones are dropped.
    pub fn watch_begun(&mut self, watch: &WatchKey) {
        self.table.objects_mut().forget(watch);
    }

    /// Records whether the API server lets a watch's user read its objects. If so, a watch of pods also shows the
    /// scheduler's placements. Call [`Engine::objects_changed`](crate::Engine::objects_changed) afterwards.
    pub fn watch_permitted(&mut self, watch: &WatchKey, is_permitted: bool) {
        self.table.objects_mut().set_permitted(watch, is_permitted);
    }

    /// Calls the plugin at a position of a profile, after it has received the nodes and its watched objects.
    ///
    /// # Errors
    /// Fails if there is no such plugin, it is backing off, or the call fails.
    pub fn ask<T>(
        &mut self,
        profile: &str,
        plugin: usize,
        now: Instant,
        call: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        let Some(profile) = self.profiles.iter_mut().find(|it| it.name == profile) else {
            return Err(PluginError::Refused { message: format!("there is no profile {profile:?}") });
        };
        profile.plugins.ask(plugin, self.table, true, now, call)
    }

    /// Sends the changes of watched objects to the plugins.
    pub(crate) fn sync_objects(&mut self, now: Instant) {
        for profile in self.profiles.iter_mut() {
            let events = profile.plugins.sync_objects(self.table, now);
            self.events.note(events);
        }
    }

    /// Sends the placed pods to the plugins that read them, instead of before their next call.
    pub(crate) fn sync_placed_pods(&mut self, now: Instant) {
        for profile in self.profiles.iter_mut() {
            profile.plugins.sync_placed_pods(self.table, now);
        }
    }

    /// Returns the class of a parsed pod in a profile.
    pub(crate) fn define(&mut self, profile: usize, pod: &Value) -> Option<PodClass> {
        Some(PodClass { profile, def: self.profiles.get_mut(profile)?.definitions.define(pod) })
    }

    fn calls<'c>(&'c mut self, class: &'c PodClass, now: Instant) -> Option<PodCalls<'c>> {
        Some(PodCalls::new(&mut self.profiles.get_mut(class.profile)?.plugins, &class.def, self.table, now))
    }

    /// Returns why a plugin keeps such pods out of the queue. `ask_again` ignores the cached result.
    pub(crate) fn gate(
        &mut self,
        class: &PodClass,
        ask_again: bool,
        now: Instant,
    ) -> Result<Option<Arc<Blocked>>, Failed> {
        self.calls(class, now).map_or(Ok(None), |mut calls| calls.gate(ask_again))
    }

    pub(crate) fn sort_key(&mut self, class: &PodClass, priority: i32, now: Instant) -> Option<SortKey> {
        Some(self.calls(class, now)?.sort_key(priority))
    }

    /// Returns whether such pods fit any node, or `None` if a plugin fails.
    pub(crate) fn fits_now(&mut self, class: &PodClass, now: Instant) -> Option<Fits> {
        self.profiles.get_mut(class.profile)?.fits_now(&class.def, self.table, now).ok()
    }

    /// See [`Rejections::of`].
    pub(crate) fn rejections(&self, class: &PodClass) -> Option<Rejections> {
        let Profile { plugins, classes, .. } = self.profiles.get(class.profile)?;
        Rejections::of(plugins, classes.get(classes.find(&class.def)?)?, self.table)
    }

    /// See [`Rejections::recheck`].
    pub(crate) fn recheck(
        &mut self,
        class: &PodClass,
        rejections: &mut Rejections,
        noted: EventSet,
        now: Instant,
    ) -> Option<Prospect> {
        rejections.recheck(&mut self.calls(class, now)?, noted)
    }

    /// See [`Rejections::may_help_preemption`].
    pub(crate) fn may_help_preemption(
        &self,
        class: &PodClass,
        before: &Rejections,
        after: &Rejections,
        noted: EventSet,
    ) -> bool {
        let profile = self.profiles.get(class.profile);
        profile.is_some_and(|profile| before.may_help_preemption(&profile.plugins, after, noted, self.table))
    }

    /// Returns the plugin that preempts for such pods.
    pub(crate) fn post_filter(&self, class: &PodClass) -> Option<usize> {
        class.def.post_filter(&self.profiles.get(class.profile)?.plugins)
    }

    /// Returns the positions and names of the profiles that have a plugin with a hook.
    pub(crate) fn profiles_with(&self, hook: Hooks) -> impl Iterator<Item = (usize, &str)> {
        self.profiles
            .iter()
            .enumerate()
            .filter(move |(_, profile)| profile.plugins.with_hook(hook).next().is_some())
            .map(|(at, profile)| (at, profile.name.as_str()))
    }

    pub(crate) fn rebalance_settings(&mut self, profile: usize, now: Instant) -> Option<RebalanceSettings> {
        self.profiles.get_mut(profile)?.plugins.rebalance_settings(self.table, now)
    }

    /// Asks the rebalancing plugins whether such a pod may move at all.
    pub(crate) fn movable(&mut self, class: &PodClass, now: Instant) -> Result<(), CallError> {
        PodCalls::new(&mut self.profiles[class.profile].plugins, &class.def, self.table, now)
            .agrees(false, |plugin, pod| plugin.movable(pod))
    }

    /// Returns the plugins that have made a slow call since this was last asked. A search would restart them, so those
    /// for which a pod is waiting are left out.
    pub(crate) fn take_slow_plugins(&mut self, binder: &Binder) -> Vec<SlowPlugin> {
        let mut slow = Vec::new();
        for (at, profile) in self.profiles.iter_mut().enumerate() {
            for (plugin, loaded) in profile.plugins.loaded.iter_mut().enumerate() {
                if loaded.take_is_slow() {
                    slow.push(SlowPlugin { profile: at, plugin });
                }
            }
        }

        slow.retain(|it| !binder.depends_on(it.profile, it.plugin));
        slow
    }

    /// Searches for the inputs that made these plugins slow in a step, and returns whether any were isolated.
    pub(crate) fn isolate_slow_inputs(&mut self, plugins: &[SlowPlugin], step: &Step, now: Instant) -> bool {
        let class = step.pod.as_ref().and_then(|uid| self.pods.get(uid)?.class.clone());

        let mut is_isolated = false;
        for slow in plugins {
            let def = class.as_ref().filter(|class| class.profile == slow.profile).map(|class| &*class.def);
            if def.is_some() == step.pod.is_some()
                && let Some(profile) = self.profiles.get_mut(slow.profile)
                && let Some(plugin) = profile.plugins.loaded.get_mut(slow.plugin)
            {
                is_isolated |= plugin.isolate_slow_inputs(&step.namespace, def, self.table, now);
            }
        }

        // This refills the restarted plugins, so that the next pod is not charged for it.
        self.sync_placed_pods(now);
        is_isolated
    }

    pub(super) fn report_isolated(&mut self, actions: &mut Vec<Action>) {
        for Profile { name: scheduler, plugins, .. } in self.profiles.iter_mut() {
            let notices = plugins
                .loaded
                .iter_mut()
                .flat_map(|plugin| plugin.take_notices().into_iter().map(|notice| (plugin.name(), notice)));
            for (plugin, notice) in notices {
                let mut objects: Vec<&Object> = match &notice.subject {
                    Subject::Object(object) => vec![object],
                    Subject::Pods(serial) => {
                        let pods = self.pods.by_uid.values().filter(|pod| {
                            pod.footprint.placed.as_ref().is_some_and(|placed| placed.serial() == *serial)
                        });
                        pods.map(|pod| &*pod.object).collect()
                    }
                };
                objects.sort_by_key(|object| object.name());

                actions.extend(objects.into_iter().take(MAX_PODS).map(|object| Action::Isolated {
                    object: Box::new(reference(object)),
                    scheduler: scheduler.as_str().into(),
                    message: notice.message(plugin).into(),
                }));
            }
        }
    }
}

fn reference(object: &Object) -> Reference {
    let text = |field| object.part(field).as_deref().and_then(raw::string).unwrap_or_default().to_owned();
    Reference {
        api_version: text("apiVersion"),
        kind: text("kind"),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        resource_version: String::new(),
    }
}
