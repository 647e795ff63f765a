//! Reports which plugins delay a pod's binding.

use super::Stage;
use crate::decisions::{ExtensionPoint, Wait, truncated};
use crate::placement::{Binder, Placer};
use std::time::Instant;

impl Binder {
    /// Returns the plugins for which the pod waits in Permit or PreBind.
    pub(crate) fn waits(&self, placer: &Placer, uid: &str, now: Instant) -> Vec<Wait> {
        let Some(record) = self.records.get(uid) else { return Vec::new() };
        let wait = |plugin: usize, extension_point, message: &str, deadline: Option<Instant>| Wait {
            plugin: placer.profiles.get(record.profile).map_or("", |p| p.plugins.name(plugin)).to_owned(),
            extension_point,
            message: truncated(message),
            waited_seconds: now
                .saturating_duration_since(record.pre_bind_since.unwrap_or(record.since))
                .as_secs(),
            remaining_seconds: deadline.map(|at| at.saturating_duration_since(now).as_secs()),
        };

        match &record.stage {
            Stage::Permit(pending) => pending
                .iter()
                .map(|(plugin, p)| wait(*plugin, ExtensionPoint::Permit, &p.message, Some(p.deadline)))
                .collect(),
            Stage::PreBindWrites(plugin, _) => vec![wait(*plugin, ExtensionPoint::PreBind, "", None)],
            Stage::PreBindWaits(plugin, deadline, message) => {
                vec![wait(*plugin, ExtensionPoint::PreBind, message, Some(*deadline))]
            }
            Stage::Gathered | Stage::Bind => Vec::new(),
        }
    }
}
