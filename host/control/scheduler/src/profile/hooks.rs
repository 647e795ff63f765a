//! Calls of hooks that are not about classes.

mod rebalance;

use super::{ClassDef, Profile};
use crate::framework::{Descriptor, Hooks, PluginError, SchedulerPlugin};
use crate::table::NodeTable;
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

impl Profile {
    /// Returns the positions of the plugins that have one of the hooks enabled, in call order.
    pub fn with_hook(&self, hook: Hooks) -> impl Iterator<Item = usize> {
        let has = move |at: &usize| self.plugins.get(*at).is_some_and(|p| p.hooks.intersects(hook));
        let order = self.orders.iter().find(|(of, _)| of.intersects(hook)).map(|(_, order)| order.as_slice());
        let rest = (0..self.plugins.len()).filter(move |at| !order.is_some_and(|o| o.contains(at)));
        order.unwrap_or(&[]).iter().copied().chain(rest).filter(has)
    }

    /// Overrides the call order at some hooks, by plugin name. Unlisted plugins come last.
    #[must_use]
    pub fn with_orders(mut self, orders: &[(Hooks, Vec<String>)]) -> Self {
        let position = |name: &String| self.plugins.iter().position(|p| p.descriptor.name == *name);
        let order =
            |(hook, names): &(Hooks, Vec<String>)| (*hook, names.iter().filter_map(position).collect());
        self.orders = orders.iter().map(order).collect();
        self
    }

    /// What the plugin at a position declared.
    #[must_use]
    pub fn descriptor(&self, at: usize) -> Option<&Descriptor> {
        self.plugins.get(at).map(|p| &p.descriptor)
    }

    /// Returns the user of the plugin at a position, or an empty string for the scheduler's own.
    #[must_use]
    pub fn user(&self, at: usize) -> Arc<str> {
        self.plugins.get(at).map_or_else(|| "".into(), |p| p.enabled.user.clone())
    }

    /// Returns the JSON projection of a pod for the plugin at a position. The pod must have its computed fields.
    #[must_use]
    pub fn fields(&self, at: usize, pod: &Value) -> Arc<[u8]> {
        self.plugins.get(at).map_or_else(|| b"{}".to_vec(), |p| p.projection.text(pod)).into()
    }

    /// Whether the plugin at a position opted out of Reserve to PostBind when it prepared this open class.
    #[must_use]
    pub fn skips_placing(&self, class: u32, at: usize) -> bool {
        let answers = self.classes.get(&class).and_then(|c| c.answers.get(at));
        answers.is_some_and(|a| a.generation != 0 && a.prepared.skip_placing)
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
        let Some(loaded) = self.plugins.get_mut(at) else {
            return Err(PluginError::Refused { message: format!("the profile has no plugin at {at}") });
        };
        loaded.ask(table, mirror, now, question).inspect_err(|error| loaded.fail(error, now))
    }
}

impl ClassDef {
    /// The fields that any plugin of the profile reads.
    #[must_use]
    pub fn pod(&self) -> &Value {
        &self.pod
    }
}
