//! The plugins of a profile: their order at each hook, what they declare, and the delivery of their inputs.
//!
//! Everything else addresses a plugin by its position here. Its state and its health are in its [`Loaded`].

use super::loaded::Loaded;
use crate::columns::ColumnSet;
use crate::decisions::PluginNames;
use crate::framework::{EventSet, Hooks, PluginError, RebalanceSettings, SchedulerPlugin};
use crate::objects::WatchKey;
use crate::table::NodeTable;
use std::time::Instant;

/// See the module.
pub struct PluginChain {
    /// In the order in which they filter.
    pub(crate) loaded: Vec<Loaded>,
    pub(super) judges: PluginNames,
    /// The order at hooks where it differs from the filter order.
    orders: Vec<(Hooks, Vec<usize>)>,
}

impl PluginChain {
    /// `orders` overrides the call order at some hooks, by plugin name. Unlisted plugins come last.
    pub(super) fn new(loaded: Vec<Loaded>, orders: &[(Hooks, Vec<String>)]) -> Self {
        let position = |name: &String| loaded.iter().position(|plugin| plugin.name() == name);
        let orders = orders.iter().map(|(hook, names)| (*hook, names.iter().filter_map(position).collect()));

        Self {
            orders: orders.collect(),
            judges: loaded.iter().map(|plugin| plugin.judges().then(|| plugin.name().into())).collect(),
            loaded,
        }
    }

    /// Returns the positions of the plugins that have one of the hooks enabled, in call order.
    pub(crate) fn with_hook(&self, hook: Hooks) -> impl Iterator<Item = usize> {
        let has = move |at: &usize| self.loaded.get(*at).is_some_and(|p| p.hooks.intersects(hook));
        let order = self.orders.iter().find(|(of, _)| of.intersects(hook)).map(|(_, order)| order.as_slice());
        let rest = (0..self.loaded.len()).filter(move |at| !order.is_some_and(|o| o.contains(at)));
        order.unwrap_or(&[]).iter().copied().chain(rest).filter(has)
    }

    /// A plugin's name.
    pub(crate) fn name(&self, plugin: usize) -> &str {
        self.loaded.get(plugin).map_or("", |p| p.descriptor.name.as_str())
    }

    /// A plugin's declared events.
    pub(crate) fn events(&self, plugin: usize) -> EventSet {
        self.loaded.get(plugin).map_or(EventSet::ALL, |p| p.descriptor.events)
    }

    /// Returns the plugin's instance number. A new instance has lost its reservations.
    pub(crate) fn instance(&self, plugin: usize) -> u64 {
        self.loaded.get(plugin).map_or(0, Loaded::instance)
    }

    /// The fields that its plugins read of placed pods, in no order.
    pub fn placed_pod_fields(&self) -> impl Iterator<Item = &str> {
        self.loaded.iter().flat_map(|p| p.descriptor.placed_pod_fields.iter().map(String::as_str))
    }

    /// Returns its plugins' watches, unordered and with duplicates.
    pub fn watches(&self) -> impl Iterator<Item = &WatchKey> {
        self.loaded.iter().flat_map(|p| p.objects.keys())
    }

    /// Whether any plugin reads this pod field, a part of it, or a field that contains it.
    #[must_use]
    pub fn reads(&self, field: &str) -> bool {
        let same = |declared: &str| {
            let below = |a: &str, b: &str| {
                a.strip_prefix(b).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            };
            below(declared, field) || below(field, declared)
        };
        let fields = |p: &Loaded| {
            p.descriptor.pod_fields.iter().chain(&p.descriptor.placed_pod_fields).any(|f| same(f))
        };
        self.loaded.iter().any(fields)
    }

    /// Whether any plugin declares a `usage` column.
    pub(crate) fn reads_usage(&self) -> bool {
        self.loaded.iter().any(|plugin| plugin.descriptor.columns.intersects(ColumnSet::USAGE))
    }

    /// Whether any results expire at the next full minute.
    pub(crate) fn has_read_clock(&self) -> bool {
        self.loaded.iter().any(|loaded| loaded.enabled.plugin.has_read_clock())
    }

    /// Sends watched objects to the plugins. Returns [`EventSet::OBJECTS`] if that may affect waiting pods, and
    /// otherwise no event. A plugin that fails backs off as usual.
    pub(crate) fn sync_objects(&mut self, table: &NodeTable, now: Instant) -> EventSet {
        let mut events = EventSet::NONE;
        for loaded in self.loaded.iter_mut().filter(|p| !p.descriptor.watches.is_empty()) {
            if matches!(loaded.sync_objects(table, now), Ok(true)) {
                events = events.or(EventSet::OBJECTS);
            }
        }
        events
    }

    /// Updates the mirrors that have placed pods. A plugin that fails backs off as usual.
    pub(crate) fn sync_placed_pods(&mut self, table: &NodeTable, now: Instant) {
        for loaded in self.loaded.iter_mut().filter(|p| !p.descriptor.placed_pod_fields.is_empty()) {
            _ = loaded.sync_objects(table, now).and_then(|_| loaded.sync_mirror(table, now));
        }
    }

    /// Calls the plugin at a position after syncing its watched objects and, with `mirror`, the table. A failure is
    /// recorded against the plugin as a whole.
    ///
    /// # Errors
    /// Fails if the call failed or the plugin is backing off.
    pub fn ask<T>(
        &mut self,
        at: usize,
        table: &NodeTable,
        mirror: bool,
        now: Instant,
        question: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        let Some(loaded) = self.loaded.get_mut(at) else {
            return Err(PluginError::Refused { message: format!("the profile has no plugin at {at}") });
        };
        loaded.ask(table, mirror, now, question).inspect_err(|error| loaded.fail(error, now))
    }

    /// Returns the strictest settings of the plugins with the `rebalance` hook, or `None` if one of them failed.
    pub(crate) fn rebalance_settings(
        &mut self,
        table: &NodeTable,
        now: Instant,
    ) -> Option<RebalanceSettings> {
        let mut strictest = None;
        for at in self.with_hook(Hooks::REBALANCE).collect::<Vec<_>>() {
            let settings = self.ask(at, table, false, now, |plugin| {
                let settings = plugin.rebalance_settings()?;
                settings.range_error().map_or(Ok(settings), |message| Err(plugin.reject_output(message)))
            });
            let settings = settings
                .inspect_err(|error| tracing::warn!(plugin = self.name(at), %error, "rebalancing is paused"))
                .ok()?;
            strictest = Some(settings.strictest(strictest.unwrap_or(settings)));
        }
        strictest
    }
}
