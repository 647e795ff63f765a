//! Handles placements in progress when plugins are replaced. Pods that wait for a kept plugin continue to wait.

use super::super::Engine;
use super::{Cause, Record, Stage};
use crate::pod::Uid;
use std::collections::HashMap;
use std::time::Instant;

/// The new positions of kept profiles and plugins.
#[derive(Debug, Default)]
pub(in crate::engine) struct Moves {
    pub(in crate::engine) profiles: HashMap<usize, usize>,
    /// Keyed by the old positions of the profile and the plugin.
    pub(in crate::engine) plugins: HashMap<(usize, usize), usize>,
}

impl Moves {
    fn plugin(&self, profile: usize, plugin: usize) -> Option<usize> {
        self.plugins.get(&(profile, plugin)).copied()
    }
}

impl Engine {
    /// Requeues pods that a replaced plugin has reserved or is holding. Bindings in progress continue. Must be called
    /// before the old plugins are dropped.
    pub(in crate::engine) fn requeue_orphans(&mut self, stays: impl Fn(usize, usize) -> bool, now: Instant) {
        let is_lost = |r: &Record| !r.is_binding() && r.plugins.iter().any(|p| !stays(r.profile, *p));
        let lost = self.placing.records.iter().filter(|(_, record)| is_lost(record));
        let mut lost: Vec<(u64, Uid)> = lost.map(|(uid, record)| (record.base.pod, uid.clone())).collect();
        lost.sort_unstable();
        for (_, uid) in lost {
            self.requeue(&uid, Cause::Exchanged, now);
        }
        // Apply the decisions that kept plugins made about other pods in the meantime.
        self.settle(now);
    }

    /// Updates the remaining records to the plugins' new positions.
    pub(in crate::engine) fn move_records(&mut self, moves: &Moves) {
        for record in self.placing.records.values_mut() {
            let before = record.profile;
            let place = |plugin: usize| moves.plugin(before, plugin);
            record.plugins = record.plugins.iter().filter_map(|plugin| place(*plugin)).collect();
            match &mut record.stage {
                Stage::Permit(pending) => {
                    *pending = std::mem::take(pending)
                        .into_iter()
                        .filter_map(|(at, p)| Some((place(at)?, p)))
                        .collect();
                }
                Stage::PreBindWrites(plugin, _) | Stage::PreBindWaits(plugin, ..) => {
                    *plugin = place(*plugin).unwrap_or(usize::MAX);
                }
                Stage::Gathered | Stage::Bind => {}
            }
            record.profile = moves.profiles.get(&before).copied().unwrap_or(usize::MAX);
            record.def = record.def.without_cached_results();
        }
    }
}
