//! A neutral baseline for a candidate without an active revision: all nodes pass, all scores are 0, no pod is held
//! back, and nothing is written.
//!
//! It does not declare exclusive hooks, so the plugin that currently handles them keeps them.

use orlop_scheduler::framework::{
    Call, Delta, Descriptor, Explanation, Hooks, ObjectChange, PluginError, Prepared, Reply, Rows,
    SchedulerPlugin, Stale, Supervised, Synced,
};

/// The hooks that are not declared. Rebalancing has no neutral result: a baseline would either cause or veto evictions.
const LEFT_OUT: Hooks = Hooks::QUEUE_SORT.or(Hooks::POST_FILTER).or(Hooks::BIND).or(Hooks::REBALANCE);

/// The neutral baseline plugin.
pub(crate) struct Absent {
    descriptor: Descriptor,
    /// The user for the candidate's watches.
    user: String,
    slots: usize,
}

impl Absent {
    /// Creates the baseline for a plugin with this descriptor.
    pub(crate) fn new(mut descriptor: Descriptor, user: String) -> Self {
        descriptor.hooks = Hooks(descriptor.hooks.0 & !LEFT_OUT.0);
        Self { descriptor, user, slots: 0 }
    }

    const fn count(&self, rows: Rows<'_>) -> usize {
        match rows {
            Rows::All => self.slots,
            Rows::Some(rows) => rows.len(),
        }
    }
}

fn all(rows: usize) -> Vec<u64> {
    vec![u64::MAX; rows.div_ceil(64)]
}

impl Supervised for Absent {
    fn user(&self) -> &str {
        &self.user
    }

    fn required(&self) -> bool {
        false
    }
}

impl SchedulerPlugin for Absent {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        Ok(())
    }

    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        self.slots = delta.slots as usize;
        Ok(Synced::default())
    }

    fn prepare(&mut self, _class: u32, _pod: &[u8]) -> Result<Prepared, PluginError> {
        // The candidate's results may depend on watched objects.
        let reads_objects = !self.descriptor.watches.is_empty();
        Ok(Prepared { reads_objects, ..Prepared::default() })
    }

    fn release(&mut self, _class: u32) -> Result<(), PluginError> {
        Ok(())
    }

    fn filter(&mut self, _class: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        Ok(all(self.count(rows)))
    }

    fn score(&mut self, _class: u32, rows: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        Ok(vec![0; self.count(rows)])
    }

    fn score_raw(&mut self, _class: u32, rows: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        Ok(vec![0; self.count(rows)])
    }

    fn normalize(&mut self, _class: u32, _feasible: &[u64], _raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        Ok(vec![0; self.count(Rows::All)])
    }

    fn explain(&mut self, _class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        Ok(Explanation { offsets: vec![0; rows.len() + 1], ..Explanation::default() })
    }

    fn overlay(&mut self, _class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        Ok(all(delta.rows.len()))
    }

    fn objects(&mut self, _full: bool, _changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        Ok(Stale::Nothing)
    }

    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        call.neutral_reply()
    }
}
