//! The fields that plugins read from placed pods: the column `node.pods` and dictionary 8.
//!
//! Placed pods get the same number if they agree on every field that any plugin of any profile reads, and rows hold
//! those numbers. Each plugin reads fewer fields, so its mirror maps numbers to its own entries, which are computed
//! once. A placement therefore updates only one row.
//!
//! Invariant: a number keeps its meaning while a [`Footprint`](crate::table::Footprint) holds it. It may be reused
//! afterwards, which changes its serial.

use crate::columns;
use crate::isolation::{Input, Isolation, Kind, Screened, Subject};
use crate::projection::Projection;
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::json::text;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The number of dictionary entries above which unused ones are collected.
const CAPACITY: usize = 4096;
/// The same in bytes.
const CAPACITY_BYTES: usize = 8 << 20;

/// The pod fields that a binding changes.
const BINDING: [&str; 4] =
    ["metadata.resourceVersion", "spec.nodeName", "status.conditions", "status.nominatedNodeName"];

/// What plugins read of a placed pod.
#[derive(Debug)]
pub struct PlacedPod {
    number: u32,
    serial: u64,
    namespace: Box<str>,
    /// The fields as JSON text, which needs a tenth of the memory of a tree.
    key: Arc<[u8]>,
}

impl PlacedPod {
    /// Returns the number that rows of the table use.
    pub(crate) const fn number(&self) -> u32 {
        self.number
    }

    pub(crate) const fn serial(&self) -> u64 {
        self.serial
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the fields that one plugin reads.
    pub(crate) fn narrow(&self, fields: &Projection) -> Vec<u8> {
        fields.narrow(&self.key)
    }
}

// Values are interned, so comparing addresses is enough.
impl PartialEq for PlacedPod {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for PlacedPod {}

/// The interned placed pods.
#[derive(Debug, Default)]
pub struct PlacedPods {
    fields: Vec<String>,
    projection: Projection,
    pods: Vec<Option<Arc<PlacedPod>>>,
    numbers: HashMap<Arc<[u8]>, u32>,
    free: Vec<u32>,
    serial: u64,
    /// The length of `pods` at which unreferenced entries are collected.
    limit: usize,
    /// The size of the entries that were added since then.
    new_bytes: usize,
}

impl PlacedPods {
    /// Sets the fields that plugins read. Returns whether they changed, in which case every footprint must be rebuilt.
    pub fn read(&mut self, mut fields: Vec<String>) -> bool {
        fields.sort_unstable();
        fields.dedup();
        if fields == self.fields {
            return false;
        }
        // Isolation is by namespace.
        self.projection = Projection::new(fields.iter().map(String::as_str).chain(["metadata.namespace"]));
        self.fields = fields;
        // Old entries live until their footprints are dropped, but can no longer be looked up.
        self.numbers.clear();
        true
    }

    /// Whether plugins read any field that a binding changes.
    pub(crate) fn reads_binding_fields(&self) -> bool {
        BINDING.iter().any(|path| self.projection.touches(path))
    }

    /// Interns the fields that plugins read from `pod`, which must have its computed fields. Returns `None` if plugins
    /// read nothing.
    pub fn intern(&mut self, pod: &Value) -> Option<Arc<PlacedPod>> {
        if self.fields.is_empty() {
            return None;
        }
        let key = self.projection.text(pod);
        if let Some(known) = self.numbers.get(&*key).and_then(|n| self.get(*n)) {
            return Some(known.clone());
        }
        self.new_bytes += key.len();
        if self.free.is_empty() && self.pods.len() >= self.limit || self.new_bytes > CAPACITY_BYTES {
            self.sweep();
        }
        let number = self.free.pop().unwrap_or_else(|| {
            self.pods.push(None);
            u32::try_from(self.pods.len() - 1).unwrap_or(u32::MAX)
        });
        self.serial += 1;
        let key: Arc<[u8]> = key.into();
        let namespace = text(&pod["metadata"]["namespace"]).into();
        let pod = Arc::new(PlacedPod { number, serial: self.serial, namespace, key: key.clone() });
        *self.pods.get_mut(number as usize)? = Some(pod.clone());
        self.numbers.insert(key, number);
        Some(pod)
    }

    /// Returns those that are on a node, each once.
    pub(crate) fn on_nodes(&self, table: &NodeTable) -> impl Iterator<Item = &Arc<PlacedPod>> {
        let numbers: BTreeSet<u32> =
            table.live_slots().flat_map(|slot| table.pods_at(slot)).copied().collect();
        numbers.into_iter().filter_map(|number| self.get(number))
    }

    fn get(&self, number: u32) -> Option<&Arc<PlacedPod>> {
        self.pods.get(number as usize)?.as_ref()
    }

