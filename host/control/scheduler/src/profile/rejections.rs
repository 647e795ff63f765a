//! Which filters have rejected a class on which nodes. Waiting pods keep this even if their class is closed, so that an
//! event costs them only a look at the rows that it concerns.
//!
//! Invariant: a node can begin to fit only if all filters that are recorded for it stop rejecting it.

use super::loaded::Loaded;
use super::stale_rows::union;
use super::{ClassDef, PluginChain, PodCalls};
use crate::class::{Answers, Class, bit, put_bit};
use crate::framework::{EventSet, Hooks, PluginError, Recalled, Rows, SchedulerPlugin};
use crate::table::{Cursor, NodeTable, Slot};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The number of a class that is prepared for a single call.
const TEMPORARY_CLASS: u32 = u32::MAX - 1;

/// What the latest events mean for waiting pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Prospect {
    /// Nothing that concerns them has changed.
    Unchanged,
    /// A filter has stopped rejecting a node, but another rejects it even without victims.
    Blocked,
    /// They fit nowhere, but preemption may now succeed.
    Preemption,
    /// They may fit.
    Node,
}

/// Whether pods fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fits {
    /// The class is not open or is slow, so finding out is left to a scheduling attempt.
    Unknown,
    /// On some node.
    Somewhere,
    /// On none; these events may change that.
    Nowhere(EventSet),
    /// The same, because a PreFilter rejects the pods whatever the node.
    Rejected(EventSet),
}

impl Fits {
    /// Reads a class that was just evaluated.
    pub(super) fn of(plugins: &PluginChain, class: &Class, table: &NodeTable) -> Self {
        if class.feasible().iter().any(|word| *word != 0) {
            return Self::Somewhere;
        }
        let events = |plugin: usize| plugins.events(plugin);
        if let Some((plugin, _)) = class.rejection() {
            return Self::Rejected(events(plugin).or(EventSet::PROFILE));
        }

        let of_all = class.rejecting(table.live()).map(events).fold(EventSet::NODE_ADD, EventSet::or);
        Self::Nowhere(of_all.or(EventSet::PROFILE))
    }
}

/// How much of the cluster's state a plugin had received.
#[derive(Clone, Copy, Debug)]
struct Position {
    generation: u64,
    round: u64,
    objects_round: u64,
    stale_rows: u64,
    table: Cursor,
}

/// One filter that rejects nodes, or that may do so during preemption because of a watched object.
#[derive(Debug)]
struct Rejection {
    plugin: usize,
    events: EventSet,
    /// Whether evicting pods can change its results.
    has_overlay: bool,
    /// The rejected nodes, as a bit set over slots.
    rows: Vec<u64>,
    position: Position,
}

impl Rejection {
    fn of(plugin: usize, loaded: &Loaded, answers: &Answers, table: Cursor, live: &[u64]) -> Option<Self> {
        let has_overlay = loaded.hooks.has(Hooks::OVERLAY);
        let rejected = || live.iter().zip(&answers.mask).map(|(live, mask)| live & !mask);

        let (rows, events) = if !answers.filters {
            return None;
        } else if rejected().any(|word| word != 0) {
            (rejected().collect(), loaded.descriptor.events)
        } else if has_overlay && !loaded.descriptor.watches.is_empty() {
            (Vec::new(), loaded.descriptor.events.and(EventSet::OBJECTS))
        } else {
            return None;
        };

        let Answers { generation, round, objects_round, stale_rows, .. } = *answers;
        let position = Position { generation, round, objects_round, stale_rows, table };
        Some(Self { plugin, events, has_overlay, rows, position })
    }

    /// Whether the events may have changed its results. Most changes of objects are for other plugins.
    fn is_affected(&self, noted: EventSet, loaded: &Loaded) -> bool {
        let Position { generation, round, objects_round, .. } = self.position;
        let is_current = (generation, round, objects_round)
            == (loaded.generation, loaded.round, loaded.objects_round)
            && !loaded.needs_reset;
        self.events.intersects(if is_current { noted.without(EventSet::OBJECTS) } else { noted })
    }

