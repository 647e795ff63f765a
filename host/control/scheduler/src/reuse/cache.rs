//! A rule's results, by what it has read, by the pod's values, and by groups of nodes with equal values.
//!
//! Invariant: a result is stored only under reads that cover everything that its call has read.

use super::lookups::{Key, Lookups, NO_LOOKUPS, SetId};
use super::nodes::{Cell, Nodes, Selection};
use super::reads::Reads;
use crate::framework::{Delta, ObjectChange, Reason, Stale};
use crate::table::Slot;
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The number of different sets of reads. A further one replaces the least recently used.
const MAX_PARTITIONS: usize = 16;
/// Results are dropped beyond this approximate size.
const MAX_BYTES: usize = 32 << 20;
const ENTRY_BYTES: usize = 256;

#[derive(Clone, Copy)]
pub(super) enum Hook {
    Filter,
    Score,
    RawScore,
    Explain,
}

/// 1 if a node passes, its score, or the number of its list of reasons. It is 0 for an empty slot.
pub(super) type Outcome = i64;

/// Negative scores are invalid, so [`Cache::store`] may change this one to another.
const UNKNOWN: Outcome = i64::MIN;

/// The results of one hook, by group.
#[derive(Default)]
struct Results {
    outcomes: Vec<Outcome>,
    /// Empty if no result has looked up an object.
    sets: Vec<SetId>,
}

impl Results {
    fn put(&mut self, group: usize, outcome: Outcome, set: SetId) {
        if let Some(cell) = self.outcomes.get_mut(group) {
            *cell = outcome.max(UNKNOWN + 1);
        }

        if set != NO_LOOKUPS {
            self.sets.resize(self.outcomes.len(), NO_LOOKUPS);
        }
        if let Some(cell) = self.sets.get_mut(group) {
            *cell = set;
        }
    }

    /// Returns the outcome for a slot of a group, and records what it depends on.
    fn get(&self, group: usize, slot: Slot, lookups: &mut Lookups) -> Outcome {
        let is_current = self.sets.get(group).is_none_or(|set| lookups.depend(slot, *set));
        self.outcomes.get(group).copied().filter(|_| is_current).unwrap_or(UNKNOWN)
    }

    const fn bytes(&self) -> usize {
        self.outcomes.capacity() * size_of::<Outcome>() + self.sets.capacity() * size_of::<SetId>()
    }
}

/// By hook.
type Entry = [Results; 4];

const EMPTY_SLOT: usize = usize::MAX;

/// The nodes, grouped by the values that one set of reads covers, and the results for those groups.
struct Partition {
    reads: Reads,
    selection: Selection,
    /// By slot. `None` until it is needed.
    groups: Vec<Option<usize>>,
    signatures: HashMap<Box<[Cell]>, usize>,
    /// By [`Reads::pod_key`].
    entries: HashMap<Vec<u8>, Entry>,
    bytes: usize,
}

impl Partition {
    fn new(reads: Reads) -> Self {
        Self {
            selection: Selection::new(&reads.node),
            reads,
            groups: Vec::new(),
            signatures: HashMap::new(),
            entries: HashMap::new(),
            bytes: 0,
        }
    }

    fn group(&mut self, nodes: &Nodes, slot: Slot) -> usize {
        let Some(group) = self.groups.get_mut(slot as usize) else { return EMPTY_SLOT };
        *group.get_or_insert_with(|| {
            let next = self.signatures.len();
            let signature = nodes.signature(slot, &self.selection);
            signature.map_or(EMPTY_SLOT, |signature| *self.signatures.entry(signature).or_insert(next))
        })
    }

    /// Keeps every second entry, so that pods whose values recur in a long cycle still find some.
    fn halve(&mut self) {
        let mut keeps = true;
        self.entries.retain(|_, _| {
            keeps = !keeps;
            keeps
        });
        self.bytes = self.entries.iter().map(|(key, entry)| size(key, entry)).sum();
    }
}

fn size(key: &[u8], entry: &Entry) -> usize {
    ENTRY_BYTES + key.len() + entry.iter().map(Results::bytes).sum::<usize>()
}

#[derive(Default)]
pub(super) struct Cache {
    nodes: Nodes,
    /// The most recently used one is last.
    partitions: Vec<Partition>,
    /// Outcome 1 is the first.
    reasons: Vec<Arc<[Reason]>>,
    reason_numbers: HashMap<Arc<[Reason]>, Outcome>,
    reason_bytes: usize,
    lookups: Lookups,
}

impl Cache {
    pub(super) fn slots(&self) -> Slot {
        Slot::try_from(self.nodes.slots()).unwrap_or(Slot::MAX)
    }

    pub(super) fn sync(&mut self, delta: &Delta) {
        if delta.full {
            *self = Self::default();
        }
        self.nodes.sync(delta);

        for partition in &mut self.partitions {
            for slot in &delta.rows {
                if let Some(group) = partition.groups.get_mut(*slot as usize) {
                    *group = None;
                }
            }
        }
    }

    pub(super) fn add_dictionaries(&mut self, delta: &Delta) {
        self.nodes.add_dictionaries(delta);
    }

    pub(super) fn clear_results(&mut self) {
        for partition in &mut self.partitions {
            partition.entries.clear();
            partition.bytes = 0;
        }
        self.reasons.clear();
        self.reason_numbers.clear();
        self.reason_bytes = 0;
    }