    /// Drops the entries that no footprint references.
    fn sweep(&mut self) {
        for (cell, number) in self.pods.iter_mut().zip(0_u32..) {
            let Some(pod) = cell.take_if(|pod| Arc::strong_count(pod) == 1) else { continue };
            if self.numbers.get(&pod.key) == Some(&number) {
                self.numbers.remove(&pod.key);
            }
            self.free.push(number);
        }
        self.new_bytes = 0;
        self.limit = CAPACITY.max(2 * (self.pods.len() - self.free.len()));
    }
}

/// Dictionary 8 and column 68 as sent to one mirror.
#[derive(Debug, Default)]
pub(crate) struct PlacedEntries {
    pub(crate) projection: Projection,
    entries: Vec<Arc<str>>,
    numbers: HashMap<Arc<str>, u32>,
    /// The number of `entries` that were sent.
    told: usize,
    /// Serial and entry, by number of the placed pod.
    entry_of: Vec<(u64, Option<u32>)>,
    /// What each slot adds to the checksum.
    terms: Vec<u64>,
    sum: u64,
    /// The number of entries at which the mirror is rebuilt to drop unreferenced ones.
    limit: usize,
    /// The size of the entries, and the same limit for it.
    bytes: usize,
    byte_limit: usize,
}

impl PlacedEntries {
    /// Creates the state for a mirror that reads `fields` of placed pods.
    pub(crate) fn new(fields: &[String]) -> Self {
        Self { projection: Projection::new(fields.iter().map(String::as_str)), ..Self::default() }
    }

    /// Forgets what was sent.
    pub(crate) fn clear(&mut self) {
        *self = Self { projection: std::mem::take(&mut self.projection), ..Self::default() };
    }

    /// Whether there are enough entries to justify a rebuild.
    pub(crate) const fn needs_rebuild(&self) -> bool {
        self.limit != 0 && (self.entries.len() > self.limit || self.bytes > self.byte_limit)
    }

    /// Must be called after a full sync.
    pub(crate) fn settle(&mut self) {
        self.limit = CAPACITY + 2 * self.entries.len();
        self.byte_limit = CAPACITY_BYTES + 2 * self.bytes;
    }

    /// Returns the checksum of the cells that were sent.
    pub(crate) const fn sum(&self) -> u64 {
        self.sum
    }

    /// The entry of a placed pod, unless it is withheld from the plugin.
    pub(crate) fn entry(&mut self, pod: &PlacedPod, isolation: &mut Isolation) -> Option<u64> {
        let at = pod.number as usize;
        if self.entry_of.len() <= at {
            self.entry_of.resize(at + 1, (0, None));
        }
        if self.entry_of[at].0 != pod.serial {
            self.entry_of[at] = (pod.serial, self.intern(pod, isolation));
        }
        self.entry_of[at].1.map(u64::from)
    }

    fn intern(&mut self, pod: &PlacedPod, isolation: &mut Isolation) -> Option<u32> {
        let mut json = pod.narrow(&self.projection);
        if !isolation.ignores(&json) {
            let input = Input::pod(&pod.namespace, &json);
            if let Screened::Isolated(reduced) =
                isolation.screen(&input, Kind::Pod, &json, Subject::Pods(pod.serial))
            {
                json = reduced?;
            }
        }

        // The text is cut from valid JSON at the boundaries of values.
        let text = String::from_utf8(json).ok()?;
        if let Some(entry) = self.numbers.get(text.as_str()) {
            return Some(*entry);
        }

        let entry = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        let text: Arc<str> = text.into();
        self.bytes += text.len();
        self.entries.push(text.clone());
        self.numbers.insert(text, entry);
        Some(entry)
    }

    /// Appends the cell of a slot, ascending.
    pub(crate) fn cell(
        &mut self,
        table: &NodeTable,
        slot: Slot,
        isolation: &mut Isolation,
        values: &mut Vec<u64>,
    ) {
        let first = values.len();
        for number in table.pods_at(slot) {
            if let Some(pod) = table.placed().get(*number) {
                values.extend(self.entry(pod, isolation));
            }
        }
        if let Some(cell) = values.get_mut(first..) {
            cell.sort_unstable();
        }
    }

    /// Updates a slot's contribution to the checksum.
    pub(crate) fn account(&mut self, slot: Slot, live: bool, cell: &[u64]) {
        let at = slot as usize;
        if self.terms.len() <= at {
            self.terms.resize(at + 1, 0);
        }
        let Some(term) = self.terms.get_mut(at) else { return };
        let number = columns::TABLE.get(columns::PODS).map_or(0, |(_, n)| *n);
        let new = if live { columns::mix(slot, number, columns::fold(cell)) } else { 0 };
        self.sum = self.sum.wrapping_sub(*term).wrapping_add(new);
        *term = new;
    }

    /// Returns the unsent entries with the index of the first, and marks them as sent.
    pub(crate) fn tell(&mut self) -> Option<(u32, Vec<String>)> {
        let new = self.entries.get(self.told..).filter(|new| !new.is_empty())?;
        let first = u32::try_from(self.told).unwrap_or(u32::MAX);
        let new = new.iter().map(|e| e.to_string()).collect();
        self.told = self.entries.len();
        Some((first, new))
    }
}
