//! Fixtures for native tests of scheduler plugins.

mod cluster;

pub use cluster::Cluster;

use super::{
    BatchPlugin, Delta, DictionaryDelta, Explanation, ListCells, Prepared, Synced, set_bit, test_bit,
};
use serde_json::Value;

/// Builds a delta for nodes in consecutive slots, starting at 0.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    delta: Delta,
}

impl Nodes {
    /// Starts a full delta with this many nodes and no columns.
    #[must_use]
    pub fn new(nodes: u32) -> Self {
        let mut live = vec![0; (nodes as usize).div_ceil(64)];
        (0..nodes as usize).for_each(|i| set_bit(&mut live, i, true));
        Self {
            delta: Delta { full: true, slots: nodes, rows: (0..nodes).collect(), live, ..Delta::default() },
        }
    }

    /// Starts a partial delta or an overlay with these live rows, in a table of `slots` slots.
    #[must_use]
    pub fn rows(slots: u32, rows: &[u32]) -> Self {
        let mut live = vec![0; rows.len().div_ceil(64)];
        (0..rows.len()).for_each(|i| set_bit(&mut live, i, true));
        Self { delta: Delta { full: false, slots, rows: rows.to_vec(), live, ..Delta::default() } }
    }

    /// Adds an `s64` column.
    #[must_use]
    pub fn s64(mut self, column: u32, values: &[i64]) -> Self {
        self.delta.s64_columns.push((column, values.to_vec()));
        self
    }

    /// Adds a `u32` column.
    #[must_use]
    pub fn u32(mut self, column: u32, values: &[u32]) -> Self {
        self.delta.u32_columns.push((column, values.to_vec()));
        self
    }

    /// Adds a list column.
    #[must_use]
    pub fn lists(mut self, column: u32, cells: &[&[u64]]) -> Self {
        let mut list = ListCells { offsets: vec![0], values: Vec::new() };
        for cell in cells {
            list.values.extend_from_slice(cell);
            list.offsets.push(u32::try_from(list.values.len()).unwrap_or(u32::MAX));
        }
        self.delta.list_columns.push((column, list));
        self
    }

    /// Adds a dictionary.
    #[must_use]
    pub fn dictionary(mut self, dictionary: u32, entries: &[&str]) -> Self {
        let entries = entries.iter().map(|e| (*e).to_owned()).collect();
        self.delta.dictionaries.push(DictionaryDelta { dictionary, first: 0, entries });
        self
    }

    /// Appends an entry to a dictionary, and returns its number.
    pub(super) fn entry(mut self, dictionary: u32, entry: &str) -> (Self, u32) {
        let earlier = self.delta.dictionaries.iter().filter(|d| d.dictionary == dictionary);
        let first = u32::try_from(earlier.map(|d| d.entries.len()).sum::<usize>()).unwrap_or(u32::MAX);
        self.delta.dictionaries.push(DictionaryDelta { dictionary, first, entries: vec![entry.to_owned()] });
        (self, first)
    }

    /// Returns the finished delta.
    #[must_use]
    pub fn delta(self) -> Delta {
        self.delta
    }
}

/// A test harness that runs a plugin with a single pod class, number 1.
pub struct Bench<P> {
    /// The plugin.
    pub plugin: P,
    /// The result of `prepare` for the pod.
    pub prepared: Prepared,
}

impl<P: BatchPlugin> Bench<P> {
    /// Creates the plugin with `args`, syncs the nodes and prepares the pod.
    ///
    /// # Errors
    /// The plugin's error message.
    pub fn new(args: &Value, nodes: Nodes, pod: &Value) -> Result<Self, String> {
        let mut plugin = P::new(args.to_string().as_bytes())?;
        plugin.sync(nodes.delta());
        let prepared = plugin.prepare(1, pod)?;
        Ok(Self { plugin, prepared })
    }

    /// Creates the plugin with `args`, syncs the cluster and prepares the pod.
    ///
    /// # Errors
    /// The plugin's error message.
    pub fn in_cluster(args: &Value, cluster: &mut Cluster, pod: &Value) -> Result<Self, String> {
        let mut plugin = P::new(args.to_string().as_bytes())?;
        plugin.sync(cluster.delta());
        let prepared = plugin.prepare(1, pod)?;
        Ok(Self { plugin, prepared })
    }

    /// Sends the cluster's pending changes to the plugin.
    pub fn sync(&mut self, cluster: &mut Cluster) -> Synced {
        self.plugin.sync(cluster.delta())
    }

    /// Returns whether the pod would fit each row if the row held the given pods.
    pub fn would_fit(&mut self, cluster: &mut Cluster, rows: &[(u32, Vec<Value>)]) -> Vec<bool> {
        let mask = self.plugin.overlay(1, cluster.overlay(rows));
        (0..rows.len()).map(|i| test_bit(&mask, i)).collect()
    }

    /// Returns the scores of `nodes` nodes after the plugin's own normalization. `feasible` marks the nodes that passed
    /// filtering.
    pub fn normalized(&mut self, nodes: usize, feasible: &[bool]) -> Vec<u8> {
        let feasible = super::pack(nodes, |i| feasible.get(i).copied().unwrap_or(false));
        let raw = self.plugin.score_raw(1, &[]);
        self.plugin.normalize(1, &feasible, &raw)
    }

    /// Returns whether the pod fits each of `nodes` nodes.
    pub fn fits(&mut self, nodes: usize) -> Vec<bool> {
        let mask = self.plugin.filter(1, &[]);
        (0..nodes).map(|i| test_bit(&mask, i)).collect()
    }

    /// Returns the rejection reasons for one node.
    pub fn reasons(&mut self, slot: u32) -> Vec<String> {
        let Explanation { reasons, refs, .. } = self.plugin.explain(1, &[slot]);
        refs.iter().filter_map(|r| reasons.get(*r as usize)).map(|r| r.text.clone()).collect()
    }
}
