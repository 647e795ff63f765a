//! Reads what each plugin has answered for an evaluated class. No plugin is called.

use super::ClassDef;
use super::chain::PluginChain;
use super::left_out::is_system_pod;
use super::loaded::Loaded;
use crate::class::{Answers, bit};
use crate::framework::{EventSet, Hooks, PodDependency};
use crate::table::Slot;
use std::collections::BTreeMap;

/// The hooks from Reserve to PostBind.
const PLACING: Hooks =
    Hooks::RESERVE.or(Hooks::PERMIT).or(Hooks::PRE_BIND).or(Hooks::BIND).or(Hooks::POST_BIND);

/// See the module.
#[derive(Clone, Copy)]
pub(crate) struct PluginResults<'a> {
    pub(super) plugins: &'a PluginChain,
    /// By the position of the plugin. It is empty if the class is closed.
    pub(super) answers: &'a [Answers],
}

impl<'a> PluginResults<'a> {
    fn iter(self) -> impl Iterator<Item = (&'a Loaded, &'a Answers)> {
        self.plugins.loaded.iter().zip(self.answers)
    }

    /// Returns the plugins that take part in Reserve to PostBind.
    pub(crate) fn placing(self) -> Vec<usize> {
        let is_absent = |answers: &Answers| match answers.generation {
            0 => answers.left_out.is_some(),
            _ => answers.prepared.skip_placing,
        };
        self.plugins.with_hook(PLACING).filter(|at| !self.answers.get(*at).is_some_and(is_absent)).collect()
    }

    /// Returns the plugins that were left out, each with its failure.
    pub(crate) fn left_out(self, def: &ClassDef) -> BTreeMap<usize, String> {
        if !is_system_pod(&def.pod) {
            return BTreeMap::new();
        }

        let mut failures = def.known.left_out_gates.lock().clone();
        failures
            .extend(self.answers.iter().enumerate().filter_map(|(at, it)| Some((at, it.left_out.clone()?))));
        failures
    }

    /// Returns a filter or score plugin whose result is missing because it failed.
    pub(crate) fn missing_plugin(self) -> Option<&'a str> {
        let (plugin, _) = self.iter().find(|(plugin, answers)| plugin.judges() && answers.generation == 0)?;
        Some(plugin.name())
    }

    /// Returns the names of the filter plugins that reject a node.
    pub(crate) fn rejecting_plugins(self, slot: Slot) -> Vec<String> {
        let rejecting =
            self.iter().filter(|(_, answers)| answers.filters && !bit(&answers.mask, slot as usize));
        rejecting.map(|(plugin, _)| plugin.name().to_owned()).collect()
    }

    /// Returns the filters that read placed pods and declare the event `pod/add`.
    pub(crate) fn filters_waiting_for_pods(self) -> Vec<PodDependency> {
        self.iter()
            .filter(|(_, answers)| answers.filters)
            .map(|(plugin, _)| &plugin.descriptor)
            .filter(|it| !it.placed_pod_fields.is_empty() && it.events.intersects(EventSet::POD_ADD))
            .map(|it| it.pod_dependency)
            .collect()
    }
}
