//! The plugin calls about a pod that need no evaluation of nodes: gates, sort keys, and the hooks of placing and moving.
//!
//! They distinguish a refusal from a failure, and a failure is charged to the pod's class.

use super::chain::PluginChain;
use super::recovery::must_repeat;
use super::{ClassDef, Failed};
use crate::framework::{EventSet, Hooks, PluginError, SchedulerPlugin};
use crate::queue::SortKey;
use crate::table::NodeTable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// Why a pod may not be scheduled yet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Blocked {
    /// The message for the user.
    pub(crate) message: Arc<str>,
    /// The events that may unblock the pod.
    pub(crate) events: EventSet,
}

/// Why a hook returned no result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The plugin refused with this message.
    Refused(String),
    /// The plugin failed or is backing off.
    Failed(String),
}

impl CallError {
    pub(crate) fn message(&self) -> &str {
        match self {
            Self::Refused(message) | Self::Failed(message) => message,
        }
    }
}

/// Calls the plugins about the pods of one class, which need not be open.
pub(crate) struct PodCalls<'a> {
    pub(super) plugins: &'a mut PluginChain,
    pub(super) def: &'a ClassDef,
    pub(super) table: &'a NodeTable,
    pub(super) now: Instant,
}

impl<'a> PodCalls<'a> {
    pub(crate) const fn new(
        plugins: &'a mut PluginChain,
        def: &'a ClassDef,
        table: &'a NodeTable,
        now: Instant,
    ) -> Self {
        Self { plugins, def, table, now }
    }

    /// As [`PluginChain::ask`], about the pod. A plugin in a back-off counts as failing, not as refusing.
    pub(crate) fn call<R>(
        &mut self,
        plugin: usize,
        mirror: bool,
        ask: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<R, PluginError>,
    ) -> Result<R, CallError> {
        let Self { def, table, now, .. } = *self;
        let Some(loaded) = self.plugins.loaded.get_mut(plugin) else {
            return Err(CallError::Failed("the plugin no longer exists".to_owned()));
        };
        let answer =
            loaded.quarantine.check(&def.key, now).and_then(|()| loaded.ask(table, mirror, now, ask));
        match answer.inspect_err(|error| loaded.fail_on(&def.key, error, table, now)) {
            Ok(answer) => {
                loaded.failures = 0;
                Ok(answer)
            }
            Err(PluginError::Refused { message })
                if !loaded.needs_reset && !loaded.enabled.plugin.is_placeholder() =>
            {
                Err(CallError::Refused(message))
            }
            Err(error) => Err(CallError::Failed(error.to_string())),
        }
    }

    /// Returns why pods of the definition are blocked. The result is cached unless `again` is set.
    ///
    /// # Errors
    /// [`Failed`] if a required plugin failed.
    pub(crate) fn gate(&mut self, again: bool) -> Result<Option<Arc<Blocked>>, Failed> {
        let Self { def, table, now, .. } = *self;
        if self.plugins.with_hook(Hooks::PRE_ENQUEUE).next().is_none() {
            return Ok(None);
        }
        if !again && let Some(known) = &*def.known.gate.lock() {
            return Ok(known.clone());
        }
        *def.known.gate.lock() = None;
        let mut blocked = None;
        let mut left_out = BTreeMap::new();
        for plugin in self.plugins.with_hook(Hooks::PRE_ENQUEUE).collect::<Vec<_>>() {
            let pod = def.fields_for(self.plugins, plugin);
            match self.call(plugin, false, |p| p.pre_enqueue(&pod)) {
                Ok(None) => {}
                Ok(Some(message)) => {
                    let events = self.plugins.events(plugin);
                    blocked = Some(Arc::new(Blocked { message: message.into(), events }));
                    break;
                }
                Err(error) if self.plugins.loaded[plugin].may_be_left_out(&def.pod) => {
                    left_out.insert(plugin, error.message().to_owned());
                }
                Err(error) => {
                    if self.plugins.loaded.get(plugin).is_some_and(|p| p.enabled.required) {
                        let plugin = self.plugins.name(plugin).to_owned();
                        let message = format!("running PreEnqueue plugin {plugin:?}: {}", error.message());
                        return Err(Failed { plugin, message });
                    }
                }
            }
        }
        if blocked.is_some() {
            // The plugin may only be missing an isolated object. The error explains that, and the pod is retried.
            must_repeat(&mut self.plugins.loaded, &def.pod, table, now)?;
        }

        // A plugin that was left out is asked again about the next pod.
        *def.known.gate.lock() = left_out.is_empty().then(|| blocked.clone());
        *def.known.left_out_gates.lock() = left_out;
        Ok(blocked)
    }

    /// Returns the queue sort key of the definition, from the plugin or otherwise by priority.
    pub(crate) fn sort_key(&mut self, priority: i32) -> SortKey {
        let def = self.def;
        let by_priority = || SortKey::from([-i64::from(priority)]);
        let Some(plugin) = self.plugins.with_hook(Hooks::QUEUE_SORT).next() else { return by_priority() };
        if let Some(known) = &*def.known.sort.lock() {
            return known.clone();
        }
        let pod = def.fields_for(self.plugins, plugin);
        match self.call(plugin, false, |p| p.sort_key(&pod)) {
            Ok(key) => def.known.sort.lock().insert(key.into()).clone(),
            Err(_) => by_priority(),
        }
    }

    /// Asks every plugin with the `rebalance` hook about a pod. Returns the first objection.
    pub(crate) fn agrees(
        &mut self,
        mirror: bool,
        question: impl Fn(&mut dyn SchedulerPlugin, &[u8]) -> Result<Result<(), String>, PluginError>,
    ) -> Result<(), CallError> {
        let def = self.def;
        for at in self.plugins.with_hook(Hooks::REBALANCE).collect::<Vec<_>>() {
            let pod = def.fields_for(self.plugins, at);
            let answer = self.call(at, mirror, |plugin| question(plugin, &pod))?;
            answer.map_err(CallError::Refused)?;
        }
        Ok(())
    }
}