    /// Returns the rows whose results must be checked again, and advances the position.
    fn take_changed_rows(&mut self, loaded: &Loaded, table: &NodeTable) -> Vec<Slot> {
        let head = Position {
            generation: loaded.generation,
            round: loaded.round,
            objects_round: loaded.objects_round,
            stale_rows: loaded.stale_rows.head(),
            table: table.head(),
        };
        let before = std::mem::replace(&mut self.position, head);

        let changed = || {
            let stale = loaded.stale_rows.since(before.stale_rows, table)?;
            let updated = table.changed_since(before.table, loaded.columns())?;
            Some(union(stale, updated.into_iter().map(|(slot, _)| slot)))
        };
        let is_incremental = (before.generation, before.round) == (head.generation, head.round);
        let mut rows = is_incremental.then(changed).flatten().unwrap_or_else(|| table.live_slots().collect());

        rows.retain(|slot| table.is_live(*slot) && (self.has_overlay || bit(&self.rows, *slot as usize)));
        rows
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Rejections {
    filters: Vec<Rejection>,
    /// `false` if a node passes all filters, and only nominated pods or reservations keep the pods off it.
    is_complete: bool,
}

impl Rejections {
    /// Returns the rejections of a class as of its last evaluation, or `None` if it is rejected as a whole.
    pub(crate) fn of(plugins: &PluginChain, class: &Class, table: &NodeTable) -> Option<Self> {
        if class.cursor.is_unset() {
            return None;
        }

        let plugins = plugins.loaded.iter().zip(&class.answers).enumerate();
        let filters = plugins.filter_map(|(at, (loaded, answers))| {
            Rejection::of(at, loaded, answers, class.cursor, table.live())
        });
        let is_complete = class.feasible().iter().all(|word| *word == 0);
        Some(Self { filters: filters.collect(), is_complete })
    }

    /// Whether preemption may succeed after these events have turned these rejections into `after`.
    pub(crate) fn may_help_preemption(
        &self,
        plugins: &PluginChain,
        after: &Self,
        noted: EventSet,
        table: &NodeTable,
    ) -> bool {
        let has_candidate = |rows: &dyn Fn(usize) -> u64| {
            table.live().iter().enumerate().any(|(at, live)| live & rows(at) & !after.blocked(at) != 0)
        };

        self.filters.iter().any(|filter| {
            if filter.has_overlay {
                // Only a search finds its results without the victims.
                let is_affected =
                    plugins.loaded.get(filter.plugin).is_some_and(|it| filter.is_affected(noted, it));
                is_affected && has_candidate(&|_| u64::MAX)
            } else {
                has_candidate(&|at| filter.rows.get(at).copied().unwrap_or(0))
            }
        })
    }

    /// Updates the rejections of a class without opening it. Returns `None` if that is not possible, for example because
    /// the events concern a plugin whose results are not cached.
    pub(crate) fn recheck(&mut self, calls: &mut PodCalls<'_>, noted: EventSet) -> Option<Prospect> {
        if !self.is_complete {
            return None;
        }

        let mut affected = Vec::new();
        for (at, filter) in self.filters.iter().enumerate() {
            let loaded = calls.plugins.loaded.get_mut(filter.plugin)?;
            if noted.intersects(EventSet::OBJECTS) && !loaded.descriptor.watches.is_empty() {
                loaded.sync_objects(calls.table, calls.now).ok()?;
            }
            if filter.is_affected(noted, loaded) {
                loaded.enabled.plugin.result_cache()?;
                affected.push(at);
            }
        }

        // If a result is not available, a scheduling attempt gets it or reports the failure.
        let prospects = affected.into_iter().map(|at| self.recheck_filter(calls, at));
        Some(prospects.map(|it| it.unwrap_or(Prospect::Node)).fold(Prospect::Unchanged, Prospect::max))
    }

    fn recheck_filter(&mut self, calls: &mut PodCalls<'_>, at: usize) -> Option<Prospect> {
        let PodCalls { def, table, now, .. } = *calls;
        let filter = self.filters.get_mut(at)?;
        let pod = def.fields_for(calls.plugins, filter.plugin);
        let loaded = calls.plugins.loaded.get_mut(filter.plugin)?;
        loaded.quarantine.check(&def.key, now).ok()?;
        loaded.sync_objects(table, now).and_then(|_| loaded.sync_mirror(table, now)).ok()?;

        let rows = filter.take_changed_rows(loaded, table);
        if rows.is_empty() {
            return Some(Prospect::Unchanged);
        }
        let recalled = loaded.filter_waiting(def, &pod, &rows, table, now)?;

        let mut changed = Vec::new();
        for (at, slot) in rows.into_iter().enumerate() {
            let is_accepted = bit(&recalled.mask, at) && bit(&filter.rows, slot as usize);
            if is_accepted {
                put_bit(&mut filter.rows, slot as usize, false);
            }
            if is_accepted || filter.has_overlay && recalled.reads_placed_pods {
                changed.push(slot);
            }
        }
        Some(changed.into_iter().map(|slot| self.prospect(slot)).fold(Prospect::Unchanged, Prospect::max))
    }

    /// Returns the events of all its filters.
    pub(crate) fn events(&self) -> EventSet {
        self.filters.iter().map(|filter| filter.events).fold(EventSet::NONE, EventSet::or)
    }

    /// Returns the nodes of one word of a bit set that are rejected whichever pods are evicted.
    fn blocked(&self, word: usize) -> u64 {
        let fixed = self.filters.iter().filter(|filter| !filter.has_overlay);
        fixed.filter_map(|filter| filter.rows.get(word)).fold(0, |all, rows| all | rows)
    }

    /// Returns what a new result for a node means.
    fn prospect(&self, slot: Slot) -> Prospect {
        let at = slot as usize;
        if self.blocked(at / 64) >> (at % 64) & 1 == 1 {
            Prospect::Blocked
        } else if self.filters.iter().any(|filter| bit(&filter.rows, at)) {
            Prospect::Preemption
        } else {
            Prospect::Node
        }
    }
}

impl Loaded {
    /// Returns the filter's results for a pod. The first waiting pod that misses the cache fills it for the others.
    fn filter_waiting(
        &mut self,
        def: &ClassDef,
        pod: &Arc<[u8]>,
        rows: &[Slot],
        table: &NodeTable,
        now: Instant,
    ) -> Option<Recalled> {
        let plugin = self.enabled.plugin.as_mut();
        let recalled = plugin.result_cache()?.recall(pod, rows);
        if recalled.is_some() || def.known.is_slow.load(Ordering::Relaxed) {
            return recalled;
        }

        if let Err(error) = filter_once(plugin, pod, rows) {
            self.fail_on(&def.key, &error, table, now);
            return None;
        }
        plugin.result_cache()?.recall(pod, rows)
    }
}

fn filter_once(plugin: &mut dyn SchedulerPlugin, pod: &[u8], rows: &[Slot]) -> Result<(), PluginError> {
    let prepared = plugin.prepare(TEMPORARY_CLASS, pod)?;
    if !prepared.skip_filter
        && prepared.rejected.is_none()
        && let Err(error) = plugin.filter(TEMPORARY_CLASS, Rows::Some(rows))
        && !error.keeps_instance()
    {
        return Err(error);
    }
    plugin.release(TEMPORARY_CLASS)
}
