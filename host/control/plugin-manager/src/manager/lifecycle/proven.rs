//! Records in `status.masters` that a custom admission plugin has handled a request.
//!
//! A record names a module with its settings, not a revision number. It therefore applies before the first call after
//! any activation: a restart, a rollback or a promotion, on any master.

use super::Lifecycle;
use crate::manager::observed::Observed;
use orlop_plugin::Digest;
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin_set::ActivePlugin;

/// More than both phases of the revisions that are kept by default.
const MAX_RECORDS: usize = 32;

/// Tells the active revision in which phases any master has seen it work.
pub(super) fn apply(active: &ActivePlugin, observed: &Observed) {
    for (phase, record) in names(active) {
        if observed.reports.iter().any(|report| report.proven.contains(&record)) {
            active.health.set_proven(phase);
        }
    }
}

/// Returns the records for the report of the master `identity`, oldest first. It inherits those of `departed`.
pub(super) fn records(life: &Lifecycle, identity: &str, departed: &[String]) -> Vec<String> {
    let earlier = life.observed().reports.iter().find(|report| report.name == identity);
    let mut all = earlier.map(|report| report.proven.clone()).unwrap_or_default();

    let inherited = life.observed().reports.iter().filter(|report| departed.contains(&report.name));
    for record in inherited.flat_map(|report| &report.proven) {
        if !all.contains(record) {
            all.push(record.clone());
        }
    }

    for plugin in life.loaded() {
        for (phase, record) in names(plugin) {
            if plugin.health.is_proven(phase) && !all.contains(&record) {
                all.push(record);
            }
        }
    }

    all.split_off(all.len().saturating_sub(MAX_RECORDS))
}

fn names(plugin: &ActivePlugin) -> Vec<(Phase, String)> {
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
