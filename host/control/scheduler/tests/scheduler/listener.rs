//! A plugin that records its calls.

use orlop_scheduler::framework::{
    Call, Delta, Descriptor, Explanation, ObjectChange, PluginError, Prepared, Reply, Rows, SchedulerPlugin,
    Stale, Supervised, Synced,
};
use serde_json::Value;
use std::sync::{Arc, Mutex};

/// The calls in order, except those about all nodes.
#[derive(Clone, Default)]
pub(crate) struct CallLog(Arc<Mutex<Vec<String>>>);

impl CallLog {
    fn note(&self, what: String) {
        self.0.lock().unwrap().push(what);
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }
}

pub(crate) struct Listener {
    descriptor: Descriptor,
    heard: CallLog,
    slots: u32,
    /// The result of `prepare`, except for `skipped_classes`.
    pub(crate) prepared: Prepared,
    pub(crate) skipped_classes: Vec<u32>,
    /// The slot that it scores 10; all others have 0.
    pub(crate) favourite: Option<u32>,
    pub(crate) is_observed: bool,
}

impl Listener {
    pub(crate) fn new(section: &Value) -> (Self, CallLog) {
        let descriptor = Descriptor::from_manifest("Listener", section).unwrap();
        let (heard, prepared) = (CallLog::default(), Prepared::default());
        let listener = Self {
            descriptor,
            heard: heard.clone(),
            slots: 0,
            prepared,
            skipped_classes: Vec::new(),
            favourite: None,
            is_observed: false,
        };
        (listener, heard)
    }
}

impl Supervised for Listener {
    fn is_observed(&self) -> bool {
        self.is_observed
    }
}

impl SchedulerPlugin for Listener {
    fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }
    fn reset(&mut self) -> Result<(), PluginError> {
        self.heard.note("reset".into());
        Ok(())
    }
    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        self.heard.note(format!("sync {}{:?}", if delta.full { "all " } else { "" }, delta.rows));
        self.slots = delta.slots;
        Ok(Synced::default())
    }
    fn prepare(&mut self, class: u32, _: &[u8]) -> Result<Prepared, PluginError> {
        self.heard.note(format!("prepare {class}"));
        if self.skipped_classes.contains(&class) {
            return Ok(Prepared { skip_filter: true, skip_score: true, ..Prepared::default() });
        }
        Ok(self.prepared.clone())
    }
    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.heard.note(format!("release {class}"));
        Ok(())
    }
    fn filter(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        unreachable!("not declared")
    }
    fn score(&mut self, _: u32, rows: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        let score = |row: u32| if self.favourite == Some(row) { 10 } else { 0 };
        Ok(match rows {
            Rows::All => (0..self.slots).map(score).collect(),
            Rows::Some(rows) => {
                self.heard.note(format!("score {rows:?}"));
                rows.iter().map(|row| score(*row)).collect()
            }
        })
    }
    fn score_raw(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        unreachable!("not declared")
    }
    fn normalize(&mut self, _: u32, _: &[u64], _: &[i64]) -> Result<Vec<u8>, PluginError> {
        unreachable!("not declared")
    }
    fn explain(&mut self, _: u32, _: &[u32]) -> Result<Explanation, PluginError> {
        unreachable!("it rejects no node")
    }
    fn overlay(&mut self, _: u32, _: &Delta) -> Result<Vec<u64>, PluginError> {
        unreachable!("not declared")
    }
    fn objects(&mut self, _: bool, _: &[ObjectChange]) -> Result<Stale, PluginError> {
        unreachable!("it has no watches")
    }
    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        Err(call.undeclared())
    }
}
