//! Records in `status.masters` that a custom admission plugin has handled a request, or a scheduling rule a pod.
//!
//! A record names a module with its settings, not a revision number. It therefore applies before the first call after
//! any activation: a restart, a rollback or a promotion, on any master.

use super::Lifecycle;
use crate::manager::observed::Observed;
use orlop_plugin::{Digest, Kind};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::health::Call;

/// More than all calls of the revisions that are kept by default.
const MAX_RECORDS: usize = 32;

/// Tells the active revision for which calls any master has seen it work.
pub(super) fn apply(active: &ActivePlugin, observed: &Observed) {
    for (call, record) in names(active) {
        if observed.reports.iter().any(|report| report.proven.contains(&record)) {
            active.health.set_proven(call);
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
        for (call, record) in names(plugin) {
            if plugin.health.is_proven(call) && !all.contains(&record) {
                all.push(record);
            }
        }
    }

    all.split_off(all.len().saturating_sub(MAX_RECORDS))
}

fn names(plugin: &ActivePlugin) -> Vec<(Call, String)> {
    let calls: &[(Call, &str)] = match plugin.manifest().kind {
        _ if plugin.builtin => return Vec::new(),
        Kind::Admission => &[(Call::Mutate, "mutate"), (Call::Validate, "validate")],
        Kind::Scheduler => &[(Call::Prepare, "prepare"), (Call::Filter, "filter"), (Call::Score, "score")],
        _ => return Vec::new(),
    };

    let options = &plugin.options;
    let limits = format!("{} {}", options.limits.memory_bytes, options.deadline.as_millis());
    let settings = Digest::of(&[&options.config[..], limits.as_bytes()].concat()).hex();

    // The second hash is short, so that it does not confirm the guess of a secret in the configuration.
    let name = format!("{:.12}-{settings:.4}", plugin.digest().hex());
    calls.iter().map(|(call, suffix)| (*call, format!("{name}/{suffix}"))).collect()
}
