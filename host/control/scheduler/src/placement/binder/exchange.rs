//! Handles placements in progress when plugins are replaced. Pods that wait for a kept plugin continue to wait.

use super::{Record, Stage, Work};
use crate::placement::{Binder, Cause, Moves};
use crate::pod::Uid;

impl Binder {
    /// Rejects pods that a replaced plugin has reserved or is holding. Bindings in progress continue. The binder must
    /// advance before the old plugins are dropped.
    pub(crate) fn reject_orphans(&mut self, stays: impl Fn(usize, usize) -> bool) {
        let is_lost = |r: &Record| !r.is_binding() && r.plugins.iter().any(|p| !stays(r.profile, *p));
        let lost = self.records.iter().filter(|(_, record)| is_lost(record));
        let mut lost: Vec<(u64, Uid)> = lost.map(|(uid, record)| (record.base.pod, uid.clone())).collect();
        lost.sort_unstable();
        for (_, uid) in lost.into_iter().rev() {
            self.work.push_front(Work::Requeue(uid, Cause::Exchanged));
        }
    }

    /// Updates the remaining records to the plugins' new positions.
    pub(crate) fn move_records(&mut self, moves: &Moves) {
        // Force a check for instances that lost their reservations.
        self.instances = u64::MAX;

        for record in self.records.values_mut() {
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
