//! What rebalancing needs from a profile.

use crate::class::bit;
use crate::columns::ColumnSet;
use crate::framework::{Hooks, PluginError, RebalanceSettings, SchedulerPlugin};
use crate::profile::{CallError, ClassDef, Profile};
use crate::table::{NodeTable, Slot};
use std::time::Instant;

impl Profile {
    /// Whether any plugin declares a `usage` column.
    pub(crate) fn reads_usage(&self) -> bool {
        self.plugins.iter().any(|plugin| plugin.descriptor.columns.intersects(ColumnSet::USAGE))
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
                .inspect_err(
                    |error| tracing::warn!(plugin = self.plugin_name(at), %error, "rebalancing is paused"),
                )
                .ok()?;
            strictest = Some(settings.strictest(strictest.unwrap_or(settings)));
        }
        strictest
    }

    /// Asks every plugin with the `rebalance` hook about a pod. Returns the first objection.
    pub(crate) fn agrees(
        &mut self,
        def: &ClassDef,
        table: &NodeTable,
        mirror: bool,
        now: Instant,
        question: impl Fn(&mut dyn SchedulerPlugin, &[u8]) -> Result<Result<(), String>, PluginError>,
    ) -> Result<(), CallError> {
        for at in self.with_hook(Hooks::REBALANCE).collect::<Vec<_>>() {
            let pod = self.fields_of(at, def);
            let answer = self.call(at, def, table, mirror, now, |plugin| question(plugin, &pod))?;
            answer.map_err(CallError::Refused)?;
        }
        Ok(())
    }

    /// Returns a filter or score plugin whose result is missing from an evaluated class because it failed.
    pub(crate) fn missing_from(&self, class: u32) -> Option<&str> {
        let mut results = self.plugins.iter().zip(&self.classes.get(&class)?.answers);
        let (plugin, _) = results.find(|(plugin, answers)| plugin.judges() && answers.generation == 0)?;
        Some(&plugin.descriptor.name)
    }

    /// Returns the names of the filter plugins that reject a node for an evaluated class.
    pub(crate) fn rejecting_plugins(&self, class: u32, slot: Slot) -> Vec<String> {
        let answers = self.classes.get(&class).map_or(&[][..], |class| &class.answers);
        let results = self.plugins.iter().zip(answers);
        let rejecting = results.filter(|(_, answers)| answers.filters && !bit(&answers.mask, slot as usize));
        rejecting.map(|(plugin, _)| plugin.descriptor.name.clone()).collect()
    }
}
