//! Other plugins come. Whoever waits for one that stays goes on waiting.

use super::super::Engine;
use super::{Cause, Record, Stage};
use crate::pod::Uid;
use std::collections::HashMap;
use std::time::Instant;

/// Where profiles, and the plugins in them, are now that stay.
#[derive(Debug, Default)]
pub(in crate::engine) struct Moves {
    pub(in crate::engine) profiles: HashMap<usize, usize>,
    /// By the profile's position before.
    pub(in crate::engine) plugins: HashMap<(usize, usize), usize>,
}

impl Moves {
    fn plugin(&self, profile: usize, plugin: usize) -> Option<usize> {
        self.plugins.get(&(profile, plugin)).copied()
    }
}

impl Engine {
    /// Pods go back to the queue that a plugin has a say in that does not stay: it has booked them, or they wait
    /// for it. A binding that is under way goes on. To be called while the old plugins are there.
    pub(in crate::engine) fn give_back_orphans(
        &mut self,
        stays: impl Fn(usize, usize) -> bool,
        now: Instant,
    ) {
        let is_lost = |r: &Record| !r.is_binding() && r.plugins.iter().any(|p| !stays(r.profile, *p));
        let lost = self.placing.records.iter().filter(|(_, record)| is_lost(record));
        let mut lost: Vec<(u64, Uid)> = lost.map(|(uid, record)| (record.base.pod, uid.clone())).collect();
        lost.sort_unstable();
        for (_, uid) in lost {
            self.give_back(&uid, Cause::Exchanged, now);
        }
        // What plugins that stay decided about other pods meanwhile.
        self.settle(now);
    }

    /// The pods that go on know plugins by their new positions.
    pub(in crate::engine) fn move_records(&mut self, moves: &Moves) {
        for record in self.placing.records.values_mut() {
            let before = record.profile;
            let place = |plugin: usize| moves.plugin(before, plugin);
            record.plugins = record.plugins.iter().filter_map(|plugin| place(*plugin)).collect();
            match &mut record.stage {
                Stage::Permit(pending) => {
                    *pending = pending.iter().filter_map(|(at, p)| Some((place(*at)?, *p))).collect();
                }
                Stage::PreBindWrites(plugin, _) | Stage::PreBindWaits(plugin, ..) => {
                    *plugin = place(*plugin).unwrap_or(usize::MAX);
                }
                Stage::Bind => {}
            }
            record.profile = moves.profiles.get(&before).copied().unwrap_or(usize::MAX);
            record.def = record.def.anew();
        }
    }
}