    /// Outdates the results that have looked up these objects, and returns their rows.
    pub(super) fn change_objects(&mut self, changes: &[ObjectChange]) -> Stale {
        self.lookups.change(changes)
    }

    /// Records the lookups of results that are not stored.
    pub(super) fn add_lookups(&mut self, rows: impl Iterator<Item = (Slot, Vec<Key>)>) {
        self.trim();
        for (slot, keys) in rows {
            let set = self.lookups.intern(keys);
            self.lookups.depend(slot, set);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let results: usize = self.partitions.iter().map(|partition| partition.bytes).sum();
        results + self.reason_bytes + self.lookups.bytes()
    }

    /// Enforces the limits. Call it between evaluations.
    pub(super) fn trim(&mut self) {
        // Each change of a node can leave a group without members.
        let max_groups = 2 * self.nodes.slots() + 64;
        self.partitions.retain(|partition| partition.signatures.len() <= max_groups);

        if self.lookups.bytes() > MAX_BYTES / 2 {
            self.lookups = Lookups::default();
            self.clear_results();
        }
        if self.reason_bytes > MAX_BYTES / 4 {
            self.clear_results();
        }
        while self.bytes() > MAX_BYTES {
            self.partitions.iter_mut().for_each(Partition::halve);
        }
    }

    /// Returns the reads under which a pod probably has the most results. Any reads would be correct.
    pub(super) fn widest_match(&self, pod: &Value) -> Reads {
        let matching = self.partitions.iter().filter(|it| it.entries.contains_key(&it.reads.pod_key(pod)));
        matching
            .map(|partition| &partition.reads)
            .max_by_key(|reads| reads.width())
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the outcome of each row, or else one row of each group that has none.
    pub(super) fn look_up(
        &mut self,
        reads: &Reads,
        pod_key: &[u8],
        hook: Hook,
        rows: &[Slot],
    ) -> Result<Vec<Outcome>, Vec<Slot>> {
        let partition = partition(&mut self.partitions, reads, &self.nodes);
        let groups: Vec<_> = rows.iter().map(|slot| partition.group(&self.nodes, *slot)).collect();

        let known = partition.entries.get(pod_key).map(|entry| &entry[hook as usize]);
        let outcome = |(slot, group): (&Slot, &usize)| match *group {
            EMPTY_SLOT => 0,
            group => known.map_or(UNKNOWN, |known| known.get(group, *slot, &mut self.lookups)),
        };
        let outcomes: Vec<_> = rows.iter().zip(&groups).map(outcome).collect();
        if !outcomes.contains(&UNKNOWN) {
            return Ok(outcomes);
        }

        let mut seen = HashSet::new();
        let mut previous = EMPTY_SLOT;
        let mut is_first =
            |group: usize| std::mem::replace(&mut previous, group) != group && seen.insert(group);
        let unknown = rows.iter().zip(groups).zip(outcomes).filter(|(_, outcome)| *outcome == UNKNOWN);
        Err(unknown.filter(|((_, group), _)| is_first(*group)).map(|((slot, _), _)| *slot).collect())
    }

    pub(super) fn store(
        &mut self,
        reads: &Reads,
        pod: &Value,
        hook: Hook,
        results: impl Iterator<Item = ((Slot, Outcome), Vec<Key>)>,
    ) {
        let partition = partition(&mut self.partitions, reads, &self.nodes);
        let (key, mut entry) = partition.entries.remove_entry(&reads.pod_key(pod)).map_or_else(
            || (reads.pod_key(pod), Entry::default()),
            |(key, entry)| {
                partition.bytes -= size(&key, &entry);
                (key, entry)
            },
        );

        let results: Vec<_> = results
            .map(|((slot, outcome), keys)| (partition.group(&self.nodes, slot), outcome, keys))
            .collect();
        let known = &mut entry[hook as usize];
        known.outcomes.resize(partition.signatures.len(), UNKNOWN);
        for (group, outcome, keys) in results {
            known.put(group, outcome, self.lookups.intern(keys));
        }

        partition.bytes += size(&key, &entry);
        partition.entries.insert(key, entry);
    }

    pub(super) fn intern(&mut self, reasons: Arc<[Reason]>) -> Outcome {
        *self.reason_numbers.entry(reasons).or_insert_with_key(|reasons| {
            self.reason_bytes += ENTRY_BYTES + reasons.iter().map(|reason| reason.text.len()).sum::<usize>();
            self.reasons.push(reasons.clone());
            Outcome::try_from(self.reasons.len()).unwrap_or(0)
        })
    }

    pub(super) fn reasons(&self, outcome: Outcome) -> &[Reason] {
        usize::try_from(outcome - 1).ok().and_then(|at| self.reasons.get(at)).map_or(&[], |reasons| reasons)
    }
}

/// Finds or creates a partition, and marks it as used.
fn partition<'a>(all: &'a mut Vec<Partition>, reads: &Reads, nodes: &Nodes) -> &'a mut Partition {
    let found = all.iter().rposition(|partition| partition.reads == *reads);
    let mut partition = found.map_or_else(|| Partition::new(reads.clone()), |at| all.remove(at));
    partition.groups.resize(nodes.slots(), None);

    if all.len() == MAX_PARTITIONS {
        all.remove(0);
    }
    all.push_mut(partition)
}
