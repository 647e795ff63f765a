//! The `cronjob-controller`, which creates Jobs on a CronJob's schedule.
//!
//! A Job is named after its scheduled minute, so it is never created twice, even if the controller restarts. Its UID is
//! known only after creation, so the next reconciliation adds it to the active list.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/cronjob`.

mod history;
mod model;
mod sync;
mod times;

use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct CronJob;

impl Controller for CronJob {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        sync::plan(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("cronjob/manifest.json");

#[cfg(test)]
mod tests;
