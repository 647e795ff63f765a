//! Per-node backoff for replacing failed pods: immediately, then after 1 s, 2 s and so on, up to 15 minutes.
//!
//! A node agent that rejects a pod is likely to reject its replacement too.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

const INITIAL_DELAY: i64 = 1000;
const MAX_DELAY: i64 = 15 * 60 * 1000;
/// The maximum number of nodes to track individually, so that they fit in the memo. The rest share one entry.
const MAX_NODES: usize = 1000;
/// The key of the shared entry, which cannot collide with a hash.
const OTHERS: &str = "*";

/// The memo of a DaemonSet. It is reset when the DaemonSet changes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Backoff {
    generation: i64,
    /// The time of the last replacement and the next delay, by hash of the node name.
    nodes: BTreeMap<String, (i64, i64)>,
}

impl Backoff {
    pub(crate) fn new(memo: &Value, generation: i64, now: i64) -> Self {
        let mut known: Self = serde_json::from_value(memo.clone()).unwrap_or_default();
        if known.generation != generation {
            known = Self { generation, ..Self::default() };
        }
        known.nodes.retain(|_, (at, _)| now - *at <= 2 * MAX_DELAY);
        known
    }

    fn entry(&self, node: &str) -> String {
        let hash = node
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325_u64, |h, b| (h ^ u64::from(b)).wrapping_mul(0x0000_0100_0000_01b3));
        let key = format!("{hash:x}");
        if self.nodes.contains_key(&key) || self.nodes.len() < MAX_NODES { key } else { OTHERS.to_owned() }
    }

    /// Returns how many milliseconds to keep a failed pod. Returns `None` if it may be replaced now, and records that.
    pub(crate) fn wait(&mut self, node: &str, now: i64) -> Option<i64> {
        let entry = self.entry(node);
        let known = self.nodes.get(&entry).copied();
        if let Some((at, delay)) = known
            && at + delay > now
        {
            return Some(at + delay - now);
        }
        let delay = known.map_or(INITIAL_DELAY, |(_, delay)| (2 * delay).min(MAX_DELAY));
        self.nodes.insert(entry, (now, delay));
        None
    }

    pub(crate) fn into_memo(self) -> Value {
        if self.nodes.is_empty() { Value::Null } else { serde_json::to_value(self).unwrap_or_default() }
    }
}
