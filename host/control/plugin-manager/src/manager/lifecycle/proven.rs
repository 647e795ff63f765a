//! Records in `status.masters` that a custom admission plugin has handled a request.
//!
//! A record names a module with its settings, not a revision number. It therefore applies before the first call after
//! any activation: a restart, a rollback or a promotion, on any master.

use super::Lifecycle;
use orlop_plugin::Digest;
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin_set::ActivePlugin;

/// More than both phases of the revisions that are kept by default.
const MAX_RECORDS: usize = 32;

impl Lifecycle {
    /// Tells the active revision in which phases any master has seen it work.
    pub(super) fn apply_proven(&self) {
        let Some(active) = &self.revisions.active else { return };

        for (phase, record) in records(active) {
            if self.agreement.observed.reports.iter().any(|report| report.proven.contains(&record)) {
                active.health.set_proven(phase);
            }
        }
    }

    /// Returns the records for the report of the master `identity`, oldest first. It inherits those of `departed`.
    pub(super) fn proven(&self, identity: &str, departed: &[String]) -> Vec<String> {
        let earlier = self.agreement.observed.reports.iter().find(|report| report.name == identity);
        let mut all = earlier.map(|report| report.proven.clone()).unwrap_or_default();

        let inherited =
            self.agreement.observed.reports.iter().filter(|report| departed.contains(&report.name));
        for record in inherited.flat_map(|report| &report.proven) {
            if !all.contains(record) {
                all.push(record.clone());
            }
        }

        let candidate = self.revisions.candidate.iter().map(|rolling| &rolling.candidate.plugin);
        for plugin in self.revisions.standby.iter().chain(&self.revisions.active).chain(candidate) {
            for (phase, record) in records(plugin) {
                if plugin.health.is_proven(phase) && !all.contains(&record) {
                    all.push(record);
                }
            }
        }

        all.split_off(all.len().saturating_sub(MAX_RECORDS))
    }
}

fn records(plugin: &ActivePlugin) -> Vec<(Phase, String)> {
    if plugin.builtin || plugin.manifest().admission.is_none() {
        return Vec::new();
    }

    let options = &plugin.options;
    let limits = format!("{} {}", options.limits.memory_bytes, options.deadline.as_millis());
    let settings = Digest::of(&[&options.config[..], limits.as_bytes()].concat()).hex();

    // The second hash is short, so that it does not confirm the guess of a secret in the configuration.
    let name = format!("{:.12}-{settings:.4}", plugin.digest().hex());
    vec![(Phase::Mutate, format!("{name}/mutate")), (Phase::Validate, format!("{name}/validate"))]
}
