//! Feeds measurements into the `usage.*` columns, and tracks the pods that are too new to be part of them.
//!
//! Invariant: the `usage.unmeasured-*` columns of a slot are the sums over its entry in [`Usage::unmeasured`].

use super::{Placer, State};
use crate::framework::EventSet;
use crate::pod::Uid;
use crate::table::{Footprint, NodeTable, NodeUsage, Slot};
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// How long after a pod starts or stops a measurement of its node reflects that.
pub const WARM_UP: Duration = Duration::from_secs(60);

struct UnmeasuredPod {
    uid: Uid,
    /// What it adds to the columns.
    requests: Footprint,
    /// When it left the phase Pending.
    started: Option<Instant>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Usage {
    /// Whether a plugin reads the columns. Otherwise they are all 0.
    enabled: bool,
    unmeasured: BTreeMap<Slot, Vec<UnmeasuredPod>>,
    /// The slot of each pod in `unmeasured`.
    slots: HashMap<Uid, Slot>,
}

impl Usage {
    /// Starts or stops tracking after the profiles changed.
    pub(super) fn set_enabled(&mut self, enabled: bool, table: &mut NodeTable) {
        if self.enabled && !enabled {
            for slot in 0..table.slots() {
                table.set_usage(slot, None);
                self.remove_if(slot, table, |_| true);
            }
        }
        self.enabled = enabled;
    }

    /// Stops counting a pod as unmeasured.
    pub(super) fn remove(&mut self, uid: &Uid, table: &mut NodeTable) {
        if self.enabled
            && let Some(slot) = self.slots.get(uid).copied()
        {
            self.remove_if(slot, table, |pod| pod.uid == *uid);
        }
    }

    /// Returns whether any pod was removed.
    fn remove_if(
        &mut self,
        slot: Slot,
        table: &mut NodeTable,
        is_it: impl Fn(&UnmeasuredPod) -> bool,
    ) -> bool {
        let Some(pods) = self.unmeasured.get_mut(&slot) else { return false };
        let before = pods.len();
        for pod in pods.extract_if(.., |pod| is_it(pod)) {
            table.add_unmeasured(slot, &pod.requests, -1);
            self.slots.remove(&pod.uid);
        }
        pods.len() < before
    }
}

impl Placer {
    /// Whether an enabled plugin declares a `usage` column.
    #[must_use]
    pub(crate) const fn reads_usage(&self) -> bool {
        self.usage.enabled
    }

    /// Records the usage that was measured on a node at `now`, or that it is unknown. Returns `false` for an unknown
    /// node, or unless [`Self::reads_usage`].
    pub(crate) fn node_usage(&mut self, node: &str, usage: Option<NodeUsage>, now: Instant) -> bool {
        let Some(slot) = self.table.slot(node).filter(|_| self.usage.enabled) else { return false };
        let mut changed = self.table.set_usage(slot, usage);
        if usage.is_some() {
            let is_measured = |pod: &UnmeasuredPod| pod.started.is_some_and(|at| now >= at + WARM_UP);
            changed |= self.usage.remove_if(slot, &mut self.table, is_measured);
        }

        if changed {
            self.events.note(EventSet::NODE_USAGE);
        }
        true
    }

    /// Must be called after a pod was placed or updated. A pod that has already started when it is first seen counts as
    /// measured.
    pub(crate) fn track_usage(&mut self, uid: &Uid, now: Instant) {
        let Self { usage, pods, table, .. } = self;
        let Some(pod) = usage.enabled.then(|| pods.get(uid)).flatten() else { return };
        let (slot, has_started) = match pod.state {
            State::Assumed(slot) => (slot, false),
            State::Bound(slot) => {
                (slot, pod.object.written("status.phase").as_deref() != Some(b"\"Pending\""))
            }
            State::Foreign | State::Waiting => return,
        };

        let started = has_started.then_some(now);
        match usage.slots.get(uid).copied() {
            None if has_started => return,
            None => {}
            Some(known) if known == slot => {
                let mut pods = usage.unmeasured.get_mut(&slot).into_iter().flatten();
                if let Some(known) = pods.find(|known| known.uid == *uid) {
                    known.started = known.started.or(started);
                }
                return;
            }
            // Another client bound it to a different node.
            Some(_) => usage.remove(uid, table),
        }

        let Footprint { nonzero_cpu, nonzero_memory, .. } = pod.footprint;
        let requests = Footprint { nonzero_cpu, nonzero_memory, ..Footprint::default() };
        table.add_unmeasured(slot, &requests, 1);
        usage.unmeasured.entry(slot).or_default().push(UnmeasuredPod { uid: uid.clone(), requests, started });
        usage.slots.insert(uid.clone(), slot);
    }
}
